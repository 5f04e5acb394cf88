//! Passes the frames that one connection has read to their receivers.
//!
//! The messages of replicas go straight to the arbiters of their partitions, where the
//! [shortcuts](millrace_cluster::sessions::Shortcuts) allow it. All other frames go to the sessions actor.

use std::sync::Arc;

use millrace_cluster::sessions::{IncomingFrame, LinkId, PeerEvent, PeerMessage, SessionsEvent};
use millrace_cluster::vitals::is_large_transfer;
use millrace_raft::ReplicaInstance;
use millrace_types::BrokerId;

use super::common::PeerContext;
use super::handoff::SocketEvent;
use crate::inbox::budget::{Budget, Charge};
use crate::inbox::message::{ArbiterMessage, Delivery};

/// Reading from a connection pauses while this many of its bytes wait for the sessions actor.
const SESSIONS_BOUND: usize = 4 << 20;

/// The same for the bytes that wait for arbiters. With a low bound, a short stall of one arbiter would delay the
/// partitions of all others.
const ARBITERS_BOUND: usize = 32 << 20;

/// The frames of one connection that are on their way to their receivers.
pub(super) struct Deliveries<'a> {
    common: &'a PeerContext,
    connection: LinkId,
    broker: BrokerId,
    for_sessions: Arc<Budget>,
    for_arbiters: Arc<Budget>,
    /// Whether the sessions actor may still have messages, which a shortcut would overtake.
    has_detoured: bool,
}

impl<'a> Deliveries<'a> {
    pub(super) fn new(common: &'a PeerContext, connection: LinkId, broker: BrokerId) -> Self {
        Self {
            common,
            connection,
            broker,
            for_sessions: Budget::new(SESSIONS_BOUND),
            for_arbiters: Budget::new(ARBITERS_BOUND),
            has_detoured: false,
        }
    }

    /// Waits until the receivers have room for another frame.
    pub(super) async fn room(&self) {
        self.for_sessions.room().await;
        self.for_arbiters.room().await;
    }

    /// Passes `frame` on, after the earlier ones.
    pub(super) async fn pass_on(&mut self, frame: IncomingFrame) {
        if self.has_detoured && self.common.shortcuts.may_deliver(self.connection, &frame) {
            self.for_sessions.emptied().await;
            self.has_detoured = false;
        }
        let left = if self.has_detoured { Some(frame) } else { self.take_shortcut(frame) };
        let Some(frame) = left else { return };
        self.has_detoured |= frame.has_messages();
        let charge = Some(self.for_sessions.charge(frame.memory()));
        let event = PeerEvent::Frame { connection: self.connection, frame };
        self.common.arrivals.push(SocketEvent { event: SessionsEvent::Peer { broker: self.broker, event }, charge });
    }

    /// Returns `frame` if it has no shortcut.
    fn take_shortcut(&self, frame: IncomingFrame) -> Option<IncomingFrame> {
        let size = frame.size();
        let memory = frame.memory();
        self.common.shortcuts.deliver(self.connection, frame, |from, messages| {
            self.distribute(from, messages, &Arc::new(self.for_arbiters.charge(memory)));
            if is_large_transfer(size) {
                self.common.arrivals.push(SessionsEvent::Carried(size));
            }
        })
    }

    /// Brokers with equal numbers of arbiters place their partitions alike, so a frame is usually for one arbiter.
    fn distribute(&self, from: ReplicaInstance, messages: Vec<PeerMessage>, charge: &Arc<Charge>) {
        let PeerContext { placement, inboxes, .. } = self.common;
        let send = |arbiter: usize, messages| {
            inboxes[arbiter].send(ArbiterMessage::Delivery(Delivery { from, messages, _charge: Arc::clone(charge) }));
        };
        let arbiter_of = |message: &PeerMessage| placement.partition(&message.partition);
        let Some(first) = messages.first().map(arbiter_of) else { return };
        if messages.iter().all(|message| arbiter_of(message) == first) {
            return send(first, messages);
        }
        let mut shares = vec![Vec::new(); placement.arbiters()];
        for message in messages {
            shares[arbiter_of(&message)].push(message);
        }
        for (arbiter, share) in shares.into_iter().enumerate().filter(|(_, share)| !share.is_empty()) {
            send(arbiter, share);
        }
    }
}
