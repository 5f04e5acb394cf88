//! *Shortcuts* let the messages of replicas bypass the core of the sessions, which runs on one thread (rule N12).
//!
//! Most of the time, the core would only put a message into a frame, or pass the messages of a frame on. It publishes
//! here when that is so. Any thread may then do the same, and all other cases still go through the core.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::BytesMut;
use millrace_mutation::mutation;
use millrace_raft::ReplicaInstance;
use millrace_types::{BrokerId, TopicPartition};
use parking_lot::RwLock;

use super::codec::{Batch, IncomingFrame, OutgoingFrame, PeerFrame, PeerMessage, encode_message};
use super::event::LinkId;
use super::peer::{channel_for, is_known_message, is_repeatable};
use super::settings::{FRAME_BYTES, FRAME_MESSAGES};

/// A change of the shortcuts. The host applies it after it has passed all earlier effects on to their receivers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShortcutChange {
    /// A session begins, and replicas may send on its control connection. They learn of the session afterwards.
    SessionBegins {
        /// The peer.
        broker: BrokerId,
        /// The newest protocol version of the peer.
        protocol: u16,
        /// The number of channels that carry records.
        channels: u8,
        /// The control connection.
        connection: LinkId,
    },
    /// Replicas may send on a connection for records, since the core has no earlier message left for it.
    MaySend {
        /// The peer.
        broker: BrokerId,
        /// The channel.
        channel: u8,
        /// Its connection.
        connection: LinkId,
    },
    /// The frames of a connection may go to the replicas, since these have learnt of its session.
    MayDeliver {
        /// The process at the other end.
        from: ReplicaInstance,
        /// The connection.
        connection: LinkId,
    },
    /// A connection has ended.
    Closed(LinkId),
    /// A session ends. The replicas learn of that afterwards.
    SessionEnds(BrokerId),
    /// These replicas have learnt of all sessions.
    Informed(Vec<TopicPartition>),
    /// A replica was removed, so the core must refuse the fetches for it.
    Unhosted(TopicPartition),
}

/// The shortcuts of one broker. All its threads share them.
#[derive(Debug, Default)]
pub struct Shortcuts {
    routes: ArcSwap<BTreeMap<BrokerId, Route>>,
    /// A delivery holds the lock, so that it is complete before the notice of its session's end is sent.
    deliveries: RwLock<Deliveries>,
}

/// The session with one peer, as senders see it.
#[derive(Debug, Clone)]
struct Route {
    protocol: u16,
    channels: u8,
    /// The connections that replicas may send on, by channel. The rate-limited channel is never among them.
    connections: BTreeMap<u8, LinkId>,
}

#[derive(Debug, Default)]
struct Deliveries {
    senders: BTreeMap<LinkId, ReplicaInstance>,
    informed: HashSet<TopicPartition>,
}

/// The frames that the replicas of one thread have filled, and that it has yet to pass to their connections.
#[derive(Debug, Default)]
pub struct OutgoingFrames {
    frames: Vec<(BrokerId, LinkId, Batch)>,
    scratch: BytesMut,
}

/// The result of [`Shortcuts::send`].
#[derive(Debug)]
#[must_use]
#[allow(clippy::large_enum_variant, reason = "the value is matched at once")]
pub enum Sent {
    /// The message is in a frame, or the peer would not understand it.
    Done,
    /// The message is dropped. In the core it could meet the next session, and arrive after later messages.
    NoSession,
    /// The core must send the message.
    ForCore(PeerMessage),
}

impl Shortcuts {
    /// Applies a change. Only the thread of the core may call this.
    pub fn apply(&self, change: ShortcutChange) {
        match change {
            ShortcutChange::SessionBegins { broker, protocol, channels, connection } => self.change_routes(|routes| {
                routes.insert(broker, Route { protocol, channels, connections: [(0, connection)].into() });
            }),
            ShortcutChange::MaySend { broker, channel, connection } => self.change_routes(|routes| {
                if let Some(route) = routes.get_mut(&broker) {
                    route.connections.insert(channel, connection);
                }
            }),
            ShortcutChange::MayDeliver { from, connection } => {
                self.deliveries.write().senders.insert(connection, from);
            }
            ShortcutChange::Closed(connection) => self.close(connection),
            ShortcutChange::SessionEnds(broker) => {
                self.deliveries.write().senders.retain(|_, from| from.key.broker != broker);
                self.change_routes(|routes| drop(routes.remove(&broker)));
            }
            ShortcutChange::Informed(partitions) => self.deliveries.write().informed.extend(partitions),
            ShortcutChange::Unhosted(partition) => drop(self.deliveries.write().informed.remove(&partition)),
        }
    }

    /// The route of the control connection stays until its session ends, so that no vote or fetch goes to the core.
    #[mutation(KeepClosedShortcut)]
    fn close(&self, connection: LinkId) {
        self.deliveries.write().senders.remove(&connection);
        self.change_routes(|routes| {
            for route in routes.values_mut() {
                route.connections.retain(|channel, open| *channel == 0 || *open != connection);
            }
        });
    }

    fn change_routes(&self, change: impl FnOnce(&mut BTreeMap<BrokerId, Route>)) {
        let mut routes = BTreeMap::clone(&self.routes.load());
        change(&mut routes);
        self.routes.store(Arc::new(routes));
    }

    /// Adds a message for the broker `to` to `frames`. `catch_up` marks a response to a follower that is far behind.
    pub fn send(&self, to: BrokerId, mut message: PeerMessage, catch_up: bool, frames: &mut OutgoingFrames) -> Sent {
        let routes = self.routes.load();
        let Some(route) = routes.get(&to) else { return Sent::NoSession };
        if !is_known_message(&message.message, route.protocol) {
            return Sent::Done;
        }
        match route.connections.get(&channel_for(&message, catch_up, route.channels)) {
            Some(&connection) if !is_repeatable(&message) => {
                message.limit_to(route.protocol);
                frames.push(to, connection, message);
                Sent::Done
            }
            _ => Sent::ForCore(message),
        }
    }

    /// Whether [`Shortcuts::deliver`] would take `frame` now.
    #[must_use]
    pub fn may_deliver(&self, connection: LinkId, frame: &IncomingFrame) -> bool {
        self.deliveries.read().sender(connection, frame).is_some()
    }

    /// Calls `pass_on` with the sender and the messages of `frame`, if the core would do nothing else with it.
    /// Otherwise returns the frame. The core must have handled the connection's earlier frames of messages.
    #[must_use]
    pub fn deliver(
        &self,
        connection: LinkId,
        frame: IncomingFrame,
        pass_on: impl FnOnce(ReplicaInstance, Vec<PeerMessage>),
    ) -> Option<IncomingFrame> {
        let deliveries = self.deliveries.read();
        let Some(from) = deliveries.sender(connection, &frame) else { return Some(frame) };
        if let Ok(PeerFrame::Messages(messages)) = frame.decoded {
            pass_on(from, messages);
        }
        None
    }
}

impl Deliveries {
    fn sender(&self, connection: LinkId, frame: &IncomingFrame) -> Option<ReplicaInstance> {
        let Ok(PeerFrame::Messages(messages)) = &frame.decoded else { return None };
        if !self.are_informed(messages) {
            return None;
        }
        self.senders.get(&connection).copied()
    }

    #[mutation(DeliverToUninformed => true)]
    fn are_informed(&self, messages: &[PeerMessage]) -> bool {
        messages.iter().all(|message| self.informed.contains(&message.partition))
    }
}

impl OutgoingFrames {
    fn push(&mut self, to: BrokerId, connection: LinkId, message: PeerMessage) {
        let message = encode_message(&mut self.scratch, message);
        let last = self.frames.iter_mut().rfind(|(_, own, _)| *own == connection).map(|(.., batch)| batch);
        match last.filter(|batch| batch.count() < FRAME_MESSAGES && batch.size() + message.len() <= FRAME_BYTES) {
            Some(batch) => batch.push(message),
            None => self.frames.push_mut((to, connection, Batch::new())).2.push(message),
        }
    }

    /// Whether there is no frame.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Takes the frames, in the order in which they must be written.
    pub fn take(&mut self) -> impl Iterator<Item = (BrokerId, LinkId, OutgoingFrame)> + '_ {
        self.frames.drain(..).map(|(to, connection, batch)| (to, connection, OutgoingFrame::of_batch(batch)))
    }
}
