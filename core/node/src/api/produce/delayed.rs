//! Refuses the delayed jobs for which a share group has no memory.
//!
//! A new leader lacks the previous leader's count of delayed jobs. If the last two segments of its log have a delayed
//! job, it assumes that every record which the queue has not read yet is delayed. So it can refuse too early.
//!
//! With order by key, half as many delayed jobs fit into the coordinator's memory. A sixth as many fit if they lie far
//! apart in the log.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_coordinator::DelayCapacity;
use millrace_metadata::Topic;
use millrace_metadata::config::SHARE_ORDERING;
use millrace_pools::Kind;
use millrace_protocol::BatchHeader;
use millrace_replica::PartitionView;
use millrace_types::{ErrorCode, TopicPartition};

use super::respond::PartitionResult;
use crate::api::Context;
use crate::delays::Unread;

/// A timestamp up to this far ahead is taken for a fast clock, and not for a delay.
const SOON_MS: i64 = 1_000;

/// Checks a batch for a scheduled topic.
pub(super) fn admit(
    cx: &Context<'_>,
    topic: &Topic,
    view: &PartitionView,
    batch: &[u8],
) -> Result<(), PartitionResult> {
    check(cx, view.partition, batch, |header| reserve(cx, topic, view, header))
}

/// Checks the room that the coordinators have reported, and then whether a delayed batch `fits`.
pub(super) fn check(
    cx: &Context<'_>,
    partition: TopicPartition,
    batch: &[u8],
    fits: impl Fn(&BatchHeader) -> bool,
) -> Result<(), PartitionResult> {
    let delayed = BatchHeader::parse(batch).ok().filter(|it| it.max_timestamp > cx.now.wall.saturating_add(SOON_MS));
    let reported = "The refusal also ends 30 s after the group's last fetch.";
    let (refused, remark) = match (cx.shared.delays.room_in(partition, cx.now.instant), delayed) {
        (DelayCapacity::Full, _) => ("records", reported),
        (DelayCapacity::Scarce, Some(_)) => ("delayed records", reported),
        (DelayCapacity::Ample, Some(header)) if !fits(&header) => {
            ("delayed records", "Jobs that no worker has reached count too, so more workers may help.")
        }
        _ => return Ok(()),
    };
    let text = format!(
        "The partition takes no more {refused}: the coordinator of a share group has no memory for its delayed jobs. \
         Wait until some are due, or raise memory.budget.bytes. {remark}"
    );
    Err(PartitionResult::explained(ErrorCode::PolicyViolation, text))
}

/// Counts the records of a batch as unread jobs of the topic's queues. Returns false if one of those has no room.
fn reserve(cx: &Context<'_>, topic: &Topic, view: &PartitionView, header: &BatchHeader) -> bool {
    let image = cx.directory.image();
    let from = view.log.log_end();
    let jobs = i64::from(header.records.max(0));
    let room = i64::try_from(cx.shared.pools.get(Kind::Delayed).size() / 8 * 7).unwrap_or(i64::MAX);
    let epoch = view.leader_epoch();
    let latest = view.log.newest_timestamp();
    let inherited = (latest > cx.now.wall.saturating_add(SOON_MS)).then(|| view.log.log_start());
    let due = header.max_timestamp.max(latest);
    let partitions = topic.partitions.len() as i64;
    let mut unread = cx.shared.delays.unread.lock();
    view.needs_delay_room.store(true, Ordering::Relaxed);
    if unread.is_full(view.partition, &topic.settings.queues, cx.now.wall) {
        return false;
    }
    for queue in topic.settings.queues.iter().filter(|name| image.is_queue(name)) {
        let ordering = image.group_configs().get(&**queue).and_then(|own| own.get(SHARE_ORDERING.name));
        let is_ordered = ordering.is_some_and(|value| value == "key");
        let batch = Unread { jobs, from, to: from + jobs, due, is_ordered, room, partitions, epoch, inherited };
        unread.add((view.partition, Arc::clone(queue)), batch, cx.now.wall);
    }
    true
}
