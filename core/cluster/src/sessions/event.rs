//! The events and effects of the sessions.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use millrace_raft::{Envelope, Message, ReplicaInstance, ReplicaKey};
use millrace_replica::ReplicaEvent;
use millrace_types::{BrokerId, DirectoryId, Instant, TopicPartition};

use crate::sessions::codec::{IncomingFrame, OutgoingFrame, PeerMessage, Refusal, StartId, SubsystemMessage};
use crate::sessions::shortcuts::ShortcutChange;

/// The id of a connection. The host assigns it, and never reuses it while the process runs.
pub type LinkId = u64;

/// An input of the sessions.
#[derive(Debug, Clone)]
#[allow(clippy::large_enum_variant, reason = "a box in `Send` would cost an allocation for each message")]
pub enum SessionsEvent {
    /// The first event: the core begins to dial.
    Start,
    /// The directory has newer metadata or a new peer address, so brokers may have joined or left.
    BrokersChanged,
    /// The host reports the result of I/O for one peer.
    Peer {
        /// The peer.
        broker: BrokerId,
        /// The result.
        event: PeerEvent,
    },
    /// The host has accepted a connection and read its first frame.
    Accepted {
        /// The connection.
        connection: LinkId,
        /// The frame, without its length prefix.
        frame: Bytes,
    },
    /// A local replica sends a message to another replica of its partition.
    Send {
        /// The partition.
        partition: TopicPartition,
        /// The receiving replica.
        to: ReplicaKey,
        /// The message.
        message: Message,
        /// The record batches of a fetch or repair response; otherwise empty.
        records: Bytes,
        /// Whether the response is for a follower that is far behind.
        catch_up: bool,
    },
    /// A message of a local replica was dropped, since [`Shortcuts`](super::Shortcuts) knew no session with this peer.
    Dropped(BrokerId),
    /// A message or frame of this many bytes has taken a shortcut, and is [large](crate::vitals::is_large_transfer).
    Carried(usize),
    /// The metadata core or the leader table sends a message to a peer.
    SendToSubsystem {
        /// The receiver.
        to: BrokerId,
        /// The message.
        message: SubsystemMessage,
    },
    /// The host has delivered all `Send` events of this event loop turn, so the core can batch the queued messages into
    /// frames.
    TurnEnded,
    /// Sets the catch-up rate to each listed broker, in bytes per second, while operations move replicas. Brokers that
    /// are not listed get the configured rate again.
    ///
    /// A limit above the configured rate has no effect.
    LimitCatchUp(BTreeMap<BrokerId, u64>),
    /// The write of a [`SessionsEffect::WalHeartbeat`] has ended.
    WalHeartbeatWritten {
        /// Whether it has succeeded.
        is_durable: bool,
    },
    /// The host passes a message of [`Subsystem::Vitals`](super::Subsystem::Vitals) back, with its sender.
    Vitals(ReplicaInstance, Bytes),
    /// A replica of this partition was created on this broker.
    Hosted(TopicPartition),
    /// The local replica was removed.
    Unhosted(TopicPartition),
    /// The leader has changed in the view of the local replica.
    Leader(TopicPartition),
    /// A replica has begun to wait for a permit to campaign, or has freed one that another waits for.
    PermitsChanged,
    /// How far the host's event loop is running behind. The host reports this about once per keepalive interval, and
    /// before it delivers an overdue `Timer` event.
    Lag(Duration),
    /// The timer of the latest `Timer` effect has fired. The value is the time up to which the host has delivered all
    /// received input. Timeouts are checked against this value, not against the current time.
    Timer(Instant),
}

/// The result of the host's I/O for one peer: on a connection, or in the write-ahead log.
#[derive(Debug, Clone)]
pub enum PeerEvent {
    /// A dial has succeeded.
    Connected {
        /// The `channel` (connection number within the session) from the `Dial` effect.
        channel: u8,
        /// The attempt number of the `Dial` effect.
        attempt: u64,
        /// The connection.
        connection: LinkId,
    },
    /// A dial has failed.
    DialFailed {
        /// The `channel` (connection number within the session) from the `Dial` effect.
        channel: u8,
        /// The attempt number of the `Dial` effect.
        attempt: u64,
        /// Whether the peer's machine refused the connection, which means that the process is gone.
        refused: bool,
    },
    /// A complete frame has arrived.
    Frame {
        /// The connection.
        connection: LinkId,
        /// The frame.
        frame: IncomingFrame,
    },
    /// Part of a frame, or a keepalive, has arrived, which shows that the peer is alive.
    ///
    /// The host may delay this report until just before the next event. A connection's first keepalive must be
    /// delivered as a `Frame` instead.
    Progress {
        /// The connection.
        connection: LinkId,
        /// The time at which the last byte arrived.
        at: Instant,
    },
    /// Bytes of `Write` effects were written to the socket.
    Written {
        /// The connection.
        connection: LinkId,
        /// The number of bytes since the previous report.
        bytes: usize,
    },
    /// A connection was reset or closed, other than by a `Close` effect.
    Closed {
        /// The connection.
        connection: LinkId,
    },
    /// The write of a `Remember` effect is durable.
    Remembered {
        /// The token of the `Remember` effect.
        token: u64,
    },
}

/// A process start of a peer, as stored in the write-ahead log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredStart {
    /// The broker.
    pub broker: BrokerId,
    /// Its data directory.
    pub directory: DirectoryId,
    /// The newest process start seen on this data directory.
    pub start: StartId,
    /// The last WAL heartbeat heard of that process; 0 for none.
    pub wal_heartbeats: u32,
}

/// A notification from the sessions to local replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionNotice {
    /// A session with this peer has begun.
    Up(ReplicaInstance),
    /// The session with a peer has ended.
    Down {
        /// The broker.
        broker: BrokerId,
        /// The time at which the last bytes from the peer arrived.
        last_received: Instant,
    },
    /// Messages from or to the leader were lost, so the replica must fetch again.
    Refetch,
    /// The replica has got a permit for the election that it holds back.
    Permit,
    /// The conditions have changed so that even an idle replica has to act. Any event brings them to it.
    Conditions,
}

impl From<SessionNotice> for ReplicaEvent {
    fn from(notice: SessionNotice) -> Self {
        match notice {
            SessionNotice::Up(peer) => Self::SessionUp(peer),
            SessionNotice::Down { broker, last_received } => Self::SessionDown { broker, last_frame: last_received },
            SessionNotice::Refetch => Self::Refetch,
            SessionNotice::Conditions => Self::Timer,
            SessionNotice::Permit => Self::HoldCampaign(false),
        }
    }
}

/// A request of the sessions to their host. The host carries effects out in order.
#[derive(Debug, Clone)]
pub enum SessionsEffect {
    /// Open, write to or close a connection.
    Socket(SocketEffect),
    /// Store a peer's process start durably, then report [`PeerEvent::Remembered`].
    Remember {
        /// Identifies this write in the `StoredStart` event. Tokens are unique per peer.
        token: u64,
        /// The process start to store. It replaces the one stored for the same data directory.
        seen: StoredStart,
    },
    /// Record in the write-ahead log that a peer has stored this broker's current process start (incarnation and
    /// nonce).
    ///
    /// After a restart, this broker must still list that start in its hellos, or the peer refuses it. The record is
    /// written after all earlier writes; the core does not wait for it.
    Reported {
        /// The peer.
        broker: BrokerId,
        /// The start of this process.
        start: StartId,
    },
    /// Store this process's next WAL heartbeat durably, together with the last WAL heartbeats of the reachable peers.
    WalHeartbeat(Vec<(ReplicaInstance, u32)>),
    /// Notify local replicas of a change in a session.
    Notify {
        /// The partitions of the replicas.
        partitions: Vec<TopicPartition>,
        /// The change.
        notice: SessionNotice,
    },
    /// Deliver messages to local replicas, in this order; see [`replica_event`].
    Deliver {
        /// The sender.
        from: ReplicaInstance,
        /// The messages.
        messages: Vec<PeerMessage>,
    },
    /// Change the [`Shortcuts`](super::Shortcuts), if the host uses them.
    Shortcut(ShortcutChange),
    /// Deliver a message to the metadata core or the leader table.
    Subsystem {
        /// The sender.
        from: ReplicaInstance,
        /// The message.
        message: SubsystemMessage,
    },
    /// Fail the calls to and from a peer, since their messages may be lost.
    CallsLost(BrokerId),
    /// Notify the metadata core and the leader table that a peer has become reachable.
    Reachable(ReplicaInstance),
    /// Notify the metadata core and the leader table that a peer has become unreachable.
    Unreachable(BrokerId),
    /// Report a refused hello. [`Refusal::needs_operator`] tells whether an operator must act.
    Refused {
        /// The peer.
        broker: BrokerId,
        /// `true` if the peer refused this broker, `false` if this broker refused the peer.
        by_remote: bool,
        /// The reason for the refusal.
        reason: Refusal,
    },
    /// Send a `Timer` event at this time. Replaces any previously requested timer.
    Timer(Instant),
}

/// An operation on the sockets to other brokers.
#[derive(Debug, Clone)]
pub enum SocketEffect {
    /// Open a connection. The host reports `Connected` or `DialFailed`; without a report the attempt times out.
    Dial {
        /// The peer.
        broker: BrokerId,
        /// The number of the connection within the session with this peer.
        channel: u8,
        /// The number of the connection attempt.
        attempt: u64,
    },
    /// Write the frame after all earlier frames, and report progress as `Written`. The bytes that wait to be written
    /// never exceed `PeerSettings::window` plus one frame.
    Write {
        /// The connection.
        connection: LinkId,
        /// The frame.
        frame: OutgoingFrame,
    },
    /// Send a keepalive at once and then at this interval, until the connection ends.
    Keepalives {
        /// The connection.
        connection: LinkId,
        /// The interval.
        every: Duration,
    },
    /// Close the connection. Earlier frames may still be sent, and the host need not report `Closed`.
    Close {
        /// The connection.
        connection: LinkId,
        /// The reason, for the log.
        why: &'static str,
    },
}

impl From<SocketEffect> for SessionsEffect {
    fn from(effect: SocketEffect) -> Self {
        Self::Socket(effect)
    }
}

impl From<ShortcutChange> for SessionsEffect {
    fn from(change: ShortcutChange) -> Self {
        Self::Shortcut(change)
    }
}

/// Converts a received message into the event for its replica on the local `broker`.
#[must_use]
pub fn replica_event(from: ReplicaInstance, broker: BrokerId, message: PeerMessage) -> (TopicPartition, ReplicaEvent) {
    let PeerMessage { partition, to, message, records } = message;
    let envelope = Envelope { from, to: ReplicaKey { broker, directory: to }, message };
    (partition, ReplicaEvent::Peer { envelope: Box::new(envelope), records: records.to_bytes() })
}
