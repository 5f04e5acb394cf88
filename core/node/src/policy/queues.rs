//! The rules for queues, and for scheduled topics, in which the timestamp of a record is the due time of its job.
//!
//! A consumer gets a record only when it is due, and the retention time of a record counts from then.
//!
//! A partition refuses the delayed jobs for which a share group has no memory. With order by key, half as many of them
//! fit into the coordinator's memory. A sixth as many fit if they lie far apart in the log.
//!
//! A new leader lacks the previous leader's count of delayed jobs. If the last two segments of its log have a delayed
//! job, it assumes that every record which the queue has not read yet is delayed. So it can refuse too early.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_coordinator::{DelayCapacity, ShareSettings};
use millrace_metadata::config::{DELIVERY_MAX_DELAY_MS, SHARE_ORDERING, SHARE_WORKER_MAX_LOCK_MS};
use millrace_metadata::membership::Feature;
use millrace_metadata::{Image, Topic};
use millrace_mutation::mutation;
use millrace_pools::Kind;
use millrace_protocol::{BatchError, BatchHeader, BatchLimits};
use millrace_replica::PartitionView;
use millrace_storage::{AbortedTransaction, Slice};
use millrace_types::{ErrorCode, Now, Timestamp, TopicPartition};

use super::{Client, Readable, Refusal};
use crate::aborted::AbortedBatches;
use crate::apps::queues::delays::Unread;

/// A timestamp up to this far ahead is taken for a fast clock, and not for a delay.
const SOON_MS: i64 = 1_000;

/// The ways in which a share group departs from Kafka's rules.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GroupPolicy {
    /// The milliseconds for which heartbeats keep a lock, if they do.
    pub(crate) lock_limit_ms: Option<i64>,
}

impl GroupPolicy {
    pub(crate) fn of(image: &Image, group: &str) -> Self {
        if !image.is_queue(group) || !image.membership().supports(Feature::SlowJobs) {
            return Self { lock_limit_ms: None };
        }
        let own = image.group_configs().get(group).and_then(|own| SHARE_WORKER_MAX_LOCK_MS.set_in(own));
        Self { lock_limit_ms: Some(own.unwrap_or(ShareSettings::MAX_LOCK_MS)) }
    }

    /// Whether a member can hold a record for longer than its session, its connection or the partition's leader lasts.
    pub(crate) const fn has_long_locks(self) -> bool {
        self.lock_limit_ms.is_some()
    }
}

/// Refuses `batch` unless the topic's queues have room for its jobs, and counts the delayed ones.
pub(super) fn admit(client: Client<'_>, topic: &Topic, view: &PartitionView, batch: &[u8]) -> Result<(), Refusal> {
    // The check of the records refuses a batch whose header is malformed.
    let delayed = BatchHeader::parse(batch).ok().filter(|header| is_delayed(header.max_timestamp, client.now));
    check_reported_room(client, view.partition, delayed.is_some())?;
    match delayed {
        Some(header) => reserve_room(client, topic, view, &header),
        None => Ok(()),
    }
}

/// The header of a compressed batch may hide a delay until the check has corrected it.
pub(super) fn admit_corrected(
    client: Client<'_>,
    partition: TopicPartition,
    header: &BatchHeader,
) -> Result<(), Refusal> {
    check_reported_room(client, partition, is_delayed(header.max_timestamp, client.now))
}

/// Makes the check read the records of a compressed batch too, and correct the greatest timestamp in its header (queues
/// Q4). Fetches and retention rely on that field, and some producers write the last record's time into it.
#[mutation(TrustDueTimeOfHeader => limits.distrust_headers = false)]
pub(super) fn read_all_timestamps(limits: &mut BatchLimits) {
    // Any limit of the age has that effect, whatever `compressed.batch.check.enable` is.
    limits.before_max_ms = limits.before_max_ms.min(i64::MAX - 1);
}

/// Returns the refusal of an invalid batch. If a delay is too long, it names the key that limits delays.
pub(super) fn explain(topic: &Topic, error: &BatchError) -> Refusal {
    let mut refusal = Refusal::from(error);
    if let BatchError::Timestamp { timestamp, latest, .. } = error
        && timestamp > latest
    {
        let limit = topic.settings.timestamp_after_max_ms;
        let delay = timestamp.saturating_sub(*latest).saturating_add(limit);
        let key = DELIVERY_MAX_DELAY_MS.name;
        refusal.message = Some(format!("a delay of {delay} ms is above the topic's {key} of {limit}"));
    }
    refusal
}

/// The broker's own services show the log as it is, and a client that `copies` it must not wait for each job.
pub(super) const fn readable(client: Client<'_>, copies: bool) -> Readable {
    if copies || client.connection.origin.is_local { Readable::All } else { Readable::DueBy(client.now.wall) }
}

/// Cuts `slice` in front of its first batch that is not due at `now`, and returns that batch's time (queues Q4).
#[mutation(FetchBeforeDue => None)]
pub(super) fn cut_at_due(slice: &mut Slice, aborted: &[AbortedTransaction], now: Timestamp) -> Option<Timestamp> {
    let aborted = AbortedBatches::new(aborted);
    let mut length = 0;
    loop {
        let header = BatchHeader::parse(slice.bytes.get(length..)?).ok()?;
        if !header.is_control() && header.latest_timestamp() > now && !aborted.contains(&header) {
            slice.bytes.truncate(length);
            slice.next = header.base_offset;
            return Some(header.latest_timestamp());
        }
        length += header.size();
    }
}

const fn is_delayed(due: Timestamp, now: Now) -> bool {
    due > now.wall.saturating_add(SOON_MS)
}

/// Refuses a batch for which a coordinator has reported that it lacks the memory.
fn check_reported_room(client: Client<'_>, partition: TopicPartition, is_delayed: bool) -> Result<(), Refusal> {
    const REMARK: &str = "The refusal also ends 30 s after the group's last fetch.";
    match client.front.apps.delays.room_in(partition, client.now.instant) {
        DelayCapacity::Full => Err(no_room("records", REMARK)),
        DelayCapacity::Scarce if is_delayed => Err(no_room("delayed records", REMARK)),
        DelayCapacity::Scarce | DelayCapacity::Ample => Ok(()),
    }
}

/// Counts the records of a delayed batch as unread jobs of the topic's queues, unless one of those has no room.
fn reserve_room(client: Client<'_>, topic: &Topic, view: &PartitionView, header: &BatchHeader) -> Result<(), Refusal> {
    let Client { now, front, .. } = client;
    let image = front.directory.image();
    let from = view.log.log_end();
    let jobs = i64::from(header.records.max(0));
    let latest = view.log.newest_timestamp();
    let batch = Unread {
        jobs,
        from,
        to: from + jobs,
        due: header.max_timestamp.max(latest),
        is_ordered: false,
        room: i64::try_from(front.pools.get(Kind::Delayed).size() / 8 * 7).unwrap_or(i64::MAX),
        partitions: topic.partitions.len() as i64,
        epoch: view.leader_epoch(),
        inherited: is_delayed(latest, now).then(|| view.log.log_start()),
    };
    let mut unread = front.apps.delays.unread.lock();
    view.needs_delay_room.store(true, Ordering::Relaxed);
    if unread.is_full(view.partition, &topic.settings.queues, now.wall) {
        return Err(no_room("delayed records", "Jobs that no worker has reached count too, so more workers may help."));
    }
    for queue in image.queues_of(topic) {
        let ordering = image.group_configs().get(&**queue).and_then(|own| own.get(SHARE_ORDERING.name));
        let is_ordered = ordering.is_some_and(|value| value == "key");
        unread.add((view.partition, Arc::clone(queue)), Unread { is_ordered, ..batch }, now.wall);
    }
    Ok(())
}

fn no_room(refused: &str, remark: &str) -> Refusal {
    let text = format!(
        "The partition takes no more {refused}: the coordinator of a share group has no memory for its delayed jobs. \
         Wait until some are due, or raise memory.budget.bytes. {remark}"
    );
    Refusal::explained(ErrorCode::PolicyViolation, text)
}
