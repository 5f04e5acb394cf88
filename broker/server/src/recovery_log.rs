//! Raises the alarm for a unanimous election, unless a move of the data directories explains it (rule M19).

use std::time::Duration;

use metrics::Counter;
use millrace_metadata::{Broker, Image};
use millrace_types::{BrokerId, Instant, LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;

use crate::metrics::UNCLEAN_RECOVERY;

/// A voter starts once its broker has applied its own registration, which this broker may apply a little later.
const REGISTRATION_LAG: Duration = Duration::from_secs(2);

/// A unanimous election that a replica of this broker has won.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Recovery {
    pub(crate) at: Instant,
    pub(crate) partition: TopicPartition,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) high_watermark: Offset,
    pub(crate) end: Offset,
    /// Whether the replica has known no leader since its start. A move explains no later election.
    pub(crate) is_first: bool,
}

/// The alarms about unanimous elections.
#[derive(Debug)]
pub(crate) struct RecoveryLog {
    unclean: Counter,
    /// The first elections of a moved broker that are not judged yet; at most one for each start of a replica.
    held: Mutex<Vec<Recovery>>,
}

impl RecoveryLog {
    pub(crate) fn new() -> Self {
        Self { unclean: metrics::counter!(UNCLEAN_RECOVERY), held: Mutex::default() }
    }

    /// Raises the alarm at once, unless this broker has moved.
    pub(crate) fn note(&self, image: &Image, recovery: Recovery) {
        if recovery.is_first && image.local().broker.is_some_and(|me| has_moved(image, me)) {
            self.held.lock().push(recovery);
        } else {
            self.alarm(image, recovery);
        }
    }

    /// Judges the held elections whose voters have had the time to register.
    pub(crate) fn settle(&self, image: &Image, now: Instant) {
        let due: Vec<_> = self.held.lock().extract_if(.., |one| one.at.after(REGISTRATION_LAG) <= now).collect();
        let (moved, doubtful): (Vec<_>, Vec<_>) = due.into_iter().partition(|one| have_all_moved(image, one.partition));
        for recovery in doubtful {
            self.alarm(image, recovery);
        }
        if !moved.is_empty() {
            tracing::info!(
                partitions = moved.len(),
                "partitions continue on copied data directories, with all records up to the clean stop of the originals"
            );
        }
    }

    fn alarm(&self, image: &Image, Recovery { partition, epoch, high_watermark, end, .. }: Recovery) {
        self.unclean.increment(1);
        tracing::warn!(
            topic = image.topic_by_id(partition.topic).map_or("", |topic| &*topic.name),
            partition = partition.partition,
            epoch,
            high_watermark,
            end,
            "unanimous election: too few replicas are certain to have all records that they acknowledged. Records from the high \
             watermark to the end are kept; acknowledged records from the end on may be lost"
        );
    }
}

fn has_moved(image: &Image, id: BrokerId) -> bool {
    image.broker(id).is_some_and(Broker::has_moved)
}

/// Whether every broker that may be a voter of the partition has moved.
fn have_all_moved(image: &Image, partition: TopicPartition) -> bool {
    let assignment = image.topic_by_id(partition.topic).and_then(|topic| topic.assignment(partition.partition));
    assignment.is_some_and(|it| it.hosts().chain(it.target_hosts()).all(|id| has_moved(image, id)))
}
