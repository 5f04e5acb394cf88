//! Staggers elections: a replica is told that its leader is unreachable only when its turn to campaign has come.

use std::collections::BTreeMap;

use millrace_types::{BrokerId, Instant, TopicPartition};

use super::campaigns::Campaigns;
use super::event::News;
use crate::sessions::settings::PeerSettings;

/// A notification, and the partitions whose replicas receive it.
pub(super) type Notification = (Vec<TopicPartition>, News);

/// Tracks replicas from the loss of their leader until they have a new one.
#[derive(Debug)]
pub(super) struct LostLeaders {
    campaigns: Campaigns,
    /// The replicas not yet notified, each with its unreachable leader and the time at which the last bytes from that
    /// leader arrived.
    pending: BTreeMap<TopicPartition, (BrokerId, Instant)>,
}

impl LostLeaders {
    pub(super) const fn new(settings: &PeerSettings) -> Self {
        Self { campaigns: Campaigns::new(settings), pending: BTreeMap::new() }
    }

    /// Queues the partitions that the unreachable `broker` led.
    pub(super) fn begin(&mut self, broker: BrokerId, last_received: Instant, led: Vec<TopicPartition>) {
        self.pending.extend(led.iter().map(|partition| (*partition, (broker, last_received))));
        self.campaigns.add(led);
    }

    /// Returns the lost-leader notifications for the partitions whose turn to campaign has come.
    pub(super) fn next(&mut self, now: Instant) -> Vec<Notification> {
        let mut due = Vec::new();
        while let Some(slice) = self.campaigns.next(now) {
            due.extend(self.take(slice));
        }
        due
    }

    /// Returns the `Down` notifications that the local followers of `broker` have not received yet, because their turn
    /// to campaign had not come. Called when the broker is reachable again.
    pub(super) fn end(&mut self, broker: BrokerId) -> Vec<Notification> {
        let of_it =
            |(partition, (leader, _)): (&TopicPartition, &(BrokerId, _))| (*leader == broker).then_some(*partition);
        let late: Vec<TopicPartition> = self.pending.iter().filter_map(of_it).collect();
        for partition in &late {
            self.campaigns.done(*partition);
        }
        self.take(late)
    }

    /// Stops tracking a partition that has a new leader or was removed. Returns the partition's `Down` notification if
    /// it has not been delivered yet.
    pub(super) fn done(&mut self, partition: TopicPartition) -> Option<News> {
        self.campaigns.done(partition);
        self.take(vec![partition]).pop().map(|(_, news)| news)
    }

    pub(super) fn deadline(&self) -> Instant {
        self.campaigns.deadline()
    }

    pub(super) fn waiting(&self) -> usize {
        self.campaigns.waiting()
    }

    /// Removes the pending notifications of these partitions, and groups them by broker.
    fn take(&mut self, partitions: Vec<TopicPartition>) -> Vec<Notification> {
        let mut by_broker: BTreeMap<(BrokerId, Instant), Vec<TopicPartition>> = BTreeMap::new();
        for partition in partitions {
            if let Some(leader) = self.pending.remove(&partition) {
                by_broker.entry(leader).or_default().push(partition);
            }
        }
        by_broker
            .into_iter()
            .map(|((broker, last_received), led)| (led, News::Down { broker, last_received }))
            .collect()
    }
}
