//! The state kept for one peer, the queueing of messages to it, and its deadlines.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use millrace_mutation::mutation;
use millrace_raft::{Message, ReplicaInstance, ReplicaKey};
use millrace_types::{BrokerId, DirectoryId, Instant};

use super::channel::{CONTROL, MAX_CHANNELS, channel_for};
use super::known_starts::KnownStarts;
use super::link::{Link, LinkState};
use super::output::Output;
use super::pace::{Health, Jitter, Quota};
use super::pieces::Fragments;
use super::responses::fetch_key;
use crate::sessions::codec::{MAX_MESSAGES, PeerMessage, StartId, Subsystem, SubsystemMessage};
use crate::sessions::event::{PeerEvent, SessionsEffect, StoredStart};
use crate::sessions::settings::{LocalBroker, PeerSettings};

/// The identity of the peer's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Remote {
    pub(super) directory: DirectoryId,
    pub(super) start: StartId,
}

/// The metrics of one peer. Counters count from the start of this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PeerStatus {
    /// The peer's directory and incarnation, while a session is up.
    pub session: Option<ReplicaInstance>,
    /// The newest protocol version of the peer; 0 before its first hello.
    pub protocol: u16,
    /// The number of connections that have completed their handshake and are open.
    pub open: usize,
    /// The number of connections that are not open.
    pub missing: usize,
    /// The number of messages in the send queues.
    pub queued_messages: usize,
    /// The bytes of the queued messages, including records.
    pub queued_bytes: usize,
    /// The number of sessions established with the peer.
    pub sessions: u64,
    /// Open connections that were lost or closed.
    pub resets: u64,
    /// Messages dropped because their connection was lost or no session was up.
    pub dropped: u64,
    /// Responses suppressed because a response to the same fetch was in flight.
    pub repeated: u64,
    /// Hellos that were not accepted, by either broker.
    pub refused: u64,
    /// The number of times that a send queue has overflowed.
    pub overflows: u64,
}

/// The state kept for one peer. It outlives sessions, because the numbers of connection attempts must keep growing
/// while this process runs.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(super) local: LocalBroker,
    pub(super) broker: BrokerId,
    pub(super) settings: PeerSettings,
    pub(super) known_starts: KnownStarts,
    /// The control channel, the channels that carry partitions, and the catch-up channel.
    pub(super) links: Vec<Link>,
    /// The sender of the last accepted hello.
    pub(super) remote: Option<Remote>,
    /// The newest protocol version that the peer supports, according to its last accepted hello.
    pub(super) protocol: u16,
    /// Whether a session is up.
    pub(super) up: bool,
    /// The time at which the last bytes arrived, on any connection of the session.
    pub(super) last_received: Instant,
    pub(super) jitter: Jitter,
    pub(super) health: Health,
    pub(super) quota: Quota,
    pub(super) pieces: Fragments,
    /// Whether replicas have sent the last frame on the channel that they share with `pieces`.
    pub(super) is_turn_of_calls: bool,
    pub(super) counters: PeerStatus,
    pub(super) scratch: BytesMut,
    /// The time at which this peer needs its next timer call.
    timer: Instant,
}

impl Peer {
    /// Creates the state for one peer. `seen` holds the process starts stored in the write-ahead log. `seed` randomizes
    /// the pauses between dials.
    pub(crate) fn new(
        mut local: LocalBroker,
        broker: BrokerId,
        seen: impl IntoIterator<Item = StoredStart>,
        mut settings: PeerSettings,
        seed: u64,
    ) -> Self {
        settings.channels = settings.channels.clamp(1, MAX_CHANNELS);
        settings.frame_messages = settings.frame_messages.min(MAX_MESSAGES);
        prepend_reported_start(&mut local, broker);
        let mut peer = Self {
            known_starts: KnownStarts::new(broker, seen),
            local,
            broker,
            links: Vec::new(),
            remote: None,
            protocol: 0,
            up: false,
            last_received: Instant::ZERO,
            jitter: Jitter::new(seed),
            health: Health::default(),
            quota: Quota::default(),
            pieces: Fragments::default(),
            is_turn_of_calls: false,
            counters: PeerStatus::default(),
            scratch: BytesMut::new(),
            timer: Instant::NEVER,
            settings,
        };
        peer.resize(peer.settings.channels);
        peer
    }

    /// Applies `change`, then starts the dials and handshake steps that are due, and adjusts the timer. All input to a
    /// peer must go through this method.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        out: &mut Output<'_>,
        change: impl FnOnce(&mut Self, &mut Output<'_>),
    ) {
        change(self, out);
        self.proceed(now, out);
        self.timer = self.timer.min(self.deadline(now));
        self.check();
    }

    pub(crate) fn handle(&mut self, now: Instant, event: PeerEvent, out: &mut Output<'_>) {
        match event {
            PeerEvent::Connected { channel, attempt, connection } => {
                self.connected(now, channel, attempt, connection, out)
            }
            PeerEvent::DialFailed { channel, attempt, refused } => {
                self.dial_failed(now, channel, attempt, refused, out)
            }
            PeerEvent::Frame { connection, frame } => self.frame(now, connection, frame, out),
            PeerEvent::Progress { connection, at } => self.progress(connection, at),
            PeerEvent::Written { connection, bytes } => self.written(now, connection, bytes, out),
            PeerEvent::Closed { connection } => {
                if let Some(channel) = self.channel_of_connection(connection) {
                    self.lose(now, channel, "closed by the other end", false, out);
                }
            }
            PeerEvent::Remembered { token } => self.known_starts.durable_up_to(token),
        }
    }

    /// Closes all connections to a broker that has left the cluster.
    pub(crate) fn close(&mut self, now: Instant, out: &mut Output<'_>) {
        self.end_session(now, "the broker was removed", None, out);
    }

    pub(crate) fn end_turn(&mut self, now: Instant, out: &mut Output<'_>) {
        (0..=self.catch_up_channel()).for_each(|channel| self.write_queued(now, channel, out));
    }

    /// Takes the lag of the event loop. The time for which it has stood still does not count as the peer's silence.
    pub(crate) fn observe_lag(&mut self, now: Instant, lag: Duration) {
        self.health.observe(lag);
        let stall = self.health.new_stall(now, lag, &self.settings);
        if !stall.is_zero() {
            for link in &mut self.links {
                link.last_received = link.last_received.after(stall).min(now).max(link.last_received);
            }
        }
    }

    /// Whether the session is up, but the peer has missed several keepalives.
    pub(crate) fn is_silent(&self, now: Instant) -> bool {
        self.up && self.last_received.after(self.settings.silence()) <= now
    }

    /// When an open connection is closed unless bytes arrive. After a short outage, TCP resumes a busy connection
    /// later than an idle one. So bytes on another connection give it half a timeout more.
    pub(super) fn silent_until(&self, link: &Link) -> Instant {
        let timeout = self.health.timeout(&self.settings);
        let longest = link.last_received.after(timeout.max(self.settings.session_timeout * 3 / 2));
        link.last_received.max(self.last_received).after(timeout).min(longest)
    }

    pub(crate) fn timer_fired(&mut self, now: Instant, delivered_until: Instant, out: &mut Output<'_>) {
        self.timer = Instant::NEVER;
        self.expire(now, delivered_until, out);
        self.write_queued(now, self.catch_up_channel(), out);
    }

    pub(crate) const fn timer(&self) -> Instant {
        self.timer
    }

    /// The peer's directory and incarnation, while a session is up.
    pub(crate) fn session(&self) -> Option<ReplicaInstance> {
        if !self.up {
            return None;
        }
        self.remote.map(|remote| self.replica(remote))
    }

    /// Whether this broker opens the connections to the peer. Of two brokers, the one with the smaller id dials.
    pub(crate) fn dials(&self) -> bool {
        self.local.broker < self.broker
    }

    pub(crate) fn status(&self) -> PeerStatus {
        PeerStatus {
            session: self.session(),
            protocol: self.protocol,
            open: self.links.iter().filter(|link| link.open().is_some()).count(),
            missing: self.links.iter().filter(|link| link.open().is_none()).count(),
            queued_messages: self.links.iter().map(|link| link.queue.len()).sum(),
            queued_bytes: self.links.iter().map(|link| link.queue.bytes()).sum(),
            ..self.counters
        }
    }

    /// The number of partition channels, which excludes the control and catch-up channels.
    pub(super) fn channels(&self) -> u8 {
        u8::try_from(self.links.len().saturating_sub(2)).unwrap_or(MAX_CHANNELS)
    }

    pub(super) fn catch_up_channel(&self) -> u8 {
        self.channels() + 1
    }

    /// Replaces all links, creating one per channel: control (0), the partition channels (1 to `channels`), and
    /// catch-up.
    pub(super) fn resize(&mut self, channels: u8) {
        let again = if self.dials() { Instant::ZERO } else { Instant::NEVER };
        self.links = (0..=channels + 1).map(|_| Link::new(again)).collect();
    }

    pub(super) fn link(&mut self, channel: u8) -> Option<&mut Link> {
        self.links.get_mut(usize::from(channel))
    }

    /// The channel of a connection, or `None` if the connection was replaced or closed.
    pub(super) fn channel_of_connection(&self, connection: u64) -> Option<u8> {
        let at = self.links.iter().position(|link| link.connection() == Some(connection))?;
        u8::try_from(at).ok()
    }

    pub(super) fn replica(&self, remote: Remote) -> ReplicaInstance {
        let key = ReplicaKey { broker: self.broker, directory: remote.directory };
        ReplicaInstance { key, incarnation: remote.start.incarnation }
    }

    /// Queues a message on the channel for its kind and partition. `catch_up` marks a response to a follower
    /// that is far behind.
    pub(crate) fn send(&mut self, now: Instant, mut message: PeerMessage, catch_up: bool, out: &mut Output<'_>) {
        if !self.up {
            self.counters.dropped += 1;
            return;
        }
        if !is_known_message(&message.message, self.protocol) {
            return;
        }
        let channel = channel_for(&message, catch_up, self.channels());
        let answer = fetch_key(&message);
        let Some(link) = self.links.get_mut(usize::from(channel)) else { return };
        link.responses.settle(now, link.unwritten, self.settings.silence());
        if answer.is_some_and(|(follower, fetch_key)| link.responses.is_in_flight(&follower, fetch_key)) {
            self.counters.repeated += 1;
            return;
        }
        link.responses.queued(answer);
        message.limit_to(self.protocol);
        let encoded = crate::sessions::codec::encode_message(&mut self.scratch, message);
        if link.queue.push(encoded, &self.settings).is_err() {
            self.update(now, out, |peer, out| peer.overflow(now, channel, out));
        }
    }

    pub(crate) const fn count_dropped(&mut self) {
        self.counters.dropped += 1;
    }

    /// Queues a message for the peer's metadata core or leader table on the control connection, or a call to
    /// the peer on a channel of records.
    pub(crate) fn send_to_subsystem(&mut self, now: Instant, message: &SubsystemMessage, out: &mut Output<'_>) {
        let may_send = self.up && is_known_subsystem(message.subsystem, self.protocol);
        if message.subsystem == Subsystem::BrokerCalls {
            if !(may_send && self.pieces.push(message.body.clone())) {
                self.counters.dropped += 1;
                out.push(SessionsEffect::CallsLost(self.broker));
            }
            return;
        }
        let link = if may_send { self.links.first_mut() } else { None };
        let Some(link) = link else {
            self.counters.dropped += 1;
            return;
        };
        if link.queue.push_subsystem_message(message.frame(), &self.settings).is_err() {
            self.overflow(now, CONTROL, out);
        }
    }

    /// Sends a WAL heartbeat at once, if the peer is reachable and knows WAL heartbeats.
    pub(crate) fn send_wal_heartbeat(&mut self, now: Instant, wal_heartbeat: &SubsystemMessage, out: &mut Output<'_>) {
        if self.up && is_known_subsystem(wal_heartbeat.subsystem, self.protocol) {
            self.send_to_subsystem(now, wal_heartbeat, out);
            self.write_queued(now, CONTROL, out);
        }
    }

    /// Sends vitals at once. The ping of a `tick` takes the connections for records in turn.
    pub(crate) fn send_vitals(&mut self, now: Instant, body: Bytes, tick: Option<u64>, out: &mut Output<'_>) {
        let channel = tick.map_or(CONTROL, |tick| 1 + u8::try_from(tick % u64::from(self.channels())).unwrap_or(0));
        let frame = SubsystemMessage { subsystem: Subsystem::Vitals, body }.frame();
        let link = if self.up { self.links.get_mut(usize::from(channel)) } else { None };
        // Vitals may be lost, so a full queue needs no reset.
        if link.is_some_and(|link| link.queue.push_subsystem_message(frame, &self.settings).is_ok()) {
            self.write_queued(now, channel, out);
        }
    }

    pub(crate) fn hear_wal_heartbeat(&mut self, from: ReplicaInstance, count: u32) {
        self.known_starts.hear_wal_heartbeat(from.key.directory, from.incarnation, count);
    }

    /// The peer's process with its last WAL heartbeat, while a session is up.
    pub(crate) fn last_wal_heartbeat(&self) -> Option<(ReplicaInstance, u32)> {
        self.session().map(|peer| (peer, self.known_starts.wal_heartbeats(peer.key.directory)))
    }

    /// Drops all messages of a full queue, and closes a connection so that both brokers notice the loss.
    fn overflow(&mut self, now: Instant, channel: u8, out: &mut Output<'_>) {
        let Some(link) = self.links.get_mut(usize::from(channel)) else { return };
        tracing::warn!(broker = %self.broker, shard = channel, "the send queue to a peer is full: dropping its messages");
        self.counters.overflows += 1;
        self.counters.dropped += 1 + link.queue.clear() as u64;
        // The peer learns of the loss from a closed connection. If this channel has no connection, close the control
        // connection instead, which ends the session.
        let is_connected = matches!(link.state, LinkState::Open { .. } | LinkState::Confirming { .. });
        self.lose(now, if is_connected { channel } else { CONTROL }, "the queue is full", true, out);
    }

    fn written(&mut self, now: Instant, connection: u64, bytes: usize, out: &mut Output<'_>) {
        let Some(channel) = self.channel_of_connection(connection) else { return };
        let timeout = self.settings.silence();
        if let Some(link) = self.link(channel) {
            link.unwritten = link.unwritten.saturating_sub(bytes);
            link.responses.settle(now, link.unwritten, timeout);
        }
        self.write_queued(now, channel, out);
    }

    /// The earliest time at which a timeout, a dial or a rate-limited write is due.
    fn deadline(&self, now: Instant) -> Instant {
        let links = self.links.iter().zip(0_u8..).map(|(link, channel)| match link.state {
            LinkState::Open { .. } => {
                // Set a timer only if the rate limit delays the next write. Otherwise `end_turn` does the write.
                let ready = Some(self.quota_ready(channel)).filter(|ready| *ready > now);
                self.silent_until(link).min(ready.unwrap_or(Instant::NEVER))
            }
            LinkState::Idle { again } => self.due(channel, again).min(self.missing_until(channel)),
            _ => link.until().min(self.missing_until(channel)),
        });
        links.min().unwrap_or(Instant::NEVER)
    }

    /// Returns when to dial the channel: at `again`, the end of its backoff. Returns `NEVER` if the peer is the dialer,
    /// or if the session is down and this is not the control channel.
    pub(super) fn due(&self, channel: u8, again: Instant) -> Instant {
        if self.dials() && (channel == CONTROL || self.up) { again } else { Instant::NEVER }
    }

    /// The time at which the session ends if this channel stays disconnected.
    pub(super) fn missing_until(&self, channel: u8) -> Instant {
        let limit = self.settings.handshake_timeout.max(self.settings.session_timeout);
        match self.links.get(usize::from(channel)) {
            Some(link) if self.up && link.open().is_none() => link.missing_since.after(limit),
            _ => Instant::NEVER,
        }
    }

    fn check(&self) {
        debug_assert!(self.links.len() >= 3, "control, one of records and one to catch up");
        let control = self.links.first().and_then(Link::open);
        debug_assert_eq!(self.up, control.is_some(), "the session is up exactly while control is open");
        debug_assert!(self.up || self.links.iter().all(|link| link.open().is_none() && link.queue.is_empty()));
        debug_assert!(self.remote.is_some() || self.links.iter().all(|link| !link.is_greeted()));
    }
}

/// Whether a peer with this `protocol` version understands messages for `subsystem`.
///
/// A peer ends the session when it gets a message that it does not understand, and that would start elections
/// (membership U2).
#[mutation(SendUnknownSubsystem => true)]
fn is_known_subsystem(subsystem: Subsystem, protocol: u16) -> bool {
    subsystem.first_protocol() <= protocol
}

/// Whether a peer with this `protocol` version understands `message`.
pub(crate) const fn is_known_message(message: &Message, protocol: u16) -> bool {
    protocol >= 6 || !matches!(message, Message::Memory(_))
}

/// Makes sure that `local.starts` includes the process start (incarnation and nonce) by which the peer `broker` last
/// knew this broker.
///
/// The list holds only recent starts. But the peer treats a hello that omits its stored start as coming from a restored
/// disk, and refuses it.
fn prepend_reported_start(local: &mut LocalBroker, broker: BrokerId) {
    let oldest = local.starts.first().map_or(0, |start| start.incarnation);
    let reported = local.reported.get(&broker).filter(|reported| reported.incarnation < oldest);
    local.starts.splice(..0, reported.copied());
}
