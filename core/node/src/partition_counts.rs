//! Partition counts by leadership and replication health. They are computed on demand, so they cost an idle broker
//! nothing.

use millrace_cluster::Directory;
use millrace_metadata::{Assignment, LeaderRacks, Topic};
use millrace_replica::PartitionView;
use millrace_types::TopicPartition;

/// Partition counts by leadership and replication health, as seen by one broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PartitionCounts {
    /// Partitions that this broker leads.
    pub led: usize,
    /// Partitions of the cluster without a leader, as far as this broker knows.
    pub leaderless: usize,
    /// Partitions led here whose in-sync replicas are fewer than their replicas.
    pub under_replicated: usize,
    /// Partitions led here with fewer in-sync replicas than `min.insync.replicas`. They accept no records with
    /// `acks=all`.
    pub under_min_in_sync: usize,
    /// Partitions led here with more than one replica, and exactly `min.insync.replicas` of them in sync.
    pub at_min_in_sync: usize,
    /// Partitions that this broker does not lead although it is their preferred leader.
    pub led_elsewhere: usize,
    /// Partitions of the cluster with a reassignment in progress.
    pub reassigning: usize,
    /// The largest lag, in records, of a follower of a partition led here. Followers that have not reported their
    /// position don't count.
    pub max_lag: u64,
    /// The largest gap between the high watermark and the last stable offset of a partition led here.
    pub max_unstable: usize,
}

impl PartitionCounts {
    /// Computes the counts from the metadata image and the partition views in `directory`.
    #[must_use]
    pub fn of(directory: &Directory) -> Self {
        let image = directory.image();
        let mut counts = Self::default();
        let racks = LeaderRacks::of(&image);
        for topic in image.topics() {
            for ((number, assignment), preferred) in (0..).zip(&topic.partitions).zip(racks.leaders(topic)) {
                let at = TopicPartition::new(topic.id, number);
                counts.reassigning += usize::from(assignment.reassignment.is_some());
                let led = directory.partition(&at).filter(|view| view.leader_epoch().is_some());
                if let Some(view) = led {
                    counts.count_led(topic, number, assignment, &view);
                } else {
                    counts.led_elsewhere += usize::from(preferred == image.local().broker);
                    counts.leaderless += usize::from(directory.leader(&at).is_none());
                }
            }
        }
        counts
    }

    fn count_led(&mut self, topic: &Topic, number: i32, assignment: &Assignment, view: &PartitionView) {
        let in_sync = view.in_sync();
        let needed = min_in_sync(topic, number);
        self.led += 1;
        self.under_replicated += usize::from(in_sync < assignment.replicas.len());
        self.under_min_in_sync += usize::from(in_sync < needed);
        self.at_min_in_sync += usize::from(in_sync == needed && assignment.replicas.len() > 1);
        self.max_lag = self.max_lag.max(view.max_lag());
        let unstable = view.log.high_watermark() - view.log.last_stable_offset();
        self.max_unstable = self.max_unstable.max(usize::try_from(unstable).unwrap_or(0));
    }
}

/// Returns how many replicas must be in sync for acks=all: `min.insync.replicas`, capped at the partition's replica
/// count. Kafka 3.7 and later apply the same cap, so that a high setting does not block topics with few replicas.
pub(crate) fn min_in_sync(topic: &Topic, number: i32) -> usize {
    // During a reassignment the number of replicas changes, and only the partition's replica knows the current number.
    // So use a lower bound: the smaller of the numbers before and after the reassignment.
    let least = |one: &Assignment| one.replicas.len().min(one.target_replicas().len());
    let replicas = topic.assignment(number).map_or(0, least);
    usize::try_from(topic.settings.min_insync_replicas).unwrap_or(usize::MAX).min(replicas)
}

#[cfg(test)]
mod tests {
    use millrace_types::BrokerId;

    use super::*;
    use crate::testing::World;

    #[test]
    fn led_and_leaderless_partitions_are_counted() {
        let mut world = World::new(1);
        for id in [2, 3, 4] {
            world.neighbour(id, None);
        }
        let three = [1, 2, 3];
        let id = world.placed("t", &[&three, &three, &three, &three, &[2, 3, 4], &[2, 3, 4]]);
        let at = |number| TopicPartition::new(id, number);
        world.lead(at(0), 3, &[1, 2, 3]);
        world.lead(at(1), 3, &[1, 3]);
        world.lead(at(2), 3, &[1]);
        world.follow(at(3), 4, Some(2));
        world.hint(at(4), 2, 3, &[3]);
        let counts = |world: &World| PartitionCounts::of(&world.shared.directory);
        let seen = counts(&world);
        assert_eq!((seen.led, seen.leaderless, seen.under_replicated), (3, 1, 2), "{seen:?}");
        assert_eq!((seen.under_min_in_sync, seen.at_min_in_sync, seen.led_elsewhere), (0, 1, 1), "{seen:?}");
        assert_eq!((seen.reassigning, seen.max_lag), (0, 0));
        world.set_reachable(2, false);
        world.set_reachable(3, false);
        assert_eq!(counts(&world).leaderless, 3, "their leaders are unreachable");
        world.view(at(1)).set_held_by_all(Some(-7));
        assert_eq!(counts(&world).max_lag, 7, "the lag is counted from the log end, which is 0");
        world.view(at(1)).set_held_by_all(None);
        assert_eq!(counts(&world).max_lag, 0);
    }

    #[test]
    fn partitions_below_min_in_sync_replicas_are_counted() {
        let mut world = World::new(1);
        world.neighbour(2, None);
        let mut topic = millrace_metadata::NewTopic::with_defaults("u");
        topic.assignments = vec![(0, vec![BrokerId(1), BrokerId(2)])];
        topic.configs = vec![("min.insync.replicas".to_owned(), Some("2".to_owned()))];
        let create = millrace_metadata::CreateTopics { topics: vec![topic], validate_only: false };
        world.change(millrace_metadata::Command::CreateTopics(create));
        let id = world.shared.directory.image().topic("u").expect("created").id;
        let at = TopicPartition::new(id, 0);
        let other = world.placed("t", &[&[1]]);
        let log = world.view(TopicPartition::new(other, 0)).log.clone();
        world.shared.directory.publish(std::sync::Arc::new(PartitionView::new(at, log)));
        world.lead(at, 1, &[1, 2]);
        let seen = PartitionCounts::of(&world.shared.directory);
        assert_eq!((seen.under_min_in_sync, seen.at_min_in_sync, seen.under_replicated), (0, 1, 0));
        world.lead(at, 1, &[1]);
        let seen = PartitionCounts::of(&world.shared.directory);
        assert_eq!((seen.under_min_in_sync, seen.at_min_in_sync, seen.under_replicated), (1, 0, 1));
    }
}
