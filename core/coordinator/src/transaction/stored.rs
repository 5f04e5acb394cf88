//! The state of one transactional id as its record stores it, and the changes of that state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Producer, ProducerId, Timestamp, TransactionFlow, TransactionOutcome};

use super::config::ProducerIdSource;
use super::request::NamedPartition;
use super::series::Fold;
use super::state::TransactionState;

/// The whole state of one transactional id. Each record of `__transaction_state` holds one such value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TransactionMetadata {
    /// The producer id and epoch. While the state is `Prepare`, the markers carry them.
    pub(super) producer: Producer,
    /// The producer before the last rise of the epoch, if that client may continue. It may have missed the answer with
    /// its new epoch, and then repeats its request with this one.
    pub(super) previous: Option<Producer>,
    /// The id that replaces a producer id without further epochs, once the markers are written.
    pub(super) next_id: Option<ProducerId>,
    pub(super) timeout_ms: i32,
    pub(super) state: TransactionState,
    pub(super) flow: TransactionFlow,
    pub(super) partitions: BTreeSet<NamedPartition>,
    /// When the record was written.
    pub(super) updated: Timestamp,
    /// When the latest transaction began; `-1` if there was none.
    pub(super) started: Timestamp,
    /// The earlier ids for which this state stands too.
    pub(super) fold: Option<Box<Fold>>,
    /// Whether the producer id was checked only against the ranges of a fold. It may be that of another id.
    pub(super) is_unproven: bool,
    /// For an adopted id, the number by which its markers name this cluster; otherwise 0 (adoption E17).
    pub(super) cluster: i32,
    /// The metadata epoch in which this state was read from the source, until it changes here.
    pub(super) read: Option<u64>,
}

/// Whether a client that has this epoch must get a new producer id instead of the next epoch.
///
/// The highest epoch is reserved for markers. Otherwise the client that has it could never be fenced (transactions T7).
#[mutation(HandOutHighestEpoch => epoch == i16::MAX)]
fn is_exhausted(epoch: i16) -> bool {
    epoch >= i16::MAX - 1
}

impl TransactionMetadata {
    /// Returns the state after `InitProducerId`. `last` is the id's state until now, if the id exists.
    pub(super) fn initialized(
        last: Option<&Self>,
        previous: Option<Producer>,
        timeout_ms: i32,
        ids: &dyn ProducerIdSource,
    ) -> Result<Self, ErrorCode> {
        let producer = match last.filter(|last| !is_exhausted(last.producer.epoch)) {
            Some(last) if last.is_unproven => Producer { id: ids.next_id()?, epoch: last.producer.epoch + 1 },
            Some(last) => Producer { epoch: last.producer.epoch + 1, ..last.producer },
            None => Producer { id: ids.next_id()?, epoch: 0 },
        };
        Ok(Self {
            producer,
            previous,
            next_id: None,
            timeout_ms,
            state: TransactionState::Empty,
            flow: TransactionFlow::V1,
            partitions: BTreeSet::new(),
            updated: -1,
            started: -1,
            fold: None,
            is_unproven: false,
            cluster: last.map_or(0, |last| last.cluster),
            read: None,
        })
    }

    /// Returns the producer id and epoch of the client's next request.
    pub(super) fn client(&self) -> Producer {
        // A fold knows a zombie by its lower epoch, so the epoch outlasts an unproven producer id.
        let epoch = if self.is_unproven && self.producer.epoch < i16::MAX { self.producer.epoch } else { 0 };
        self.next_id.map_or(self.producer, |id| Producer { id, epoch })
    }

    /// Checks that a request comes from the current producer.
    pub(super) fn check(&self, producer: Producer) -> Result<(), ErrorCode> {
        if producer == self.client() && producer.epoch < i16::MAX {
            return Ok(());
        }
        let known = [Some(self.producer.id), self.next_id, self.previous.map(|previous| previous.id)];
        Err(if known.contains(&Some(producer.id)) {
            ErrorCode::ProducerFenced
        } else {
            ErrorCode::InvalidProducerIdMapping
        })
    }

    /// Returns the state with these partitions in the open transaction. Begins a transaction if none is open.
    pub(super) fn with_partitions(&self, partitions: &[NamedPartition], flow: TransactionFlow, now: Timestamp) -> Self {
        let mut next = self.clone();
        if self.state != TransactionState::Ongoing {
            next = Self { state: TransactionState::Ongoing, previous: None, flow, started: now, ..next };
        }
        next.partitions.extend(partitions.iter().cloned());
        next
    }

    /// Returns the state in which the outcome is decided, with the same epoch.
    pub(super) fn prepared(&self, outcome: TransactionOutcome, flow: TransactionFlow) -> Self {
        Self { state: TransactionState::Prepare(outcome), flow, ..self.clone() }
    }

    /// Raises the epoch, and lets the current client learn the new one.
    pub(super) fn with_next_epoch(self, ids: &dyn ProducerIdSource) -> Result<Self, ErrorCode> {
        let is_replaced = self.is_unproven && self.state == TransactionState::Prepare(TransactionOutcome::Abort);
        let next_id = (is_replaced || is_exhausted(self.producer.epoch)).then(|| ids.next_id()).transpose()?;
        let producer = Producer { epoch: self.producer.epoch.saturating_add(1), ..self.producer };
        Ok(Self { producer, previous: Some(self.producer), next_id, ..self })
    }

    /// Raises the epoch without telling the current client, so that all its further requests fail (transactions T5).
    #[mutation(AbortWithoutFencing => self)]
    pub(super) fn fenced(self) -> Self {
        let producer = Producer { epoch: self.producer.epoch.saturating_add(1), ..self.producer };
        Self { producer, previous: None, ..self }
    }

    /// As [`Self::fenced`], but the current client may still ask for a new epoch with `InitProducerId` (KIP-588).
    pub(super) fn fenced_until_init(self) -> Self {
        let previous = Some(self.producer);
        Self { previous, ..self.fenced() }
    }

    /// Returns the state after every partition has committed its marker.
    pub(super) fn completed(&self, outcome: TransactionOutcome) -> Self {
        let state = TransactionState::Complete(outcome);
        let producer = self.client();
        let is_unproven = self.is_unproven && self.next_id.is_none();
        Self { producer, next_id: None, state, partitions: BTreeSet::new(), fold: None, is_unproven, ..*self }
    }

    /// Returns how long the open transaction may stay open.
    ///
    /// The timeout runs from the start in the record. Otherwise each change of the coordinator would prolong the
    /// transaction of a dead producer (transactions T14).
    #[mutation(RestartTimeoutAtLoad => Duration::from_millis(self.timeout_ms.unsigned_abs().into()))]
    pub(super) fn time_to_timeout(&self, now: Timestamp) -> Duration {
        time_left(Duration::from_millis(self.timeout_ms.unsigned_abs().into()), self.started, now)
    }
}

/// Returns the rest of a `period` that began at `since`. It is never more than the period, even if `since` comes from a
/// broker whose clock is ahead.
pub(super) fn time_left(period: Duration, since: Timestamp, now: Timestamp) -> Duration {
    period.saturating_sub(Duration::from_millis(u64::try_from(now.saturating_sub(since)).unwrap_or(0)))
}

/// Groups partitions by their topic.
pub(super) fn by_topic(partitions: &BTreeSet<NamedPartition>) -> Vec<(Arc<str>, Vec<i32>)> {
    crate::record::group_by_topic(partitions.iter().map(|(topic, number)| (topic, *number)))
}
