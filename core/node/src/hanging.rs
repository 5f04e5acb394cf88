//! Finds and ends hanging transactions: those that are open in a partition, but that no coordinator will ever end.
//!
//! A forced recovery or a power loss can lose a marker that its coordinator has already counted as written. Consumers
//! with `read_committed` would then stop at that transaction forever (transactions T15).
//!
//! A partition does not know the transactional id of a producer. So its leader asks every coordinator about a
//! transaction that began under an earlier leader, and restores the marker if one of them remembers the outcome. A
//! transaction that none of them knows is aborted when it has been open for longer than any may be. One transaction is
//! examined at a time.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::Directory;
use millrace_cluster::calls::{CALL_TIMEOUT, RoutedAnswer, RoutedCall};
use millrace_coordinator::GroupRequest;
use millrace_metadata::membership::Feature;
use millrace_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use millrace_mutation::mutation;
use millrace_replica::{Core, PartitionOp, PartitionView};
use millrace_storage::OpenTransaction;
use millrace_types::{
    ErrorCode, Instant, LogPlace, Marker, Now, Offset, ProducerId, TopicPartition, TransactionFlow, TransactionOutcome,
    VerificationToken,
};

use crate::call::Call;
use crate::policy::Policy;

/// The shortest and the longest time between two searches. Within these limits, it is a quarter of the timeout.
const MIN_INTERVAL: Duration = Duration::from_millis(250);
const MAX_INTERVAL: Duration = Duration::from_secs(60);

/// An input of [`HangingTransactions`].
#[derive(Debug)]
pub(crate) enum HangingEvent {
    /// [`HangingTransactions::deadline`] has passed.
    Timer,
    /// A write may be waiting for the lost marker of this producer's transaction.
    Examine(TopicPartition, ProducerId),
    /// The answer to a call of the transaction that is being examined.
    Answer(RoutedAnswer),
}

/// A request of [`HangingTransactions`] to its host.
#[derive(Debug)]
pub(crate) enum HangingEffect {
    /// Make a call, and deliver its answer.
    Call(Call),
    /// Count a hanging transaction that was aborted.
    Aborted,
}

/// The search for hanging transactions in the partitions of one broker.
#[derive(Debug)]
pub(crate) struct HangingTransactions {
    directory: Arc<Directory>,
    /// `transaction.max.timeout.ms`.
    max_timeout: Duration,
    next_search: Instant,
    /// When each open transaction was first seen, by partition, producer id and first offset. Followers keep these
    /// times too, so that a change of leader does not restart the wait.
    first_seen: BTreeMap<(TopicPartition, ProducerId, Offset), Instant>,
    /// The transactions that a search has found, and that are not examined yet.
    suspects: VecDeque<Suspect>,
    /// The transaction that a write has met last, which is examined first. One is enough: refused writes return.
    urgent: Option<Suspect>,
    inquiry: Option<TransactionCheck>,
}

/// An open transaction that began under an earlier leader, or is overdue.
#[derive(Debug)]
struct Suspect {
    partition: TopicPartition,
    transaction: OpenTransaction,
    /// Whether it has been open for longer than any transaction may be.
    is_overdue: bool,
}

/// The examination of one transaction.
#[derive(Debug)]
struct TransactionCheck {
    view: Arc<PartitionView>,
    topic: Arc<str>,
    transaction: OpenTransaction,
    /// The position of the log before the coordinators were asked.
    token: VerificationToken,
    /// The number of coordinators that have not answered. At 0, the inquiry waits for its marker.
    unanswered: i32,
    /// Whether the transaction is overdue, and every coordinator so far has said that it will not end it.
    is_disowned: bool,
    /// The outcome of the lost marker, if a coordinator remembers it.
    outcome: Option<TransactionOutcome>,
}

impl HangingTransactions {
    pub(crate) fn new(now: Instant, directory: Arc<Directory>, max_timeout: Duration) -> Self {
        let first_seen = BTreeMap::new();
        let suspects = VecDeque::new();
        Self {
            directory,
            max_timeout,
            next_search: now.after(interval(max_timeout)),
            first_seen,
            suspects,
            urgent: None,
            inquiry: None,
        }
    }

    /// The time of the next [`HangingEvent::Timer`].
    pub(crate) const fn deadline(&self) -> Instant {
        self.next_search
    }

    fn search(&mut self, now: Instant) {
        self.next_search = now.after(interval(self.max_timeout));
        let earlier = std::mem::take(&mut self.first_seen);
        // Frequent searches must not keep the last suspects of an earlier one from their turn.
        let is_idle = self.suspects.is_empty();
        for view in self.directory.partitions_where(|view| view.log.has_open_transactions()) {
            for transaction in view.log.open_transactions() {
                let key = (view.partition, transaction.producer.id, transaction.first_offset);
                let since = earlier.get(&key).copied().unwrap_or(now);
                self.first_seen.insert(key, since);
                let is_overdue = now.since(since) >= self.max_timeout;
                if is_idle && (is_overdue || view.inherited(transaction).is_some()) {
                    self.suspects.push_back(Suspect { partition: view.partition, transaction, is_overdue });
                }
            }
        }
    }

    fn suspect(&self, now: Instant, partition: TopicPartition, producer: ProducerId) -> Option<Suspect> {
        let transaction = self.directory.partition(&partition)?.log.open_transaction(producer)?;
        let since = self.first_seen.get(&(partition, producer, transaction.first_offset));
        let is_overdue = since.is_some_and(|since| now.since(*since) >= self.max_timeout);
        Some(Suspect { partition, transaction, is_overdue })
    }

    /// Asks all coordinators about a transaction, if this broker leads its partition and it is still open.
    fn ask(&self, suspect: Suspect, out: &mut Vec<HangingEffect>) -> Option<TransactionCheck> {
        let Suspect { partition: at, transaction, is_overdue } = suspect;
        let image = self.directory.image();
        let view = self.directory.partition(&at).filter(|view| view.leader_epoch().is_some())?;
        let token = view.verification_token(TransactionFlow::V1);
        view.log.open_transaction(transaction.producer.id).filter(|open| *open == transaction)?;
        let has_history = image.membership().supports(Feature::MarkerHistory);
        let inherited = if has_history { view.inherited(transaction) } else { None };
        if inherited.is_none() && !is_overdue {
            return None;
        }
        let policy = Policy::of_partition(&image, at).filter(|policy| !policy.is_coordinated_elsewhere(&view))?;
        let topic = Arc::clone(&policy.topic().name);
        let coordinators = Some(image.topic(TRANSACTION_STATE)?.partition_count()).filter(|count| *count > 0)?;
        for coordinator in 0..coordinators {
            let producer_id = transaction.producer.id;
            let topic = Arc::clone(&topic);
            let partition = at.partition;
            let call = RoutedCall::FindTransaction { coordinator, producer_id, topic, partition, inherited };
            out.push(HangingEffect::Call(Call::Routed(call)));
        }
        Some(TransactionCheck {
            view,
            topic,
            transaction,
            token,
            unanswered: coordinators,
            is_disowned: is_overdue,
            outcome: None,
        })
    }

    fn answered(&mut self, now: Instant, answer: RoutedAnswer, out: &mut Vec<HangingEffect>) {
        let Some(mut inquiry) = self.inquiry.take() else { return };
        if inquiry.unanswered == 0 {
            // After a failure the next search finds the transaction again.
            if matches!(answer, RoutedAnswer::Done | RoutedAnswer::Data(_)) {
                inquiry.report();
                out.extend(inquiry.outcome.is_none().then_some(HangingEffect::Aborted));
            }
            return;
        }
        inquiry.unanswered -= 1;
        inquiry.outcome = inquiry.outcome.or_else(|| remembered(&answer));
        inquiry.is_disowned &= disowns(answer);
        if inquiry.unanswered > 0 {
            self.inquiry = Some(inquiry);
        } else if inquiry.is_disowned || inquiry.outcome.is_some() {
            out.push(HangingEffect::Call(inquiry.end(now.after(CALL_TIMEOUT))));
            self.inquiry = Some(inquiry);
        }
    }
}

impl TransactionCheck {
    /// Returns the call that writes the marker.
    ///
    /// The partition refuses the marker if the producer has written to it since the coordinators were asked. Those
    /// records could belong to a new transaction, which the marker would end too.
    fn end(&self, deadline: Instant) -> Call {
        let token = Some(self.token);
        // A marker without `decided_at` does not raise the coordinator epoch that the partition stores.
        let marker = Marker {
            producer: self.transaction.producer,
            outcome: self.outcome.unwrap_or(TransactionOutcome::Abort),
            flow: self.token.flow,
            coordinator_epoch: i32::MAX,
            decided_at: None,
        };
        if &*self.topic == CONSUMER_OFFSETS {
            return Call::Group(self.view.partition.partition, GroupRequest::WriteMarker(marker, token));
        }
        Call::Partition(self.view.partition, PartitionOp::WriteMarker { marker, token, deadline })
    }

    fn report(&self) {
        let topic = &*self.topic;
        let partition = self.view.partition.partition;
        let producer_id = self.transaction.producer.id;
        let first_offset = self.transaction.first_offset;
        if let Some(outcome) = self.outcome {
            tracing::warn!(topic, partition, producer_id, first_offset, ?outcome, "restored a lost transaction marker");
        } else if first_offset < self.view.log.tiered().offset {
            tracing::error!(
                topic,
                partition,
                producer_id,
                first_offset,
                "aborted a hanging transaction: its marker was lost, and no coordinator remembers its outcome. If its \
                 producer had committed it, reads from the remote store may still return its uploaded records; see \
                 `millrace remote check URL --checksums`"
            );
        } else {
            tracing::error!(
                topic,
                partition,
                producer_id,
                first_offset,
                "aborted a hanging transaction: its marker was lost, and no coordinator remembers its outcome. If its \
                 producer had committed it, its records in this partition are lost"
            );
        }
    }
}

/// Whether `producer` has an open transaction from before its `last` marker. The next marker would decide that
/// transaction too, so it has to wait until the lost one is restored (transactions T15).
#[mutation(TakeMarkerBehindLostOne => false)]
pub(crate) fn lacks_marker(view: &PartitionView, producer: ProducerId, last: &LogPlace) -> bool {
    let inherited = view.log.open_transaction(producer).and_then(|open| view.inherited(open));
    inherited.is_some_and(|open| open.has_lost_marker(last))
}

/// The outcome that a coordinator's answer names.
#[mutation(AbortLostCommit => matches!(answer, RoutedAnswer::Data(_)).then_some(TransactionOutcome::Abort))]
fn remembered(answer: &RoutedAnswer) -> Option<TransactionOutcome> {
    let RoutedAnswer::Data(body) = answer else { return None };
    match body.first() {
        Some(0) => Some(TransactionOutcome::Abort),
        Some(1) => Some(TransactionOutcome::Commit),
        _ => None,
    }
}

fn interval(max_timeout: Duration) -> Duration {
    (max_timeout / 4).clamp(MIN_INTERVAL, MAX_INTERVAL)
}

/// Whether a coordinator has said that it will not end the transaction (transactions T15). A coordinator that cannot be
/// reached may still commit it.
#[mutation(AbortWithoutAllCoordinators => answer != RoutedAnswer::Done)]
fn disowns(answer: RoutedAnswer) -> bool {
    answer == RoutedAnswer::Failed(ErrorCode::TransactionalIdNotFound)
}

impl Core for HangingTransactions {
    type Event = HangingEvent;
    type Effect = HangingEffect;

    fn step(&mut self, now: Now, event: HangingEvent, out: &mut Vec<HangingEffect>) {
        match event {
            HangingEvent::Timer => self.search(now.instant),
            HangingEvent::Examine(at, producer) => self.urgent = self.suspect(now.instant, at, producer),
            HangingEvent::Answer(answer) => self.answered(now.instant, answer, out),
        }
        while self.inquiry.is_none()
            && let Some(suspect) = self.urgent.take().or_else(|| self.suspects.pop_front())
        {
            self.inquiry = self.ask(suspect, out);
        }
    }
}
