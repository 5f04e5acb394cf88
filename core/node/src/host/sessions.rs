//! Carries out the effects of the sessions with other brokers, and of the table of leaders.
//!
//! Both cores run on one thread, so the leader table learns of every session change immediately. Clients are thus never
//! directed to a broker that is already known to be unreachable.

use millrace_cluster::calls::CallsEvent;
use millrace_cluster::leaders::{Leaders, LeadersEffect, LeadersEvent};
use millrace_cluster::operations::OperationsEvent;
use millrace_cluster::sessions::{
    Sessions, SessionsEffect, SessionsEvent, StartId, Subsystem, SubsystemMessage, replica_event,
};
use millrace_metadata::Proposer;
use millrace_raft::ReplicaInstance;
use millrace_replica::{Core, ReplicaEvent};
use millrace_storage::wal::{ReportedStart, SeenStart};
use millrace_types::Now;

use super::calls::HostedCalls;
use super::gossip::{GossipInput, HostedGossip};
use super::message::reply;
use super::operations::HostedOperations;
use super::{Address, Host, Message, WalWrite, membership};
use crate::call::Answer;
use crate::metadata_core::MetadataEvent;

/// Runs the peer sessions and the leader table, and carries out their effects. A standalone broker has neither.
#[derive(Debug)]
pub struct HostedSessions {
    sessions: Sessions,
    leaders: Leaders,
    gossip: HostedGossip,
    operations: HostedOperations,
    calls: HostedCalls,
    effects: Vec<SessionsEffect>,
    /// Whether messages for other brokers were queued since the last `end_turn`.
    has_queued: bool,
}

impl HostedSessions {
    /// Wraps the two cores. The first event that the host delivers must be [`SessionsEvent::Start`].
    #[must_use]
    pub const fn new(sessions: Sessions, leaders: Leaders) -> Self {
        Self {
            sessions,
            leaders,
            gossip: HostedGossip::new(),
            operations: HostedOperations::new(),
            calls: HostedCalls::new(),
            effects: Vec::new(),
            has_queued: false,
        }
    }

    /// Returns the state machine of the peer sessions.
    #[must_use]
    pub const fn core(&self) -> &Sessions {
        &self.sessions
    }

    /// Passes an event to the sessions and carries out their effects.
    pub fn step(&mut self, now: Now, event: SessionsEvent, host: &mut impl Host) {
        match &event {
            SessionsEvent::Send { to, records, .. } => {
                host.context().send_budget.arrive(to.broker, records.len());
                self.has_queued = true;
            }
            SessionsEvent::SendToSubsystem { .. } => self.has_queued = true,
            SessionsEvent::BrokersChanged => self.gossip.follow(now.instant, host),
            SessionsEvent::Leader(partition) => self.step_leaders(now, LeadersEvent::View(*partition), host),
            SessionsEvent::Unhosted(partition) => self.step_leaders(now, LeadersEvent::Unhosted(*partition), host),
            _ => {}
        }
        match &event {
            SessionsEvent::BrokersChanged => self.operations.step(now, OperationsEvent::Changed, host),
            SessionsEvent::Leader(partition) | SessionsEvent::Unhosted(partition) => {
                self.operations.step(now, OperationsEvent::Leader(*partition), host);
            }
            _ => {}
        }
        let hosted = if let SessionsEvent::Hosted(partition) = event { Some(partition) } else { None };
        let mut effects = std::mem::take(&mut self.effects);
        self.sessions.step(now, event, &mut effects);
        for effect in effects.drain(..) {
            self.carry_out(now, effect, host);
        }
        self.effects = effects;
        // A partition has just started on this broker. Its replica can follow a leader only once it knows which brokers
        // are reachable, and the effects above have just sent it that information. So this is the earliest moment to
        // tell the replica who the leader is.
        if let Some(partition) = hosted
            && let Some(hint) = membership::introduce(&host.context().front, partition)
        {
            host.send(Message::Replica(partition, hint));
        }
    }

    /// Passes an event to the table of leaders and carries out its effects.
    pub fn step_leaders(&mut self, now: Now, event: LeadersEvent, host: &mut impl Host) {
        if matches!(event, LeadersEvent::Timer) {
            self.operations.timer_fired(now, host);
        }
        let mut effects = Vec::new();
        self.leaders.step(now, event, &mut effects);
        for effect in effects {
            match effect {
                LeadersEffect::Send { to, message } => {
                    host.send(Message::Sessions(SessionsEvent::SendToSubsystem { to, message }))
                }
                LeadersEffect::Hint { partition, leader, epoch } => {
                    host.send(Message::Replica(partition, ReplicaEvent::Hint { leader, epoch }));
                }
                LeadersEffect::Transfer { partition, to } => {
                    host.send(Message::Replica(partition, ReplicaEvent::Transfer { to }));
                }
                LeadersEffect::Elected { to, error } => reply(to, Answer::Elected(error), host),
                LeadersEffect::Timer(at) => self.operations.wake_leaders_at(at, host),
            }
        }
    }

    /// Passes an event to gossip and carries out its effects.
    pub fn step_gossip(&mut self, now: Now, input: GossipInput, host: &mut impl Host) {
        self.gossip.step(now.instant, input, host);
    }

    /// Passes an event to the calls between brokers and carries out their effects.
    pub fn step_calls(&mut self, now: Now, event: CallsEvent, host: &mut impl Host) {
        self.calls.step(host.context().front.directory.clock().correct(now), event, host);
    }

    /// The number of calls to and from other brokers that wait for an answer.
    #[must_use]
    pub fn pending_calls(&self) -> usize {
        self.calls.pending()
    }

    /// Sends the peer messages queued since the last call, in as few frames as possible. Then publishes how many bytes
    /// are still queued for each broker.
    pub fn end_turn(&mut self, now: Now, host: &mut impl Host) {
        if std::mem::take(&mut self.has_queued) {
            self.step(now, SessionsEvent::TurnEnded, host);
        }
        for (broker, status) in self.sessions.status() {
            host.context().send_budget.set_queued(broker, status.queued_bytes);
        }
    }

    fn receive(&mut self, now: Now, from: ReplicaInstance, message: SubsystemMessage, host: &mut impl Host) {
        let broker = from.key.broker;
        let body = message.body;
        match message.subsystem {
            Subsystem::Metadata => host.send(MetadataEvent::PeerMessage { from: proposer(from), bytes: body }.into()),
            Subsystem::Leaders => self.step_leaders(now, LeadersEvent::Subsystem { from, body }, host),
            Subsystem::Operations => self.operations.step(now, OperationsEvent::Subsystem { from: broker, body }, host),
            Subsystem::Calls => self.step_calls(now, CallsEvent::Subsystem { from: broker, body }, host),
            Subsystem::WalHeartbeats => self.sessions.hear_wal_heartbeat(from, body),
            Subsystem::BrokerCalls => host.broker_call_arrived(broker, body),
            Subsystem::Vitals => host.send(Message::Sessions(SessionsEvent::Vitals(from, body))),
        }
    }

    fn carry_out(&mut self, now: Now, effect: SessionsEffect, host: &mut impl Host) {
        match effect {
            SessionsEffect::Socket(effect) => host.peer_socket(effect),
            SessionsEffect::Remember { token, seen } => {
                let StartId { incarnation, nonce } = seen.start;
                let seen = SeenStart { broker: seen.broker, directory: seen.directory, incarnation, nonce };
                host.write_wal(WalWrite::seen_start(token, seen));
            }
            SessionsEffect::Reported { broker, start: StartId { incarnation, nonce } } => {
                host.write_wal(WalWrite::reported_start(ReportedStart { broker, incarnation, nonce }));
            }
            SessionsEffect::WalHeartbeat(wal_heartbeats) => host.write_wal(WalWrite::wal_heartbeats(&wal_heartbeats)),
            SessionsEffect::Notify { partitions, notice } => {
                for partition in partitions {
                    host.send(Message::Replica(partition, notice.into()));
                }
            }
            SessionsEffect::Deliver { from, messages } => {
                for message in messages {
                    let (partition, event) = replica_event(from, host.context().me.key.broker, message);
                    host.send(Message::Replica(partition, event));
                }
            }
            SessionsEffect::Shortcut(change) => host.change_shortcuts(change),
            SessionsEffect::Subsystem { from, message } => self.receive(now, from, message, host),
            SessionsEffect::CallsLost(broker) => host.broker_calls_lost(broker),
            SessionsEffect::Reachable(process) => {
                let directory = &host.context().front.directory;
                directory.contacts().confirm(&directory.image(), process);
                host.send(MetadataEvent::BrokerUp(proposer(process)).into());
                self.step_leaders(now, LeadersEvent::Reachable(process), host);
                self.gossip.session_changed(now.instant, process.key.broker, true, host);
                self.operations.step(now, OperationsEvent::Changed, host);
                host.session_changed(process.key.broker, Some(process));
            }
            SessionsEffect::Unreachable(broker) => {
                host.send(MetadataEvent::BrokerDown(broker).into());
                self.calls.step(now, CallsEvent::SessionEnded(broker), host);
                self.step_leaders(now, LeadersEvent::Unreachable(broker), host);
                self.gossip.session_changed(now.instant, broker, false, host);
                self.operations.step(now, OperationsEvent::Changed, host);
                host.session_changed(broker, None);
            }
            SessionsEffect::Refused { broker, by_remote, reason } => host.session_refused(broker, by_remote, reason),
            SessionsEffect::Timer(at) => host.set_timer(Address::Sessions, at),
        }
    }
}

/// Converts the identity of a peer's process to its proposer id in the metadata log.
const fn proposer(peer: ReplicaInstance) -> Proposer {
    Proposer { broker: peer.key.broker, directory: peer.key.directory, incarnation: peer.incarnation }
}
