//! Decides which local replicas are notified of a change in a session, and when.
//!
//! News that starts an election waits for its turn in [`Campaigns`](crate::Campaigns): the first news of a
//! new replica, and the news that a replica's leader is unreachable.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_raft::ReplicaInstance;
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::event::{SessionNotice, SessionsEffect};
use super::settings::PeerSettings;
use super::shortcuts::ShortcutChange;
use crate::directory::Directory;

/// The news that a replica has not got yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PendingNotices {
    /// The replica knows of no session. It gets no other news until it has been told of those that are up.
    Sessions,
    /// The session with its leader has ended, and the last bytes arrived at this time.
    LostLeader(BrokerId, Instant),
}

/// The replicas that this broker hosts, including witnesses (voters that store no records).
#[derive(Debug)]
pub(super) struct LocalReplicas {
    directory: Arc<Directory>,
    hosted: BTreeSet<TopicPartition>,
    sessions: BTreeMap<BrokerId, ReplicaInstance>,
    held: BTreeMap<TopicPartition, PendingNotices>,
}

impl LocalReplicas {
    pub(super) fn new(directory: Arc<Directory>, settings: &PeerSettings) -> Self {
        directory.campaigns().set_limit(settings.elections);
        Self { directory, hosted: BTreeSet::new(), sessions: BTreeMap::new(), held: BTreeMap::new() }
    }

    pub(super) fn contains(&self, partition: TopicPartition) -> bool {
        self.hosted.contains(&partition)
    }

    /// The number of replicas that wait for their turn to campaign.
    pub(super) fn waiting(&self) -> usize {
        self.directory.campaigns().waiting()
    }

    /// The time at which [`Self::start_campaigns`] must be called next.
    pub(super) fn deadline(&self) -> Instant {
        self.directory.campaigns().deadline(!self.sessions.is_empty())
    }

    /// Adds a replica. It learns of the sessions in its turn, or at once if it will not campaign or must not wait.
    pub(super) fn add(&mut self, now: Instant, partition: TopicPartition, out: &mut Vec<SessionsEffect>) {
        self.hosted.insert(partition);
        self.held.insert(partition, PendingNotices::Sessions);
        let is_leaderless = self.directory.partition(&partition).is_some_and(|view| view.leader().is_none());
        if is_leaderless && !self.is_internal(partition) {
            self.directory.campaigns().add([partition]);
            self.start_campaigns(now, out);
        } else {
            self.release([partition], out);
        }
    }

    /// Removes a replica, and discards its news.
    pub(super) fn remove(&mut self, now: Instant, partition: TopicPartition, out: &mut Vec<SessionsEffect>) {
        out.push(ShortcutChange::Unhosted(partition).into());
        self.hosted.remove(&partition);
        self.held.remove(&partition);
        self.directory.campaigns().done(partition);
        self.start_campaigns(now, out);
    }

    pub(super) fn leader_changed(&mut self, now: Instant, partition: TopicPartition, out: &mut Vec<SessionsEffect>) {
        if self.leader(partition).is_some() {
            self.release_early(vec![partition], out);
            self.start_campaigns(now, out);
        }
    }

    /// Tells new replicas of the sessions before they get a message: they can only follow a reachable leader.
    pub(super) fn addressed(
        &mut self,
        partitions: impl Iterator<Item = TopicPartition>,
        out: &mut Vec<SessionsEffect>,
    ) {
        if !self.held.is_empty() {
            let new = partitions.filter(|partition| self.is_new(partition)).collect();
            self.release_early(new, out);
        }
    }

    pub(super) fn session_up(&mut self, now: Instant, peer: ReplicaInstance, out: &mut Vec<SessionsEffect>) {
        // Each replica must first learn that the previous session ended, because the peer may have lost state since.
        self.release_lost(|leader| leader == peer.key.broker, out);
        self.sessions.insert(peer.key.broker, peer);
        out.push(SessionsEffect::Reachable(peer));
        notify(self.informed().collect(), SessionNotice::Up(peer), out);
        self.start_campaigns(now, out);
    }

    /// Notifies the local replicas that the session with `broker` has ended. Replicas that follow `broker` will
    /// campaign, so they are notified in their turn. All others are notified at once.
    pub(super) fn session_down(
        &mut self,
        now: Instant,
        broker: BrokerId,
        last_received: Instant,
        out: &mut Vec<SessionsEffect>,
    ) {
        self.sessions.remove(&broker);
        let (mut led, others): (Vec<_>, Vec<_>) =
            self.informed().partition(|partition| self.leader(*partition) == Some(broker));
        notify(others, SessionNotice::Down { broker, last_received }, out);
        let written = |partition: &TopicPartition| {
            self.directory.partition(partition).map(|replica| replica.log.newest_timestamp())
        };
        // Order the elections. Internal topics go first, because groups and transactions need them. The most recently
        // written partitions follow, because most producers wait for those.
        led.sort_by_cached_key(|partition| (!self.is_internal(*partition), Reverse(written(partition)), *partition));
        // A replica may have found this leader without the news of the loss of its previous one.
        self.release(led.iter().copied(), out);
        self.held.extend(led.iter().map(|partition| (*partition, PendingNotices::LostLeader(broker, last_received))));
        out.push(SessionsEffect::Unreachable(broker));
        self.directory.campaigns().add(led);
        if self.sessions.is_empty() {
            // Without a session they cannot campaign.
            self.release_lost(|_| true, out);
        }
        self.start_campaigns(now, out);
    }

    /// Notifies the replicas whose turn to campaign has come.
    pub(super) fn start_campaigns(&mut self, now: Instant, out: &mut Vec<SessionsEffect>) {
        let granted = self.directory.campaigns().next(now, !self.sessions.is_empty());
        self.release(granted.first_attempts, out);
        notify(granted.retries, SessionNotice::Permit, out);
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
        notify(partitions.collect(), SessionNotice::Refetch, out);
    }

    pub(super) fn conditions_changed(&self, out: &mut Vec<SessionsEffect>) {
        notify(self.informed().collect(), SessionNotice::Conditions, out);
    }

    /// Tells the replicas at once whose lost leader `is_meant`.
    fn release_lost(&mut self, is_meant: impl Fn(BrokerId) -> bool, out: &mut Vec<SessionsEffect>) {
        let is_lost = |one: &TopicPartition| match self.held.get(one) {
            Some(PendingNotices::LostLeader(leader, _)) => is_meant(*leader),
            _ => false,
        };
        let lost = self.directory.campaigns().order().filter(is_lost).collect();
        self.release_early(lost, out);
    }

    fn release_early(&mut self, partitions: Vec<TopicPartition>, out: &mut Vec<SessionsEffect>) {
        let mut campaigns = self.directory.campaigns();
        partitions.iter().for_each(|partition| campaigns.done(*partition));
        drop(campaigns);
        self.release(partitions, out);
    }

    /// Sends the news that is held for these replicas.
    fn release(&mut self, partitions: impl IntoIterator<Item = TopicPartition>, out: &mut Vec<SessionsEffect>) {
        let mut by_notice: BTreeMap<PendingNotices, Vec<TopicPartition>> = BTreeMap::new();
        for partition in partitions {
            if let Some(held) = self.held.remove(&partition) {
                by_notice.entry(held).or_default().push(partition);
            }
        }
        for (held, partitions) in by_notice {
            match held {
                PendingNotices::Sessions => {
                    self.sessions.values().for_each(|up| notify(partitions.clone(), SessionNotice::Up(*up), out));
                    out.push(ShortcutChange::Informed(partitions).into());
                }
                PendingNotices::LostLeader(broker, last_received) => {
                    notify(partitions, SessionNotice::Down { broker, last_received }, out)
                }
            }
        }
    }

    fn is_new(&self, partition: &TopicPartition) -> bool {
        self.held.get(partition) == Some(&PendingNotices::Sessions)
    }

    /// The replicas that have been told of the sessions.
    fn informed(&self) -> impl Iterator<Item = TopicPartition> {
        self.hosted.iter().copied().filter(|partition| !self.is_new(partition))
    }

    fn is_internal(&self, partition: TopicPartition) -> bool {
        self.directory
            .image()
            .topic_by_id(partition.topic)
            .is_some_and(|topic| millrace_metadata::is_internal(&topic.name))
    }

    /// The leader of a partition according to its local replica.
    fn leader(&self, partition: TopicPartition) -> Option<BrokerId> {
        let view = self.directory.partition(&partition)?;
        view.leader().map(|(broker, _epoch)| broker)
    }
}

fn notify(partitions: Vec<TopicPartition>, notice: SessionNotice, out: &mut Vec<SessionsEffect>) {
    if !partitions.is_empty() {
        out.push(SessionsEffect::Notify { partitions, notice });
    }
}

#[cfg(test)]
mod tests;
