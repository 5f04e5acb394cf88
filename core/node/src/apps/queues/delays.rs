//! The partitions of this broker that take no more delayed jobs.
//!
//! A coordinator knows only the jobs that workers have made it read. So a leader counts the others, and takes no more
//! than will fit: a queue stops in front of a job for which it has no memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator::{Backlog, DelayCapacity};
use millrace_types::{Instant, LeaderEpoch, Offset, Timestamp, TopicPartition};
use parking_lot::Mutex;

/// How long a coordinator's report of its room holds. Each fetch renews or ends it, so this matters once a group has no
/// workers, or is reset or deleted.
const REPORT_TTL: Duration = Duration::from_secs(30);
/// The unread delayed jobs that a partition may have without any room.
const OWN_JOBS: i64 = 256;

/// The state that the connections of a broker share.
#[derive(Debug, Default)]
pub(crate) struct Delays {
    /// The groups that lack room in a partition of this broker, and the end of each report.
    crowded: Mutex<BTreeMap<GroupInPartition, (DelayCapacity, Instant)>>,
    pub(crate) unread: Mutex<UnreadDelays>,
}

/// The delayed jobs that this broker has taken, and that their queues have not read.
#[derive(Debug, Default)]
pub(crate) struct UnreadDelays(BTreeMap<GroupInPartition, Unread>);

/// Such jobs of one queue in one partition.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Unread {
    /// An upper bound of their number.
    pub(crate) jobs: i64,
    /// They lie between these offsets.
    pub(crate) from: Offset,
    pub(crate) to: Offset,
    /// All are due at this time, and need no memory from then on.
    pub(crate) due: Timestamp,
    pub(crate) is_ordered: bool,
    /// The queue's room in bytes, and the number of partitions that share it.
    pub(crate) room: i64,
    pub(crate) partitions: i64,
    /// The epoch in which this broker has counted them.
    pub(crate) epoch: Option<LeaderEpoch>,
    /// The log's start, if delayed jobs of an earlier leader may lie before `from`. The next answer counts them.
    pub(crate) inherited: Option<Offset>,
}

impl UnreadDelays {
    /// Whether the jobs of `partition` that are not due at the time `now` fill the room of one of its `queues`.
    pub(crate) fn is_full(&self, partition: TopicPartition, queues: &[Arc<str>], now: Timestamp) -> bool {
        queues.iter().filter_map(|queue| self.0.get(&(partition, Arc::clone(queue)))).any(|it| {
            let bytes = Backlog::delay_bytes(it.jobs, it.to - it.from, it.is_ordered);
            it.due > now && it.jobs >= OWN_JOBS && bytes >= it.room / it.partitions.max(1)
        })
    }

    /// The number and the offsets of an ordered queue's jobs. It cannot pass a surplus, so it must keep room for them.
    pub(crate) fn claim(&self, whose: &GroupInPartition, now: Timestamp) -> Option<[i64; 3]> {
        let it = self.0.get(whose).filter(|it| it.is_ordered && it.due > now && it.jobs >= OWN_JOBS)?;
        Some([it.jobs, it.from, it.to])
    }

    /// Adds the jobs of a `batch`. Its room holds until the coordinator has answered.
    pub(crate) fn add(&mut self, whose: GroupInPartition, batch: Unread, now: Timestamp) {
        let old = self.0.get(&whose).filter(|old| old.due > now && old.epoch == batch.epoch);
        let sum = old.map_or(batch, |old| Unread {
            inherited: old.inherited,
            jobs: old.jobs + batch.jobs,
            from: old.from,
            due: old.due.max(batch.due),
            room: old.room,
            ..batch
        });
        if self.0.insert(whose, sum).is_none() {
            self.0.retain(|_, it| it.due > now);
        }
    }

    /// Takes a coordinator's answer about a log that ends at `log_end`.
    pub(crate) fn answered(&mut self, whose: &GroupInPartition, backlog: &Backlog, log_end: Offset) {
        if let Some(it) = self.0.get_mut(whose) {
            if let Some(start) = it.inherited.take() {
                // Any unread record may be delayed.
                let unread = (it.from - backlog.next.max(start)).max(0);
                it.jobs += unread;
                it.from -= unread;
            }
            it.from = it.from.max(backlog.next).min(log_end);
            it.room = backlog.delay_room;
            // A counted batch may have been refused later.
            it.to = it.to.min(log_end);
            it.jobs = it.jobs.min(log_end - it.from).max(0);
        }
    }
}

type GroupInPartition = (TopicPartition, Arc<str>);

impl Delays {
    /// Notes the room that a group has for the delayed jobs of a partition.
    pub(crate) fn report(&self, whose: GroupInPartition, room: DelayCapacity, now: Instant) {
        let mut crowded = self.crowded.lock();
        if room == DelayCapacity::Ample {
            crowded.remove(&whose);
        } else if crowded.insert(whose, (room, now.after(REPORT_TTL))).is_none() {
            crowded.retain(|_, (_, until)| now < *until);
        }
    }

    /// The least room that a group has in `partition`.
    pub(crate) fn room_in(&self, partition: TopicPartition, now: Instant) -> DelayCapacity {
        let crowded = self.crowded.lock();
        let reports = crowded.range((partition, Arc::default())..).take_while(|((other, _), _)| *other == partition);
        reports.filter(|(_, (_, until))| now < *until).map(|(_, (room, _))| *room).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::TopicId;

    use super::*;

    #[test]
    fn a_new_leader_counts_the_unread_jobs_of_earlier_ones() {
        let at = TopicPartition::new(TopicId(uuid::Uuid::nil()), 0);
        let queues = [Arc::<str>::from("q")];
        let whose = (at, Arc::clone(&queues[0]));
        let mut unread = UnreadDelays::default();
        for (epoch, inherited, next, is_full) in
            [(1, None, 0, false), (3, Some(0), 0, true), (5, Some(0), 1_900, false)]
        {
            let batch = Unread { jobs: 1, from: 2_000, to: 2_001, due: 9, ..Unread::default() };
            unread.add(whose.clone(), Unread { epoch: Some(epoch), inherited, ..batch }, 0);
            unread.answered(&whose, &Backlog { next, delay_room: 40_000, ..Backlog::default() }, 2_001);
            assert_eq!(unread.is_full(at, &queues, 0), is_full);
        }
    }

    #[test]
    fn unread_delayed_jobs_fill_the_room_until_they_are_read_or_due() {
        let at = TopicPartition::new(TopicId(uuid::Uuid::nil()), 0);
        let queues = [Arc::<str>::from("q")];
        let whose = (at, Arc::clone(&queues[0]));
        let mut unread = UnreadDelays::default();
        for from in [0, 1_000] {
            assert!(!unread.is_full(at, &queues, 0));
            let batch = Unread { jobs: 1_000, from, to: from + 1_000, due: 9, room: 40_000, ..Unread::default() };
            unread.add(whose.clone(), batch, 0);
        }
        assert!(unread.is_full(at, &queues, 8) && !unread.is_full(at, &queues, 9));
        for (next, delay_room, is_full) in [(0, 60_000, false), (1_000, 20_000, true), (2_000, 0, false)] {
            unread.answered(&whose, &Backlog { next, delay_room, ..Backlog::default() }, 2_000);
            assert_eq!(unread.is_full(at, &queues, 0), is_full);
        }
    }
}
