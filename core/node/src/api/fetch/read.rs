//! Reads one partition for a fetch.

use kafka_protocol::protocol::StrBytes;
use millrace_metadata::Image;
use millrace_replica::PartitionView;
use millrace_storage::ReadError;
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode, Offset, TopicPartition};

use super::open::Target;
use super::reading::{Bounds, EpochEnd, PartitionRead, Reading, Records, Rest};
use crate::api::{Context, lookup};
use crate::fetch_session::{FetchPosition, TopicKey};
use crate::policy::{Policy, Readable};
use crate::remote::RemoteReadError;

/// The maximum number of file ranges that one fetch loads into the page cache. Each range is a job for a storage
/// thread.
const MAX_COLD: usize = 8;

/// The properties of a fetch that apply to every partition.
#[derive(Debug, Clone)]
pub(super) struct Consumer {
    /// Whether the consumer's isolation level is `READ_COMMITTED`.
    pub(super) committed_only: bool,
    /// Whether the consumer may read from a follower (KIP-392).
    pub(super) may_use_follower: bool,
    /// Whether it copies the log, instead of processing its records.
    pub(super) copies: bool,
    /// The consumer's rack; empty when the request has none.
    pub(super) rack: StrBytes,
}

/// Tracks how much more a fetch may read.
#[derive(Debug)]
pub(super) struct Budget {
    /// The bytes remaining under the request's size limit.
    pub(super) bytes_left: usize,
    /// Whether the response has no batch yet. If so, the next batch is returned even if it exceeds the size limit, so
    /// that the consumer always makes progress (KIP-74).
    pub(super) at_least_one: bool,
    /// The number of ranges found so far that are not in the page cache.
    pub(super) cold_ranges: usize,
}

impl Budget {
    fn spend(&mut self, records: &Records) {
        self.bytes_left = self.bytes_left.saturating_sub(records.size());
        self.at_least_one &= records.size() == 0;
        self.cold_ranges += usize::from(records.cold.is_some());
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
) -> Reading {
    let topic = match &target.key.topic {
        TopicKey::Name(name) => cx.topic_for(Operation::Read, image, name),
        TopicKey::Id(id) => cx.topic_by_id_for(Operation::Read, image, *id),
    };
    let topic = match topic.and_then(|topic| cx.injected_in(&topic.name, target.key.partition).map(|()| topic)) {
        Ok(topic) => topic,
        Err(error) => return Reading::refused(None, error),
    };
    let partition = Some(TopicPartition::new(topic.id, target.key.partition));
    let view = match lookup::hosted(cx.directory, topic, target.key.partition) {
        Ok(view) => view,
        Err(error) => return Reading::refused(partition, error),
    };
    let seen = view.log.high_watermark();
    let reader = Reader { image, policy: Policy::new(image, topic), view: &view, wanted: target.wanted, consumer };
    let found = match reader.read(cx, seen, budget) {
        Ok(found) => found,
        Err(error) => PartitionRead::failed(error, seen, target.wanted.leader_epoch),
    };
    Reading { partition, found }
}

/// One consumer's read of this broker's replica of a partition.
struct Reader<'a> {
    image: &'a Image,
    policy: Policy<'a>,
    view: &'a PartitionView,
    wanted: FetchPosition,
    consumer: &'a Consumer,
}

impl Reader<'_> {
    fn read(&self, cx: &mut Context<'_>, seen: Offset, budget: &mut Budget) -> Result<PartitionRead, ErrorCode> {
        lookup::known(self.view, self.wanted.leader_epoch)?;
        if !self.may_serve(cx) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let readable = self.policy.readable(cx.client(), self.consumer.copies);
        if readable == Readable::NotYet {
            return Ok(PartitionRead::Wait { seen, on_timeout: ErrorCode::OffsetNotAvailable });
        }
        if let Some(follower) = self.nearer_follower(cx) {
            return Ok(PartitionRead::Redirect { bounds: Bounds::of(self.view), to: follower });
        }
        if let Some(last_shared) = self.divergence()? {
            return Ok(PartitionRead::Diverged { bounds: Bounds::of(self.view), last_shared });
        }
        self.read_log(cx, readable, budget)
    }

    /// A leader always may. A follower may only if the consumer supports follower reads and the leader is reachable. A
    /// follower without a leader gets no new records, so the consumer would wait forever.
    fn may_serve(&self, cx: &Context<'_>) -> bool {
        let reaches_leader = || self.view.leader().is_some_and(|(leader, _)| cx.directory.is_reachable(leader));
        self.is_leader() || (self.consumer.may_use_follower && reaches_leader())
    }

    /// Returns the preferred read replica for a consumer outside the leader's rack: a reachable in-sync follower in the
    /// consumer's rack. Such a follower has all records below the high watermark. If several qualify, a topic's
    /// partitions are spread across them.
    fn nearer_follower(&self, cx: &Context<'_>) -> Option<BrokerId> {
        let Self { image, policy, view, wanted, consumer } = self;
        if !cx.settings.rack_aware_reads || !consumer.may_use_follower || consumer.rack.is_empty() {
            return None;
        }
        let is_in_log = (view.log.log_start()..=view.log.high_watermark()).contains(&wanted.offset);
        // Only the leader is sure to know where a foreign epoch ends.
        if !self.is_leader() || !is_in_log || policy.is_foreign(wanted.last_epoch) {
            return None;
        }
        let listener = &cx.connection.origin.listener;
        let is_in_rack = |id: BrokerId| {
            image.broker(id).is_some_and(|broker| {
                broker.rack.as_deref() == Some(&*consumer.rack) && broker.endpoint(listener).is_some()
            })
        };
        if is_in_rack(cx.settings.broker_id) {
            return None;
        }
        let in_sync = view.in_sync_brokers();
        let near: Vec<BrokerId> =
            in_sync.iter().copied().filter(|id| is_in_rack(*id) && cx.directory.is_reachable(*id)).collect();
        let number = usize::try_from(view.partition.partition).unwrap_or(0);
        near.get(number.checked_rem(near.len())?).copied()
    }

    /// Checks whether the consumer's last fetched epoch and fetch offset diverge from this log (KIP-320). If so,
    /// returns the last epoch that both share.
    fn divergence(&self) -> Result<Option<EpochEnd>, ErrorCode> {
        let FetchPosition { offset, last_epoch, .. } = self.wanted;
        if last_epoch < 0 {
            return Ok(None);
        }
        let (epoch, end) = match self.policy.foreign_end(self.view, last_epoch)? {
            Some(end) => (last_epoch, end),
            None => lookup::epoch_end(self.view, last_epoch),
        };
        if epoch < 0 || end < 0 || offset < self.view.log.log_start() {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        if epoch >= last_epoch && end >= offset {
            return Ok(None);
        }
        // The consumer would take the records that corruption hides for a truncation, and rewind.
        if self.view.hides(end) {
            return Err(ErrorCode::KafkaStorageError);
        }
        Ok(Some(EpochEnd { epoch, end }))
    }

    /// Reads the batches from the fetch offset on, as far as the consumer may see them and the `budget` allows.
    fn read_log(
        &self,
        cx: &mut Context<'_>,
        readable: Readable,
        budget: &mut Budget,
    ) -> Result<PartitionRead, ErrorCode> {
        let log = &self.view.log;
        let from = self.wanted.offset;
        let (bounds, end) = self.bounds_and_end();
        let intact_end = self.view.readable_end();
        if (intact_end..Offset::MAX).contains(&from) && (from != end || self.view.hides(from)) {
            return Err(ErrorCode::KafkaStorageError);
        }
        if from > log.log_end().max(end) {
            return self.beyond_log_end(bounds);
        }
        if from < bounds.log_start {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        if from >= end {
            return Ok(PartitionRead::Records(Records::none(bounds, Rest::CaughtUp)));
        }
        let max_bytes = self.wanted.max_bytes.min(budget.bytes_left);
        let has_room = (max_bytes > 0 || budget.at_least_one) && budget.cold_ranges < MAX_COLD;
        // The download for a remote partition begins even if this response has no room for it (rule B11).
        if !has_room && from >= log.local_start() {
            return Ok(PartitionRead::Records(Records::none(bounds, Rest::More)));
        }

        let upto = end.min(intact_end);
        let committed_only = self.consumer.committed_only;
        let read = cx.tiers(self.view).read_for_consumer(from, upto, max_bytes, budget.at_least_one, committed_only);
        let (slice, aborted) = match read {
            Ok(read) => read,
            Err(RemoteReadError::Remote { has_failed }) => {
                return Ok(PartitionRead::Downloading { bounds, has_failed });
            }
            Err(RemoteReadError::Failed(error)) => return Err(self.report(&error)),
        };
        let mut slice = log.without_empty_runs(slice, upto);
        let rest = match readable.withhold(&mut slice, &aborted) {
            Some(until) => Rest::Withheld(until),
            None if slice.is_older || slice.next < upto => Rest::More,
            None => Rest::Nothing,
        };
        let offsets = slice.next.saturating_sub(slice.first.max(from));
        let records = Records { bounds, batches: slice.bytes, offsets, aborted, rest, cold: slice.cold };
        budget.spend(&records);
        Ok(PartitionRead::Records(records))
    }

    /// Returns the offsets for the response, and the offset up to which the consumer may read.
    fn bounds_and_end(&self) -> (Bounds, Offset) {
        let log = &self.view.log;
        let known_stable = log.known_last_stable_offset();
        let high_watermark = log.high_watermark();
        // A truncation may come between the two loads, but a response must not have the offsets in the wrong order.
        let last_stable = known_stable.unwrap_or_else(|| log.last_stable_offset()).min(high_watermark);
        let reported_stable = if known_stable.is_some() { last_stable } else { -1 };
        let bounds = Bounds { log_start: log.log_start(), last_stable: reported_stable, high_watermark };
        (bounds, if self.consumer.committed_only { last_stable } else { high_watermark })
    }

    /// The result for a fetch offset that this log has not reached.
    fn beyond_log_end(&self, bounds: Bounds) -> Result<PartitionRead, ErrorCode> {
        if !self.is_leader() {
            // The follower may only be lagging, so the client should retry.
            return Err(ErrorCode::OffsetNotAvailable);
        }
        if self.policy.follows_another_log(self.view) {
            return Ok(PartitionRead::Wait { seen: bounds.high_watermark, on_timeout: ErrorCode::OffsetNotAvailable });
        }
        Err(ErrorCode::OffsetOutOfRange)
    }

    fn is_leader(&self) -> bool {
        self.view.leader_epoch().is_some()
    }

    /// Returns the error code for a failed read, and logs disk errors. Corruption was logged when it was detected.
    fn report(&self, error: &ReadError) -> ErrorCode {
        if let ReadError::Storage(error) = error {
            tracing::error!(partition = %self.view.partition, %error, "cannot read a log segment for a fetch");
        }
        error.error_code()
    }
}
