//! The core of the leader table. It tells reachable peers which partitions this broker leads, and publishes the peers'
//! announcements in the directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_raft::{ReplicaInstance, ReplicaKey};
use millrace_replica::{Core, ReplyTo};
use millrace_types::{BrokerId, ErrorCode, Instant, LeaderEpoch, Now, TopicPartition};

use super::balance::{Balance, leaves_racks};
use super::codec::{Entry, LeadersMessage};
use super::elections::Elections;
use super::event::{LeadersEffect, LeadersEvent};
use super::owned::OwnLeaderships;
use super::sender::Sender;
use crate::directory::{Directory, Hint};

/// The maximum number of leadership entries stored per peer. Further entries are ignored.
const MAX_REMOTE: usize = 1_000_000;

/// How long Metadata responses keep an unreachable broker in their broker list. It is not named as a leader meanwhile.
///
/// librdkafka drops a broker that is missing from a response. If the same response also names a new leader for one of
/// that broker's partitions, librdkafka leaves the partition without a broker for up to a second. This delay lets
/// clients switch to the new leaders first.
const LISTED_AFTER_LOSS: Duration = Duration::from_secs(5);

/// The partitions that one peer has announced that it leads.
#[derive(Debug, Default)]
struct Remote {
    entries: BTreeMap<TopicPartition, (LeaderEpoch, Arc<[BrokerId]>)>,
    stream: u64,
    /// Partitions that the peer announced in an earlier session, but not yet in this one. `None` once the peer has sent
    /// its complete initial list.
    unconfirmed: Option<BTreeSet<TopicPartition>>,
}

/// Tracks the leader of each partition by exchanging hints with the other brokers.
#[derive(Debug)]
pub struct Leaders {
    me: BrokerId,
    directory: Arc<Directory>,
    owned: OwnLeaderships,
    remotes: BTreeMap<BrokerId, Remote>,
    /// One stream of updates for each reachable broker.
    senders: BTreeMap<BrokerId, Sender>,
    next_stream: u64,
    /// Brokers that recently became unreachable, each with the time at which Metadata responses stop listing it.
    lost: BTreeMap<BrokerId, Instant>,
    elections: Elections,
    balance: Balance,
    timer: Instant,
}

impl Leaders {
    /// Creates the leader table of broker `me`, which publishes to `directory`. Where this broker is the preferred
    /// leader, it asks to lead after it has been in sync for `timeout`.
    ///
    /// `None` disables these requests.
    #[must_use]
    pub fn new(me: BrokerId, directory: Arc<Directory>, timeout: Option<Duration>) -> Self {
        Self {
            me,
            directory,
            owned: OwnLeaderships::default(),
            remotes: BTreeMap::new(),
            senders: BTreeMap::new(),
            next_stream: 1,
            lost: BTreeMap::new(),
            elections: Elections::default(),
            balance: Balance::new(me, timeout),
            timer: Instant::NEVER,
        }
    }

    /// Handles a change in the local replica's view. Notifies the peers if this broker has gained or lost the
    /// partition's leadership, or still leads but the epoch or the in-sync replicas have changed.
    fn on_view_change(&mut self, now: Instant, partition: TopicPartition, out: &mut Vec<LeadersEffect>) {
        if let Some(entry) = self.own_entry(partition)
            && self.owned.put(partition, entry)
        {
            self.announce(out);
            self.forget_left();
        }
        self.note_leader_change(now, partition, out);
    }

    /// The entry that the peers must have for the local replica. `None` if it does not lead, and they know that.
    fn own_entry(&self, partition: TopicPartition) -> Option<Entry> {
        if let Some(view) = self.directory.partition(&partition)
            && let Some(epoch) = view.leader_epoch()
        {
            let in_sync = view.in_sync_brokers();
            let in_sync = if in_sync.is_empty() { vec![self.me] } else { in_sync.to_vec() };
            return Some(Entry::Leads { epoch, in_sync });
        }
        match self.owned.get(partition)? {
            Entry::Leads { epoch, .. } => Some(Entry::Left { epoch: *epoch }),
            Entry::Left { .. } => None,
        }
    }

    fn announce(&mut self, out: &mut Vec<LeadersEffect>) {
        for sender in self.senders.values_mut() {
            sender.advance(&self.owned, out);
        }
    }

    fn forget_left(&mut self) {
        let known = self.senders.values().map(Sender::known).min().unwrap_or(u64::MAX);
        self.owned.forget_left(known);
    }

    fn peer_up(&mut self, now: Instant, broker: BrokerId, out: &mut Vec<LeadersEffect>) {
        if broker == self.me {
            return;
        }
        let mut sender = Sender::new(broker, self.next_stream);
        self.next_stream += 1;
        sender.advance(&self.owned, out);
        self.senders.insert(broker, sender);
        self.directory.hints().set_reachable(broker, true);
        self.lost.remove(&broker);
        self.directory.hints().set_just_lost(broker, false);
        for partition in self.directory.leaderless().open() {
            self.note_leader_change(now, partition, out);
        }
        self.answer_reachability(broker, out);
    }

    fn peer_down(&mut self, now: Instant, broker: BrokerId, out: &mut Vec<LeadersEffect>) {
        self.senders.remove(&broker);
        self.forget_left();
        self.lost.insert(broker, now.after(LISTED_AFTER_LOSS));
        self.directory.hints().set_just_lost(broker, true);
        self.directory.hints().set_reachable(broker, false);
        let led: Vec<TopicPartition> =
            self.remotes.get(&broker).iter().flat_map(|remote| remote.entries.keys()).copied().collect();
        for partition in led {
            self.note_leader_change(now, partition, out);
        }
        self.answer_reachability(broker, out);
    }

    /// Removes brokers from the clients' broker list once they have been unreachable for [`LISTED_AFTER_LOSS`].
    fn forget_lost(&mut self, now: Instant) {
        let over = self.lost.extract_if(.., |_, until| *until <= now).map(|(broker, _)| broker);
        for broker in over.collect::<Vec<_>>() {
            self.directory.hints().set_just_lost(broker, false);
        }
    }

    /// Answers the requests that waited to learn whether `broker` is reachable.
    fn answer_reachability(&self, broker: BrokerId, out: &mut Vec<LeadersEffect>) {
        let waiting = self.directory.leaderless().resolve(broker).into_iter();
        out.extend(waiting.map(|to| LeadersEffect::Elected { to, error: ErrorCode::None }));
    }

    fn on_message(&mut self, now: Instant, from: ReplicaInstance, body: Bytes, out: &mut Vec<LeadersEffect>) {
        let broker = from.key.broker;
        match LeadersMessage::decode(body) {
            Ok(LeadersMessage::Update { stream, number, complete, entries }) => {
                if self.follow_stream(broker, stream, number) {
                    self.update(now, from.key, complete, entries, out);
                }
                let ack = LeadersMessage::Ack { stream, number };
                out.push(LeadersEffect::Send { to: broker, message: ack.encode() });
            }
            Ok(LeadersMessage::Ack { stream, number }) => {
                if let Some(sender) = self.senders.get_mut(&broker) {
                    sender.ack(stream, number);
                    sender.advance(&self.owned, out);
                    self.forget_left();
                }
            }
            Ok(LeadersMessage::Transfer { partition, to }) => {
                if !leaves_racks(&self.directory.image(), partition, self.me, to) {
                    self.transfer(partition, to, out);
                }
            }
            Err(error) => tracing::warn!(%broker, %error, "dropped a malformed message about leaders"),
        }
    }

    /// Switches to `stream` at its first update. Returns whether the update belongs to the current stream of `broker`.
    fn follow_stream(&mut self, broker: BrokerId, stream: u64, number: u64) -> bool {
        let remote = self.remotes.entry(broker).or_default();
        if number == 0 {
            remote.stream = stream;
            remote.unconfirmed = Some(remote.entries.keys().copied().collect());
        }
        remote.stream == stream
    }

    /// Applies a leadership update from the peer `from`. Once the peer's initial list is complete, drops the entries
    /// from earlier sessions that are not in that list.
    fn update(
        &mut self,
        now: Instant,
        from: ReplicaKey,
        complete: bool,
        entries: Vec<(TopicPartition, Entry)>,
        out: &mut Vec<LeadersEffect>,
    ) {
        let remote = self.remotes.entry(from.broker).or_default();
        let mut touched = Vec::with_capacity(entries.len());
        for (partition, entry) in entries {
            if let Some(unconfirmed) = &mut remote.unconfirmed {
                unconfirmed.remove(&partition);
            }
            match entry {
                Entry::Leads { epoch, in_sync } => {
                    if remote.entries.len() >= MAX_REMOTE && !remote.entries.contains_key(&partition) {
                        continue;
                    }
                    remote.entries.insert(partition, (epoch, in_sync.into()));
                }
                Entry::Left { .. } => drop(remote.entries.remove(&partition)),
            }
            touched.push(partition);
        }
        if complete {
            for partition in remote.unconfirmed.take().unwrap_or_default() {
                remote.entries.remove(&partition);
                touched.push(partition);
            }
        }
        for partition in touched {
            if self.publish(partition) {
                self.hint_replica(partition, from, out);
                self.note_leader_change(now, partition, out);
            }
        }
    }

    /// Publishes the announcement with the greatest leader epoch as the partition's hint. Returns whether the published
    /// hint changed.
    fn publish(&self, partition: TopicPartition) -> bool {
        let entry = |(broker, remote): (&BrokerId, &Remote)| {
            let (epoch, in_sync) = remote.entries.get(&partition)?;
            Some(Hint { leader: *broker, epoch: *epoch, in_sync: Arc::clone(in_sync) })
        };
        let best = self.remotes.iter().filter_map(entry).max_by_key(|hint| (hint.epoch, hint.leader));
        self.directory.hints().put(partition, best)
    }

    /// Notifies the local replica that `from` leads, unless the replica knows this leader or a later epoch.
    fn hint_replica(&self, partition: TopicPartition, from: ReplicaKey, out: &mut Vec<LeadersEffect>) {
        let hint = self.directory.hints().get(&partition).filter(|hint| hint.leader == from.broker);
        let view = self.directory.partition(&partition);
        let (Some(hint), Some(view)) = (hint, view) else { return };
        if view.epoch() < hint.epoch || (view.epoch() == hint.epoch && view.leader().is_none()) {
            out.push(LeadersEffect::Hint { partition, leader: from, epoch: hint.epoch });
        }
    }

    /// The number of leadership entries that this broker announces.
    #[cfg(test)]
    pub(super) fn owned(&self) -> usize {
        self.owned.len()
    }

    /// If the partition has a leader, answers the waiting leader lookups, and the ElectLeaders calls that asked for
    /// this leader. Otherwise marks the partition as leaderless, unless it was deleted.
    fn note_leader_change(&mut self, now: Instant, partition: TopicPartition, out: &mut Vec<LeadersEffect>) {
        let waiting = self.directory.update_leaderless(now, &partition).into_iter();
        out.extend(waiting.map(|to| LeadersEffect::Elected { to, error: ErrorCode::None }));
        if let Some(leader) = self.directory.leader(&partition) {
            self.elections.led(partition, leader.broker, out);
        }
    }

    /// Tells the local replica to hand leadership over to broker `to`, if the replica leads and `to` is in sync.
    fn transfer(&self, partition: TopicPartition, to: BrokerId, out: &mut Vec<LeadersEffect>) {
        let Some(view) = self.directory.partition(&partition) else { return };
        if view.leader_epoch().is_none() || !view.in_sync_brokers().contains(&to) {
            return;
        }
        if let Some(broker) = self.directory.image().broker(to) {
            let to = ReplicaKey { broker: to, directory: broker.directory };
            out.push(LeadersEffect::Transfer { partition, to });
        }
    }

    fn elect(
        &mut self,
        from: ReplyTo,
        partition: TopicPartition,
        to: BrokerId,
        deadline: Instant,
        out: &mut Vec<LeadersEffect>,
    ) {
        let error = match self.directory.leader(&partition) {
            None => ErrorCode::LeaderNotAvailable,
            Some(leader) if leader.broker == to => ErrorCode::None,
            Some(leader) => {
                if !self.elections.wait(from, partition, to, deadline) {
                    out.push(LeadersEffect::Elected { to: from, error: ErrorCode::RequestTimedOut });
                    return;
                }
                if leader.broker == self.me {
                    return self.transfer(partition, to, out);
                }
                let message = LeadersMessage::Transfer { partition, to }.encode();
                out.push(LeadersEffect::Send { to: leader.broker, message });
                return;
            }
        };
        out.push(LeadersEffect::Elected { to: from, error });
    }

    fn schedule(&mut self, now: Instant, out: &mut Vec<LeadersEffect>) {
        let lost = self.lost.values().min().copied().unwrap_or(Instant::NEVER);
        let deadline = self.elections.deadline().min(self.balance.due(now)).min(lost);
        if deadline < self.timer {
            self.timer = deadline;
            out.push(LeadersEffect::Timer(deadline));
        }
    }
}

impl Core for Leaders {
    type Event = LeadersEvent;
    type Effect = LeadersEffect;

    fn step(&mut self, now: Now, event: LeadersEvent, out: &mut Vec<LeadersEffect>) {
        match event {
            LeadersEvent::View(partition) | LeadersEvent::Unhosted(partition) => {
                self.on_view_change(now.instant, partition, out)
            }
            LeadersEvent::Reachable(peer) => self.peer_up(now.instant, peer.key.broker, out),
            LeadersEvent::Unreachable(broker) => self.peer_down(now.instant, broker, out),
            LeadersEvent::Subsystem { from, body } => self.on_message(now.instant, from, body, out),
            LeadersEvent::Elect { from, partition, to, deadline } => self.elect(from, partition, to, deadline, out),
            LeadersEvent::Timer => {
                self.timer = Instant::NEVER;
                self.elections.expire(now.instant, out);
                self.forget_lost(now.instant);
                self.balance.rebalance(now.instant, &self.directory, out);
            }
        }
        self.schedule(now.instant, out);
    }
}
