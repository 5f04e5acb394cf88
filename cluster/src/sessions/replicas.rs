//! Decides which local replicas are notified of a change in a session, and when.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_raft::ReplicaInstance;
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::event::{News, SessionsEffect};
use super::lost_leaders::LostLeaders;
use super::settings::PeerSettings;
use crate::directory::Directory;

/// The replicas that this broker hosts, including witnesses (voters that store no records).
#[derive(Debug)]
pub(super) struct LocalReplicas {
    directory: Arc<Directory>,
    hosted: BTreeSet<TopicPartition>,
    lost_leaders: LostLeaders,
}

impl LocalReplicas {
    pub(super) const fn new(directory: Arc<Directory>, settings: &PeerSettings) -> Self {
        Self { directory, hosted: BTreeSet::new(), lost_leaders: LostLeaders::new(settings) }
    }

    pub(super) fn contains(&self, partition: TopicPartition) -> bool {
        self.hosted.contains(&partition)
    }

    /// The number of replicas not yet notified that their leader is unreachable.
    pub(super) fn waiting(&self) -> usize {
        self.lost_leaders.waiting()
    }

    /// The time at which [`Self::start_campaigns`] must be called next.
    pub(super) fn deadline(&self) -> Instant {
        self.lost_leaders.deadline()
    }

    /// Adds a replica, and notifies it of the sessions that are already up.
    pub(super) fn add(
        &mut self,
        partition: TopicPartition,
        sessions: impl Iterator<Item = ReplicaInstance>,
        out: &mut Vec<SessionsEffect>,
    ) {
        self.hosted.insert(partition);
        sessions.for_each(|peer| notify(vec![partition], News::Up(peer), out));
    }

    /// Removes a replica, and discards its pending notification.
    pub(super) fn remove(&mut self, now: Instant, partition: TopicPartition, out: &mut Vec<SessionsEffect>) {
        self.hosted.remove(&partition);
        self.lost_leaders.done(partition);
        self.start_campaigns(now, out);
    }

    pub(super) fn leader_changed(&mut self, now: Instant, partition: TopicPartition, out: &mut Vec<SessionsEffect>) {
        if self.leader(partition).is_none() {
            return;
        }
        if let Some(news) = self.lost_leaders.done(partition) {
            notify(vec![partition], news, out);
        }
        self.start_campaigns(now, out);
    }

    pub(super) fn session_up(&mut self, now: Instant, peer: ReplicaInstance, out: &mut Vec<SessionsEffect>) {
        // First deliver the `Down` notifications that are still held back. Each replica must learn that the previous
        // session ended, because the peer may have lost state since.
        for (partitions, news) in self.lost_leaders.end(peer.key.broker) {
            notify(partitions, news, out);
        }
        out.push(SessionsEffect::Reachable(peer));
        notify(self.hosted.iter().copied().collect(), News::Up(peer), out);
        self.start_campaigns(now, out);
    }

    /// Notifies the local replicas that the session with `broker` has ended. Replicas that follow `broker` will
    /// campaign, so they are notified in groups, one after another. All others are notified at once.
    pub(super) fn session_down(
        &mut self,
        now: Instant,
        broker: BrokerId,
        last_received: Instant,
        out: &mut Vec<SessionsEffect>,
    ) {
        let (mut led, others): (Vec<_>, Vec<_>) =
            self.hosted.iter().copied().partition(|partition| self.leader(*partition) == Some(broker));
        notify(others, News::Down { broker, last_received }, out);
        let image = self.directory.image();
        let is_internal = |partition: &TopicPartition| {
            image.topic_by_id(partition.topic).is_some_and(|topic| millrace_metadata::is_internal(&topic.name))
        };
        let written = |partition: &TopicPartition| {
            self.directory.partition(partition).map(|replica| replica.log.newest_timestamp())
        };
        // Order the elections. Internal topics go first, because groups and transactions need them. The most recently
        // written partitions follow, because most producers wait for those.
        led.sort_by_cached_key(|partition| (!is_internal(partition), Reverse(written(partition)), *partition));
        self.lost_leaders.begin(broker, last_received, led);
        out.push(SessionsEffect::Unreachable(broker));
        self.start_campaigns(now, out);
    }

    /// Reports the lost leader to the replicas whose turn to campaign has come.
    pub(super) fn start_campaigns(&mut self, now: Instant, out: &mut Vec<SessionsEffect>) {
        for (partitions, news) in self.lost_leaders.next(now) {
            notify(partitions, news, out);
        }
    }

    /// Tells the local replicas that follow `broker` to fetch again, in the partitions that `is_affected` selects.
    ///
    /// A witness (a voter without records) does not publish its leader, so it is assumed to follow `broker`.
    pub(super) fn refetch(
        &self,
        broker: BrokerId,
        is_affected: impl Fn(TopicPartition) -> bool,
        out: &mut Vec<SessionsEffect>,
    ) {
        let follows = |partition: &TopicPartition| match self.directory.partition(partition) {
            Some(view) => view.leader().is_some_and(|(leader, _epoch)| leader == broker),
            None => true,
        };
        let partitions = self.hosted.iter().copied().filter(|partition| is_affected(*partition) && follows(partition));
        notify(partitions.collect(), News::Refetch, out);
    }

    /// The leader of a partition according to its local replica.
    fn leader(&self, partition: TopicPartition) -> Option<BrokerId> {
        let view = self.directory.partition(&partition)?;
        view.leader().map(|(broker, _epoch)| broker)
    }
}

fn notify(partitions: Vec<TopicPartition>, news: News, out: &mut Vec<SessionsEffect>) {
    if !partitions.is_empty() {
        out.push(SessionsEffect::Notify { partitions, news });
    }
}
