//! The partitions of this broker that take no more delayed jobs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator::DelayCapacity;
use millrace_types::{Instant, TopicPartition};
use parking_lot::Mutex;

/// How long a coordinator's report of its room holds. Each fetch renews or ends it, so this matters once a group has no
/// workers, or is reset or deleted.
const REPORT_TTL: Duration = Duration::from_secs(30);

/// The state that the connections of a broker share.
#[derive(Debug, Default)]
pub(crate) struct Delays {
    /// The groups that lack room in a partition of this broker, and the end of each report.
    crowded: Mutex<BTreeMap<GroupInPartition, (DelayCapacity, Instant)>>,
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
