//! The core of the session layer. It dispatches each event to one peer, to all peers, or to the table of local
//! replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::config::BROKER_DEGRADED_DRAIN_ENABLE;
use millrace_mutation::mutation;
use millrace_raft::{FetchResponse, Message, ReplicaInstance, ReplicaKey};
use millrace_replica::Core;
use millrace_types::{BrokerId, Instant, Now, Random};

use super::codec::{PeerFrame, PeerMessage, Refusal, Subsystem, decode, refused_frame};
use super::event::{LinkId, PeerEvent, SessionsEffect, SessionsEvent, SocketEffect, StoredStart};
use super::peer::{Output, Peer, PeerStatus};
use super::replicas::LocalReplicas;
use super::settings::{LocalBroker, PeerSettings};
use super::wal_heartbeats::{self, WalHeartbeats};
use crate::directory::Directory;
use crate::frame::Frame;
use crate::vitals::{Monitor, Outgoing, OwnState, PeerSession};

/// The sessions with all other brokers of the cluster.
#[derive(Debug)]
pub struct Sessions {
    peers: BTreeMap<BrokerId, Peer>,
    /// Brokers that have left the cluster. Their state is kept so that a returning broker is still checked for a copied
    /// or restored disk.
    former: BTreeMap<BrokerId, Peer>,
    local: LocalBroker,
    /// The brokers of the cluster file.
    listed: BTreeSet<BrokerId>,
    seen: Vec<StoredStart>,
    settings: PeerSettings,
    seed: u64,
    directory: Arc<Directory>,
    replicas: LocalReplicas,
    wal_heartbeats: WalHeartbeats,
    monitor: Option<Monitor>,
    /// The time of the pending `Timer` effect.
    timer: Instant,
}

impl Sessions {
    /// Creates the session state for the cluster file's `brokers` and the directory's contacts. `seen` holds the peers'
    /// last known process starts, read from the write-ahead log. `seed` randomizes the pauses between dials.
    #[must_use]
    pub fn new(
        local: &LocalBroker,
        brokers: impl IntoIterator<Item = BrokerId>,
        seen: &[StoredStart],
        settings: &PeerSettings,
        directory: Arc<Directory>,
        seed: u64,
    ) -> Self {
        let mut sessions = Self {
            peers: BTreeMap::new(),
            former: BTreeMap::new(),
            local: local.clone(),
            listed: brokers.into_iter().collect(),
            seen: seen.to_vec(),
            settings: settings.clone(),
            seed,
            replicas: LocalReplicas::new(Arc::clone(&directory), settings),
            wal_heartbeats: WalHeartbeats::new(settings.wal_heartbeat),
            monitor: None,
            directory,
            timer: Instant::NEVER,
        };
        sessions.add_peers(&sessions.wanted());
        let vitals = Arc::clone(sessions.directory.vitals());
        let clock = Arc::clone(sessions.directory.clock());
        sessions.monitor = settings.has_vitals.then(|| Monitor::new(local.broker, vitals, clock, sessions.is_alone()));
        sessions
    }

    /// The brokers to keep sessions with: those whose address is known, and those in the cluster file that were not
    /// removed.
    fn wanted(&self) -> BTreeSet<BrokerId> {
        let image = self.directory.image();
        let listed =
            self.listed.iter().filter(|id| image.broker(**id).is_some() || !image.membership().has_removed_id(**id));
        let mut wanted = self.directory.contacts().brokers();
        wanted.extend(listed);
        wanted.remove(&self.local.broker);
        wanted
    }

    fn add_peers(&mut self, wanted: &BTreeSet<BrokerId>) {
        for &broker in wanted {
            let seed = Random::seed(&[self.seed, u64::from(broker.0.cast_unsigned())]);
            let new = || Peer::new(self.local.clone(), broker, self.seen.iter().copied(), self.settings.clone(), seed);
            self.peers.entry(broker).or_insert_with(|| self.former.remove(&broker).unwrap_or_else(new));
        }
    }

    /// Begins to dial new brokers, and ends the sessions with removed ones.
    fn follow_brokers(&mut self, now: Instant, out: &mut Vec<SessionsEffect>) {
        let wanted = self.wanted();
        if self.peers.keys().eq(&wanted) {
            return;
        }
        for (broker, mut peer) in self.peers.extract_if(.., |broker, _| !wanted.contains(broker)) {
            peer.close(now, &mut Output::new(out, &mut self.replicas));
            self.former.insert(broker, peer);
        }
        self.add_peers(&wanted);
        self.monitor.iter_mut().for_each(|monitor| monitor.peers_changed(now));
        self.with_each_peer(now, out, |_, _| {});
    }

    /// Whether there is no other broker.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        self.peers.is_empty()
    }

    /// The metrics of each peer.
    pub fn status(&self) -> impl Iterator<Item = (BrokerId, PeerStatus)> + '_ {
        self.peers.iter().map(|(broker, peer)| (*broker, peer.status()))
    }

    /// The number of replicas that wait for their turn to campaign.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.replicas.waiting()
    }

    /// Notes the WAL heartbeat in `body`, which the process `from` has sent.
    pub fn hear_wal_heartbeat(&mut self, from: ReplicaInstance, body: Bytes) {
        match (wal_heartbeats::decode(body), self.peers.get_mut(&from.key.broker)) {
            (Ok((count, set_aside)), Some(peer)) => {
                peer.hear_wal_heartbeat(from, count);
                self.directory.observed().note_set_aside(from.key.broker, set_aside);
            }
            (Ok(_), None) => {}
            (Err(error), _) => tracing::warn!(broker = %from.key.broker, %error, "ignoring a malformed WAL heartbeat"),
        }
    }

    /// When the next WAL heartbeat is due. Nobody would hear the WAL heartbeats of a broker without a session.
    fn wal_heartbeat_deadline(&self) -> Instant {
        if self.peers.values().any(|peer| peer.session().is_some()) {
            self.wal_heartbeats.deadline()
        } else {
            Instant::NEVER
        }
    }

    fn wal_heartbeat(&mut self, now: Instant, out: &mut Vec<SessionsEffect>) {
        if now < self.wal_heartbeat_deadline() {
            return;
        }
        let Some(start) = self.local.starts.last() else { return };
        let key = ReplicaKey { broker: self.local.broker, directory: self.local.directory };
        let own = self
            .wal_heartbeats
            .take_due(now)
            .map(|count| (ReplicaInstance { key, incarnation: start.incarnation }, count));
        self.monitor.iter_mut().for_each(|monitor| monitor.flush_begins(now));
        out.push(SessionsEffect::WalHeartbeat(
            self.peers.values().filter_map(Peer::last_wal_heartbeat).chain(own).collect(),
        ));
    }

    fn wal_heartbeat_written(&mut self, now: Instant, is_durable: bool, out: &mut Vec<SessionsEffect>) {
        self.monitor.iter_mut().for_each(|monitor| monitor.flush_ended(now, is_durable));
        let message = wal_heartbeats::encode(
            self.wal_heartbeats.written(now),
            &self.directory.observed().set_aside(self.local.broker),
        );
        if is_durable {
            self.with_each_peer(now, out, |peer, out| peer.send_wal_heartbeat(now, &message, out));
        }
    }

    /// Lets the monitor take its samples if they are due, and sends its messages.
    fn measure(&mut self, now: Now, out: &mut Vec<SessionsEffect>) {
        let Some(monitor) = self.monitor.as_mut().filter(|monitor| monitor.deadline() <= now.instant) else { return };
        let image = self.directory.image();
        let session = |(&broker, peer): (&BrokerId, &Peer)| {
            let PeerStatus { session: process, sessions: count, protocol, .. } = peer.status();
            let has_vitals = protocol >= Subsystem::Vitals.first_protocol();
            PeerSession { broker, process, count, has_vitals, is_registered: image.broker(broker).is_some() }
        };
        let peers: Vec<_> = self.peers.iter().map(session).collect();
        let state = OwnState {
            can_decide: self.directory.reaches_acceptors(&image),
            may_drain: image.layers().get(BROKER_DEGRADED_DRAIN_ENABLE),
            epoch: image.epoch(),
            leads_nothing: (self.directory.vitals().is_slow(self.local.broker) || monitor.has_cut_link())
                && self.directory.partitions_where(|view| view.leader_epoch().is_some()).is_empty(),
        };
        let Outgoing { number, report, pings, is_urgent } = monitor.tick(now, &peers, state);
        for (broker, ping) in pings {
            self.with_peer(now.instant, broker, out, |peer, out| {
                peer.send_vitals(now.instant, report.clone(), None, out);
                peer.send_vitals(now.instant, ping, Some(number), out);
            });
        }
        if is_urgent {
            self.directory.vitals_changed();
            self.replicas.conditions_changed(out);
        }
    }

    /// The only peer in a test with two brokers.
    #[cfg(test)]
    pub(super) fn peer(&self) -> &Peer {
        self.peers.values().next().expect("there is a peer")
    }

    fn with_peer(
        &mut self,
        now: Instant,
        broker: BrokerId,
        out: &mut Vec<SessionsEffect>,
        change: impl FnOnce(&mut Peer, &mut Output<'_>),
    ) {
        match self.peers.get_mut(&broker) {
            Some(peer) => peer.update(now, &mut Output::new(out, &mut self.replicas), change),
            None => tracing::debug!(%broker, "ignored an event for an unknown broker"),
        }
    }

    fn with_each_peer(
        &mut self,
        now: Instant,
        out: &mut Vec<SessionsEffect>,
        change: impl Fn(&mut Peer, &mut Output<'_>),
    ) {
        for peer in self.peers.values_mut() {
            peer.update(now, &mut Output::new(out, &mut self.replicas), &change);
        }
    }

    /// Handles an I/O result for one peer, and rejects any received fetches for replicas that this broker does not
    /// host.
    fn peer_event(&mut self, now: Instant, broker: BrokerId, event: PeerEvent, out: &mut Vec<SessionsEffect>) {
        if let (PeerEvent::Frame { frame, .. }, Some(monitor)) = (&event, &mut self.monitor) {
            monitor.carried(now, frame.size());
        }
        let has_session = |this: &Self| this.peers.get(&broker).is_some_and(|peer| peer.session().is_some());
        let first = out.len();
        let had_session = has_session(self);
        self.with_peer(now, broker, out, |peer, out| peer.handle(now, event, out));
        if had_session && !has_session(self) {
            self.monitor.iter_mut().for_each(|monitor| monitor.session_closed(now, broker));
        }
        // An event has at most one frame, and so causes at most one `Deliver`.
        let delivery = out.iter().enumerate().skip(first).find_map(|(at, effect)| match effect {
            SessionsEffect::Deliver { from, messages } => Some((at, *from, messages)),
            _ => None,
        });
        let Some((at, from, messages)) = delivery else { return };
        let refusals = self.refuse_fetches(from, messages);
        let mut notices = Vec::new();
        self.replicas.addressed(messages.iter().map(|message| message.partition), &mut notices);
        let after = at + notices.len() + 1;
        out.splice(at..at, notices);
        if refusals.is_empty() {
            return;
        }
        // Send the "not leader" responses. Their effects go directly after the `Deliver` effect, so the later effects
        // are set aside and appended again below.
        let later = out.split_off(after);
        self.with_peer(now, broker, out, |peer, out| {
            refusals.into_iter().for_each(|refusal| peer.send(now, refusal, false, out));
        });
        self.with_peer(now, broker, out, |peer, out| peer.end_turn(now, out));
        out.extend(later);
    }

    /// Builds "not leader" responses to fetches for replicas that this broker does not host. Removing a replica does
    /// not end the session, so without a response the follower would never learn that its leader is gone.
    fn refuse_fetches(&self, from: ReplicaInstance, messages: &[PeerMessage]) -> Vec<PeerMessage> {
        let unhosted = messages
            .iter()
            .filter(|message| message.to == self.local.directory && !self.replicas.contains(message.partition));
        let refusal = |received: &PeerMessage| {
            let Message::Fetch(request) = &received.message else { return None };
            let message = Message::FetchResponse(FetchResponse::refusing(request, from));
            Some(PeerMessage { partition: received.partition, to: from.key.directory, message, records: Frame::new() })
        };
        unhosted.filter_map(refusal).collect()
    }

    fn accepted(&mut self, now: Instant, connection: LinkId, frame: Bytes, out: &mut Vec<SessionsEffect>) {
        match decode(frame) {
            Ok(PeerFrame::Hello(hello)) if self.directory.image().membership().has_removed(hello.directory) => {
                out.push(SessionsEffect::Refused { broker: hello.broker, by_remote: false, reason: Refusal::Removed });
                out.push(SocketEffect::Write { connection, frame: refused_frame(Refusal::Removed).into() }.into());
                out.push(SocketEffect::Close { connection, why: "the broker was removed" }.into());
            }
            Ok(PeerFrame::Hello(hello)) if self.peers.contains_key(&hello.broker) => {
                self.with_peer(now, hello.broker, out, |peer, out| peer.accepted(now, connection, &hello, out));
            }
            Ok(PeerFrame::Hello(hello)) if self.is_joining() && hello.cluster_id == self.local.cluster_id => {
                out.push(SocketEffect::Close { connection, why: "this broker does not know all members yet" }.into());
            }
            Ok(PeerFrame::Hello(hello)) => {
                tracing::warn!(broker = %hello.broker, cluster = hello.cluster_id, "refused an unknown broker");
                out.push(SocketEffect::Write { connection, frame: refused_frame(Refusal::Broker).into() }.into());
                out.push(SocketEffect::Close { connection, why: "not a broker of the cluster" }.into());
            }
            Ok(_) => out.push(SocketEffect::Close { connection, why: "the first frame is not a hello" }.into()),
            Err(error) => {
                tracing::warn!(%error, "closing a peer connection: malformed first frame");
                out.push(SocketEffect::Close { connection, why: "a malformed frame" }.into());
            }
        }
    }

    /// Whether this broker has neither a cluster file nor any metadata yet. It then cannot tell a member from an
    /// unauthenticated client.
    ///
    /// Such a broker closes connections without sending a refusal. A refusal would raise a false alert if the other
    /// broker is a real member.
    fn is_joining(&self) -> bool {
        self.listed.is_empty() && self.directory.image().cluster_id().is_empty()
    }

    fn limit_catch_up(&mut self, now: Instant, limits: &BTreeMap<BrokerId, u64>, out: &mut Vec<SessionsEffect>) {
        let most = self.settings.catch_up_rate;
        for (broker, peer) in self.peers.iter_mut().chain(&mut self.former) {
            peer.limit_catch_up(now, limits.get(broker).map_or(most, |limit| most.min(*limit)));
        }
        // The closure has nothing to do: `with_each_peer` itself adjusts each peer's timer to its new rate.
        self.with_each_peer(now, out, |_, _| {});
    }

    fn timer_fired(&mut self, now: Instant, delivered_until: Instant, out: &mut Vec<SessionsEffect>) {
        self.timer = Instant::NEVER;
        for peer in self.peers.values_mut().filter(|peer| peer.timer() <= now) {
            let out = &mut Output::new(out, &mut self.replicas);
            peer.update(now, out, |peer, out| peer.timer_fired(now, delivered_until, out));
        }
        self.replicas.start_campaigns(now, out);
        self.wal_heartbeat(now, out);
    }

    /// Whether a partition may be about to lose its majority: a peer is silent, and a second one is not heard either.
    /// Peers without a session are not enough, since they may be down for days.
    #[mutation(IgnoreIsolation => false)]
    fn is_isolated(&self, now: Instant) -> bool {
        let unheard = || self.peers.values().filter(|peer| peer.session().is_none() || peer.is_silent(now));
        self.peers.values().any(|peer| peer.is_silent(now)) && unheard().count() >= 2
    }

    fn schedule(&mut self, out: &mut Vec<SessionsEffect>) {
        let deadline = self.peers.values().map(Peer::timer).fold(self.replicas.deadline(), Instant::min);
        let deadline = deadline.min(self.wal_heartbeat_deadline());
        let deadline = deadline.min(self.monitor.as_ref().map_or(Instant::NEVER, Monitor::deadline));
        if deadline < self.timer {
            self.timer = deadline;
            out.push(SessionsEffect::Timer(deadline));
        }
    }
}

impl Core for Sessions {
    type Event = SessionsEvent;
    type Effect = SessionsEffect;

    fn step(&mut self, now: Now, event: SessionsEvent, out: &mut Vec<SessionsEffect>) {
        let raw = now;
        let now = now.instant;
        self.directory.presence().note(raw, self.settings.gaps());
        match event {
            // The closure has nothing to do: `with_each_peer` itself starts the dials that are due for each peer.
            SessionsEvent::Start => self.with_each_peer(now, out, |_, _| {}),
            SessionsEvent::BrokersChanged => self.follow_brokers(now, out),
            SessionsEvent::Peer { broker, event: PeerEvent::Connected { connection, .. } }
                if !self.peers.contains_key(&broker) =>
            {
                out.push(SocketEffect::Close { connection, why: "the broker was removed" }.into());
            }
            // The peer left the cluster while this broker was writing the peer's incarnation to the write-ahead log.
            // Still record that the write is durable. This event comes only once, and a new session with that peer
            // would otherwise wait for it forever.
            SessionsEvent::Peer { broker, event: event @ PeerEvent::Remembered { .. } }
                if !self.peers.contains_key(&broker) =>
            {
                if let Some(peer) = self.former.get_mut(&broker) {
                    peer.handle(now, event, &mut Output::new(out, &mut self.replicas));
                }
            }
            SessionsEvent::Peer { broker, event } => self.peer_event(now, broker, event, out),
            SessionsEvent::Accepted { connection, frame } => self.accepted(now, connection, frame, out),
            SessionsEvent::Send { partition, to, message, records, catch_up } => {
                self.monitor.iter_mut().for_each(|monitor| monitor.carried(now, records.len()));
                let message = PeerMessage { partition, to: to.directory, message, records: records.into() };
                if let Some(peer) = self.peers.get_mut(&to.broker) {
                    peer.send(now, message, catch_up, &mut Output::new(out, &mut self.replicas));
                }
                // A queued message changes no deadline before the end of the turn.
                return;
            }
            SessionsEvent::Dropped(broker) => return self.peers.get_mut(&broker).map_or((), Peer::count_dropped),
            SessionsEvent::Carried(bytes) => self.monitor.iter_mut().for_each(|monitor| monitor.carried(now, bytes)),
            SessionsEvent::SendToSubsystem { to, message } => {
                self.with_peer(now, to, out, |peer, out| peer.send_to_subsystem(now, &message, out));
            }
            SessionsEvent::TurnEnded => self.with_each_peer(now, out, |peer, out| peer.end_turn(now, out)),
            SessionsEvent::LimitCatchUp(limits) => self.limit_catch_up(now, &limits, out),
            SessionsEvent::WalHeartbeatWritten { is_durable } => self.wal_heartbeat_written(now, is_durable, out),
            SessionsEvent::Hosted(partition) => self.replicas.add(now, partition, out),
            SessionsEvent::Unhosted(partition) => self.replicas.remove(now, partition, out),
            SessionsEvent::Leader(partition) => self.replicas.leader_changed(now, partition, out),
            SessionsEvent::PermitsChanged => self.replicas.start_campaigns(now, out),
            SessionsEvent::Lag(lag) => self.with_each_peer(now, out, |peer, _| peer.observe_lag(now, lag)),
            SessionsEvent::Timer(delivered_until) => {
                self.timer_fired(now, delivered_until, out);
                self.measure(raw, out);
            }
            SessionsEvent::Vitals(from, body) => {
                if let Some(answer) = self.monitor.as_mut().and_then(|monitor| monitor.receive(raw, from, &body)) {
                    self.with_peer(now, from.key.broker, out, |peer, out| peer.send_vitals(now, answer, None, out));
                }
            }
        }
        if self.is_isolated(now) {
            self.directory.presence().note_isolation(now);
        }
        self.schedule(out);
    }
}
