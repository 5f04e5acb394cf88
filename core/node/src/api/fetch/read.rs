//! Reads one partition for a fetch.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::Image;
use millrace_replica::PartitionView;
use millrace_storage::{AbortedTransaction, ReadError, WarmJob};
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, Timestamp, TopicPartition};

use super::Target;
use crate::api::{Context, lookup};
use crate::fetch_session::TopicKey;
use crate::policy::{Policy, Readable};
use crate::remote::{BothTiers, RemoteReadError};

/// The maximum number of file ranges that one fetch loads into the page cache. Each range is a job for a storage
/// thread.
const MAX_COLD: usize = 8;

/// The result for one partition.
#[derive(Debug)]
pub(super) struct Outcome {
    /// The partition; `None` if the fetch failed before the topic was resolved.
    pub(super) partition: Option<TopicPartition>,
    pub(super) error: ErrorCode,
    pub(super) high_watermark: Offset,
    /// The last stable offset, or -1 if it is unknown.
    pub(super) last_stable: Offset,
    pub(super) log_start: Offset,
    /// The high watermark at the time of the read. A waiting fetch wakes when the high watermark passes this value. The
    /// field `high_watermark` cannot serve that purpose, because it is -1 after an error.
    pub(super) seen: Offset,
    pub(super) records: Bytes,
    /// The number of offsets that `records` cover, from the fetch offset on.
    pub(super) offsets: i64,
    /// For a `read_committed` consumer: the aborted transactions that have batches in `records`.
    pub(super) aborted: Vec<AbortedTransaction>,
    /// Whether the fetch offset is at the readable end of the log. `records` can also be empty for another reason: the
    /// fetch has reached its size limit.
    pub(super) caught_up: bool,
    /// Whether the consumer is behind: the log has more records after `records`, or `records` did not come from the
    /// newest segment.
    pub(super) has_more: bool,
    /// Set if the records are not in the page cache: the job that loads them. `records` is empty in that case.
    pub(super) cold: Option<WarmJob>,
    /// Whether the records are in the store, and have not arrived yet.
    pub(super) awaits_store: bool,
    /// Whether the error passes by itself.
    is_early: bool,
    /// In a scheduled topic, the time at which the batch after `records` is due.
    pub(super) due: Option<Timestamp>,
    /// The replica that the consumer should read from instead (KIP-392).
    pub(super) preferred: Option<BrokerId>,
    /// Set if the consumer's position diverges from this replica's log: the last leader epoch that both share, and that
    /// epoch's end offset (KIP-320).
    pub(super) diverging: Option<(LeaderEpoch, Offset)>,
    /// The leader epoch that the client knows.
    pub(super) known_epoch: LeaderEpoch,
}

/// The properties of a fetch that apply to every partition.
#[derive(Debug, Clone)]
pub(super) struct Consumer {
    /// Whether the consumer's isolation level is `READ_COMMITTED`.
    pub(super) committed_only: bool,
    /// Whether the consumer may read from a follower (KIP-392).
    pub(super) any_replica: bool,
    /// Whether it copies the log, instead of processing its records.
    pub(super) copies: bool,
    /// The consumer's rack; empty when the request has none.
    pub(super) rack: StrBytes,
}

/// Tracks how much more a fetch may read.
#[derive(Debug)]
pub(super) struct Budget {
    /// The bytes remaining under the request's size limit.
    pub(super) left: usize,
    /// Whether the response has no batch yet. If so, the next batch is returned even if it exceeds the size limit, so
    /// that the consumer always makes progress (KIP-74).
    pub(super) at_least_one: bool,
    /// The number of ranges found so far that are not in the page cache.
    pub(super) cold: usize,
}

impl Outcome {
    /// The bytes that count against the response's limit. Thousands of aborted transactions can overlap one small
    /// batch, so they count too, at 17 bytes each.
    pub(super) fn size(&self) -> usize {
        self.records.len() + 17 * self.aborted.len()
    }

    pub(super) fn failed(partition: Option<TopicPartition>, error: ErrorCode) -> Self {
        Self {
            partition,
            error,
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            seen: -1,
            records: Bytes::new(),
            offsets: 0,
            aborted: Vec::new(),
            caught_up: false,
            has_more: false,
            cold: None,
            awaits_store: false,
            is_early: false,
            due: None,
            preferred: None,
            diverging: None,
            known_epoch: -1,
        }
    }

    /// Returns a successful outcome with the partition's current offsets and no records.
    fn of(view: &PartitionView) -> Self {
        Self {
            high_watermark: view.log.high_watermark(),
            last_stable: view.log.known_last_stable_offset().unwrap_or(-1),
            log_start: view.log.log_start(),
            seen: view.log.high_watermark(),
            ..Self::failed(Some(view.partition), ErrorCode::None)
        }
    }

    /// The log start offset at the time of the read, unless the read has failed.
    pub(super) fn seen_start(&self) -> Option<Offset> {
        (self.log_start >= 0).then_some(self.log_start)
    }

    /// Whether there is nothing to return yet: no records, and no final result such as a redirect.
    pub(super) fn is_idle(&self) -> bool {
        self.records.is_empty() && !self.is_final()
    }

    /// Whether the result is final, so the fetch need not wait. A storage error is not final: the records may be
    /// repaired during the wait, and an immediate error would only make the client retry at once. The same holds
    /// for records that the topic's policy expects later.
    pub(super) fn is_final(&self) -> bool {
        let is_error = !matches!(self.error, ErrorCode::None | ErrorCode::KafkaStorageError) && !self.is_early;
        is_error || self.preferred.is_some() || self.diverging.is_some()
    }
}

/// Reads one partition and subtracts its records from the budget.
///
/// Every read checks the permission. So a waiting fetch gets no records that were written after it was revoked.
pub(super) fn read(
    cx: &mut Context<'_>,
    image: &Image,
    target: &Target,
    consumer: &Consumer,
    budget: &mut Budget,
) -> Outcome {
    let topic = match &target.key.topic {
        TopicKey::Name(name) => cx.topic_for(Operation::Read, image, name),
        TopicKey::Id(id) => cx.topic_by_id_for(Operation::Read, image, *id),
    };
    let topic = match topic {
        Ok(topic) => topic,
        Err(error) => return Outcome::failed(None, error),
    };
    let partition = TopicPartition::new(topic.id, target.key.partition);
    let view = match lookup::hosted(cx.directory, topic, target.key.partition) {
        Ok(view) => view,
        Err(error) => return Outcome::failed(Some(partition), error),
    };
    let known_epoch = target.wanted.leader_epoch;
    let seen = view.log.high_watermark();
    let policy = Policy::new(image, topic);
    let readable = policy.readable(cx.client(), consumer.copies);
    let found = match serves(cx, &view, known_epoch, consumer) {
        Err(error) => Err(error),
        Ok(()) if readable == Readable::NotYet => {
            Ok(Outcome { is_early: true, seen, ..Outcome::failed(Some(partition), ErrorCode::OffsetNotAvailable) })
        }
        Ok(()) => match nearer(cx, image, &view, target, consumer) {
            // Only the leader is sure to know where a foreign epoch ends.
            Some(broker) if !policy.is_foreign(target.wanted.last_epoch) => {
                Ok(Outcome { preferred: Some(broker), ..Outcome::of(&view) })
            }
            _ => slice(cx.tiers(&view), policy, target, consumer.committed_only, readable, budget),
        },
    };
    let failed = |error| Outcome { seen, ..Outcome::failed(Some(partition), error) };
    Outcome { known_epoch, ..found.unwrap_or_else(failed) }
}

/// Checks that this replica may serve the consumer.
///
/// A leader always may. A follower may only if the consumer supports follower reads and the leader is reachable. A
/// follower without a leader gets no new records, so the consumer would wait forever.
fn serves(
    cx: &Context<'_>,
    view: &PartitionView,
    known_epoch: LeaderEpoch,
    consumer: &Consumer,
) -> Result<(), ErrorCode> {
    lookup::known(view, known_epoch)?;
    let follows = || view.leader().is_some_and(|(leader, _)| cx.directory.is_reachable(leader));
    let serves = view.leader_epoch().is_some() || (consumer.any_replica && follows());
    if serves { Ok(()) } else { Err(ErrorCode::NotLeaderOrFollower) }
}

/// Returns the preferred read replica for a consumer outside the leader's rack: a reachable in-sync follower in the
/// consumer's rack. Such a follower has all records below the high watermark. If several qualify, a topic's partitions
/// are spread across them.
fn nearer(
    cx: &Context<'_>,
    image: &Image,
    view: &PartitionView,
    target: &Target,
    consumer: &Consumer,
) -> Option<BrokerId> {
    let is_asked_for = cx.settings.rack_aware_reads && consumer.any_replica && !consumer.rack.is_empty();
    let is_readable = (view.log.log_start()..=view.log.high_watermark()).contains(&target.wanted.offset);
    if !is_asked_for || !is_readable || view.leader_epoch().is_none() {
        return None;
    }
    let listener = &cx.connection.origin.listener;
    let in_rack = |id: BrokerId| {
        let broker = image.broker(id).filter(|broker| broker.rack.as_deref() == Some(&*consumer.rack));
        broker.is_some_and(|broker| broker.endpoint(listener).is_some())
    };
    if in_rack(cx.settings.broker_id) {
        return None;
    }
    let in_sync = view.in_sync_brokers();
    let near: Vec<BrokerId> =
        in_sync.iter().copied().filter(|id| in_rack(*id) && cx.directory.is_reachable(*id)).collect();
    let turn = usize::try_from(target.key.partition).unwrap_or(0);
    near.get(turn.checked_rem(near.len())?).copied()
}

/// Checks whether the consumer's last fetched epoch and fetch offset diverge from this log (KIP-320). If so, returns
/// the last epoch that both share and its end offset.
fn diverging(
    policy: Policy<'_>,
    view: &PartitionView,
    target: &Target,
) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
    let last = target.wanted.last_epoch;
    let from = target.wanted.offset;
    if last < 0 {
        return Ok(None);
    }
    let (epoch, end) =
        policy.foreign_end(view, last)?.map_or_else(|| view.log.epoch_end_offset(last), |end| (last, end));
    if epoch < 0 || end < 0 || from < view.log.log_start() {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let parts = epoch < last || end < from;
    if parts && view.hides(end) { Err(ErrorCode::KafkaStorageError) } else { Ok(parts.then_some((epoch, end))) }
}

/// Reads the records of `target`.
fn slice(
    mut tiers: BothTiers<'_>,
    policy: Policy<'_>,
    target: &Target,
    committed_only: bool,
    shown: Readable,
    budget: &mut Budget,
) -> Result<Outcome, ErrorCode> {
    let view = tiers.view;
    if let Some(parts) = diverging(policy, view, target)? {
        return Ok(Outcome { diverging: Some(parts), ..Outcome::of(view) });
    }
    let log = &view.log;
    let known_stable = log.known_last_stable_offset();
    let high_watermark = log.high_watermark();
    // A truncation may come between the two reads, but a response must not have the offsets in the wrong order.
    let last_stable = known_stable.unwrap_or_else(|| log.last_stable_offset()).min(high_watermark);
    let end = if committed_only { last_stable } else { high_watermark };
    let from = target.wanted.offset;
    let log_start = log.log_start();
    let readable = view.readable_end();
    if (readable..Offset::MAX).contains(&from) && (from != end || view.hides(from)) {
        return Err(ErrorCode::KafkaStorageError);
    }
    if from > log.log_end().max(end) && view.leader_epoch().is_none() {
        // The fetch offset is beyond this follower's log end. The follower may only be lagging, so the client should
        // retry.
        return Err(ErrorCode::OffsetNotAvailable);
    }
    if from > log.log_end().max(end) && policy.follows_another_log(view) {
        let outcome = Outcome::failed(Some(view.partition), ErrorCode::OffsetNotAvailable);
        return Ok(Outcome { is_early: true, seen: high_watermark, ..outcome });
    }
    if from < log_start || from > log.log_end().max(end) {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let mut outcome = Outcome {
        high_watermark,
        last_stable: known_stable.map_or(-1, |_| last_stable),
        log_start,
        seen: high_watermark,
        caught_up: from >= end,
        has_more: from < end,
        ..Outcome::failed(Some(view.partition), ErrorCode::None)
    };
    let max_bytes = target.wanted.max_bytes.min(budget.left);
    let spent = max_bytes == 0 && !budget.at_least_one;
    // The download for a remote partition begins even if this response has no room for it (rule B11).
    if from < end && ((!spent && budget.cold < MAX_COLD) || from < log.local_start()) {
        let read = tiers.read_for_consumer(from, end.min(readable), max_bytes, budget.at_least_one, committed_only);
        let (slice, aborted) = match read {
            Ok(read) => read,
            Err(RemoteReadError::Failed(error)) => return Err(read_error(view, &error)),
            Err(RemoteReadError::Remote { has_failed }) => {
                let error = if has_failed { ErrorCode::KafkaStorageError } else { ErrorCode::None };
                return Ok(Outcome { error, awaits_store: true, ..outcome });
            }
        };
        let mut slice = log.without_empty_runs(slice, end.min(readable));
        outcome.due = shown.withhold(&mut slice, &aborted);
        outcome.has_more = outcome.due.is_none() && (slice.is_older || slice.next < end.min(readable));
        outcome.offsets = slice.next.saturating_sub(slice.first.max(from));
        outcome.records = slice.bytes;
        outcome.aborted = aborted;
        outcome.cold = slice.cold;
        budget.take(outcome.size(), outcome.cold.is_some());
    }
    Ok(outcome)
}

impl Budget {
    fn take(&mut self, bytes: usize, cold: bool) {
        self.left = self.left.saturating_sub(bytes);
        self.at_least_one &= bytes == 0;
        self.cold += usize::from(cold);
    }
}

/// Returns the error code for a failed read, and logs disk errors. Corruption is not logged here, because it was logged
/// when it was detected.
fn read_error(view: &PartitionView, error: &ReadError) -> ErrorCode {
    if let ReadError::Storage(error) = error {
        tracing::error!(partition = %view.partition, %error, "cannot read a log segment for a fetch");
    }
    error.error_code()
}
