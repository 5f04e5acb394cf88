//! The broker's limit of delayed jobs: the memory of its coordinators, and the partitions that take no more of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use millrace_coordinator::DelayCapacity;
use millrace_types::{Instant, TopicPartition};
use parking_lot::Mutex;

/// How long a coordinator's report of its room holds. Each fetch renews or ends it, so this matters once a group has no
/// workers, or is reset or deleted.
const REPORT_TTL: Duration = Duration::from_secs(30);

/// The state that the coordinators and the connections of a broker share.
#[derive(Debug)]
pub(crate) struct Delays {
    bound: usize,
    used: AtomicUsize,
    /// The groups that lack room in a partition of this broker, and the end of each report.
    crowded: Mutex<BTreeMap<GroupInPartition, (DelayCapacity, Instant)>>,
}

type GroupInPartition = (TopicPartition, Arc<str>);

impl Delays {
    pub(crate) fn new(bound: usize) -> Self {
        Self { bound, used: AtomicUsize::new(0), crowded: Mutex::default() }
    }

    pub(crate) fn room(&self) -> DelayCapacity {
        match self.bound.saturating_sub(self.used.load(Relaxed)) {
            0 => DelayCapacity::Full,
            left if left < self.bound / 8 => DelayCapacity::Scarce,
            _ => DelayCapacity::Ample,
        }
    }

    /// Notes that the memory of one coordinator has changed.
    pub(crate) fn resize(&self, from: usize, to: usize) {
        if from != to {
            self.used.fetch_add(to.wrapping_sub(from), Relaxed);
        }
    }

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
