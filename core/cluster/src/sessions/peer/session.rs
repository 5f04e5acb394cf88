//! The lifecycle of a session: opening and closing connections, receiving frames, timeouts, and reporting losses.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant};

use super::channel::{CONTROL, MessageLoss};
use super::link::{Link, LinkState};
use super::output::Output;
use super::pieces::PIECE_CHANNEL;
use super::responses::Responses;
use super::state::Peer;
use crate::sessions::codec::{IncomingFrame, PeerFrame, Subsystem, SubsystemMessage};
use crate::sessions::event::{LinkId, SessionsEffect, SocketEffect};
use crate::sessions::shortcuts::ShortcutChange;

impl Peer {
    /// Starts the dials that are due. Also resumes each handshake in state `Waiting` whose wait is over (see
    /// `may_answer`).
    pub(super) fn proceed(&mut self, now: Instant, out: &mut Output<'_>) {
        for channel in 0..=self.catch_up_channel() {
            let Some(link) = self.links.get(usize::from(channel)) else { continue };
            match link.state {
                LinkState::Idle { again } if self.due(channel, again) <= now => self.dial(now, channel, out),
                LinkState::Waiting { connection, until } if self.may_answer(channel) => {
                    if self.dials() {
                        self.open(now, channel, connection, out);
                    } else {
                        if let Some(link) = self.link(channel) {
                            link.state = LinkState::Confirming { connection, until };
                        }
                        self.send_hello(channel, out);
                    }
                }
                _ => {}
            }
        }
    }

    /// Whether the handshake may continue. The peer's process start must be stored durably, and channels other than the
    /// control channel also need the session to be up.
    fn may_answer(&self, channel: u8) -> bool {
        let durable = |remote: super::state::Remote| self.known_starts.is_durable(remote.directory, remote.start);
        self.remote.is_some_and(durable) && (channel == CONTROL || self.up)
    }

    fn dial(&mut self, now: Instant, channel: u8, out: &mut Output<'_>) {
        let until = now.after(self.settings.handshake_timeout);
        let Some(link) = self.link(channel) else { return };
        link.attempt += 1;
        link.unwritten = 0;
        link.responses = Responses::default();
        link.state = LinkState::Dialing { until };
        let attempt = link.attempt;
        out.push(SocketEffect::Dial { broker: self.broker, channel, attempt }.into());
    }

    /// Completes the handshake of a channel. For the control channel, this begins the session.
    fn open(&mut self, now: Instant, channel: u8, connection: LinkId, out: &mut Output<'_>) {
        let every = self.settings.keepalive;
        let is_first = self.dials() && self.settings.has_vitals;
        let limit = self.settings.handshake_timeout;
        let lost = MessageLoss { channel, channels: self.channels() };
        let has_shortcut = (1..=self.channels()).contains(&channel);
        let Some(link) = self.link(channel) else { return };
        link.awaits_shortcut = has_shortcut;
        // The dialer's first keepalive is answered after a round trip, which the handshake has just timed.
        let handshake = if is_first { limit.saturating_sub(link.until().since(now)) } else { Duration::ZERO };
        link.state = LinkState::Open { connection };
        link.last_received = now.after(handshake);
        link.failures = 0;
        link.missing_since = Instant::NEVER;
        let has_lost = std::mem::take(&mut link.lost);
        out.push(SocketEffect::Keepalives { connection, every }.into());
        if channel == CONTROL {
            self.begin_session(now, connection, out);
        }
        // Messages lost on the control connection need no report. Opening that connection begins a new session, and
        // then all replicas fetch again anyway.
        if has_lost && channel != CONTROL {
            report_loss(self.broker, lost, out);
        }
        if let Some(from) = self.session() {
            out.push(ShortcutChange::MayDeliver { from, connection }.into());
        }
        self.write_queued(now, channel, out);
    }

    /// Notes in the write-ahead log that the peer has stored this broker's current process start (incarnation and
    /// nonce). After a restart, the peer refuses any hello that does not list this start.
    ///
    /// Called when a session begins, since a peer always stores the start before it completes the handshake.
    fn record_reported_start(&mut self, out: &mut Output<'_>) {
        let Some(start) = self.local.starts.last().copied() else { return };
        if self.local.reported.insert(self.broker, start) != Some(start) {
            out.push(SessionsEffect::Reported { broker: self.broker, start });
        }
    }

    fn begin_session(&mut self, now: Instant, connection: LinkId, out: &mut Output<'_>) {
        let Some(remote) = self.remote else { return };
        self.up = true;
        self.last_received = now;
        self.counters.sessions += 1;
        for link in self.links.iter_mut().skip(1) {
            link.missing_since = now;
            if let LinkState::Idle { again } = &mut link.state {
                *again = (*again).min(now);
            }
        }
        let Self { broker, protocol, .. } = *self;
        out.push(ShortcutChange::SessionBegins { broker, protocol, channels: self.channels(), connection }.into());
        out.replicas.session_up(now, self.replica(remote), out.effects);
        self.record_reported_start(out);
    }

    /// Handles the loss of the session's channel `channel`: drops its queued messages if it was open, and
    /// schedules a redial if this side dials. `close` asks the host to close the socket. Losing the control connection
    /// ends the session.
    pub(super) fn lose(&mut self, now: Instant, channel: u8, why: &'static str, close: bool, out: &mut Output<'_>) {
        let dials = self.dials();
        let Some(link) = self.links.get_mut(usize::from(channel)) else { return };
        if let Some(connection) = link.open() {
            out.push(ShortcutChange::Closed(connection).into());
        }
        if close && let Some(connection) = link.connection() {
            out.push(SocketEffect::Close { connection, why }.into());
        }
        link.unwritten = 0;
        link.responses = Responses::default();
        // Messages can be lost in state `Confirming` too: this broker has sent none yet, but the peer may have.
        link.lost |= matches!(link.state, LinkState::Open { .. } | LinkState::Confirming { .. });
        // Calls that wait for a connection are not lost yet.
        if channel == PIECE_CHANNEL && link.open().is_some() && self.pieces.clear() {
            out.push(SessionsEffect::CallsLost(self.broker));
        }
        if link.open().is_some() {
            self.counters.resets += 1;
            self.counters.dropped += link.queue.clear() as u64;
            link.missing_since = now;
        }
        if !matches!(link.state, LinkState::Idle { .. }) {
            let pause = self.jitter.pause(&self.settings, link.failures);
            link.failures = link.failures.saturating_add(1);
            link.state = LinkState::Idle { again: if dials { now.after(pause) } else { Instant::NEVER } };
        }
        if channel == CONTROL && self.up {
            self.end_session(now, why, None, out);
        }
    }

    /// Ends the session and closes all connections. The connection of channel `keep` is spared if it is still waiting
    /// for the peer's hello.
    pub(super) fn end_session(&mut self, now: Instant, why: &'static str, keep: Option<u8>, out: &mut Output<'_>) {
        if std::mem::take(&mut self.up) {
            tracing::info!(broker = %self.broker, why, "session ended");
            end_shortcuts(self.broker, out);
            out.replicas.session_down(now, self.broker, self.last_received, out.effects);
        }
        if self.pieces.clear() {
            out.push(SessionsEffect::CallsLost(self.broker));
        }
        for channel in 0..=self.catch_up_channel() {
            let greets = |link: &Link| matches!(link.state, LinkState::Greeting { .. });
            if Some(channel) == keep && self.links.get(usize::from(channel)).is_some_and(greets) {
                continue;
            }
            self.lose(now, channel, why, true, out);
            if let Some(link) = self.link(channel) {
                // Drop the queued messages. Do not report the loss to the replicas now: they fetch again anyway when
                // the next session begins.
                link.lost |= !link.queue.is_empty();
                link.responses = Responses::default();
                let dropped = link.queue.clear() as u64;
                self.counters.dropped += dropped;
            }
        }
    }

    /// Delays the next dial after a refused hello. The delay is longer than the normal backoff, because the cause of a
    /// refusal usually persists.
    pub(super) fn pause(&mut self, now: Instant, channel: u8) {
        let pause = self.jitter.refused(&self.settings);
        if let Some(link) = self.link(channel)
            && let LinkState::Idle { again } = &mut link.state
            && *again != Instant::NEVER
        {
            *again = now.after(pause);
        }
    }

    /// Records that bytes arrived at `at`. Partial frames count, because a large frame on a slow network can outlast
    /// the timeout.
    #[mutation(IgnorePartialFrames)]
    pub(super) fn progress(&mut self, connection: LinkId, at: Instant) {
        let Some(channel) = self.channel_of_connection(connection) else { return };
        if let Some(link) = self.link(channel).filter(|link| link.open().is_some()) {
            link.last_received = link.last_received.max(at);
            self.last_received = self.last_received.max(at);
        }
    }

    /// Handles a received frame. Frames of a replaced or closed connection are dropped.
    pub(super) fn frame(&mut self, now: Instant, connection: LinkId, frame: IncomingFrame, out: &mut Output<'_>) {
        let Some(channel) = self.channel_of_connection(connection) else { return };
        let frame = match frame.decoded {
            Ok(frame) => frame,
            Err(error) => {
                tracing::warn!(broker = %self.broker, shard = channel, %error, "closing a peer connection: malformed frame");
                return self.lose(now, channel, "a malformed frame", true, out);
            }
        };
        let Some(link) = self.link(channel) else { return };
        link.last_received = now;
        match (link.state, frame) {
            (LinkState::Greeting { .. }, PeerFrame::Hello(hello)) => self.answered(now, channel, &hello, out),
            (_, PeerFrame::HelloRefused(reason)) => self.refused(now, channel, reason, out),
            (
                LinkState::Confirming { .. },
                frame @ (PeerFrame::Keepalive { .. } | PeerFrame::Messages(_) | PeerFrame::Subsystem(_)),
            ) => {
                self.open(now, channel, connection, out);
                self.deliver(now, channel, frame, out);
            }
            (
                LinkState::Open { .. },
                frame @ (PeerFrame::Keepalive { .. } | PeerFrame::Messages(_) | PeerFrame::Subsystem(_)),
            ) => {
                self.deliver(now, channel, frame, out);
            }
            _ => self.lose(now, channel, "an unexpected frame", true, out),
        }
    }

    /// Delivers the messages of a frame that arrived on an open connection.
    fn deliver(&mut self, now: Instant, channel: u8, frame: PeerFrame, out: &mut Output<'_>) {
        self.last_received = now;
        let Some(from) = self.remote.map(|remote| self.replica(remote)) else { return };
        match frame {
            PeerFrame::Messages(messages) if messages.is_empty() => {}
            PeerFrame::Messages(messages) => out.push(SessionsEffect::Deliver { from, messages }),
            PeerFrame::Subsystem(SubsystemMessage { subsystem: subsystem @ Subsystem::BrokerCalls, body }) => {
                match self.pieces.receive(body) {
                    Ok(Some(body)) => {
                        out.push(SessionsEffect::Subsystem { from, message: SubsystemMessage { subsystem, body } })
                    }
                    Ok(None) => {}
                    Err(error) => {
                        tracing::warn!(broker = %self.broker, shard = channel, %error, "closing a peer connection: malformed piece");
                        self.lose(now, channel, "a malformed frame", true, out);
                    }
                }
            }
            PeerFrame::Subsystem(message) => out.push(SessionsEffect::Subsystem { from, message }),
            PeerFrame::Hello(_) | PeerFrame::HelloRefused(_) | PeerFrame::Keepalive { .. } => {}
        }
    }

    /// Closes the connections that have timed out. Timeouts are checked against `delivered_until` rather than `now`,
    /// because the host may not yet have delivered input that arrived later.
    pub(super) fn expire(&mut self, now: Instant, delivered_until: Instant, out: &mut Output<'_>) {
        for channel in 0..=self.catch_up_channel() {
            let Some(link) = self.links.get(usize::from(channel)) else { continue };
            if has_timed_out(link, self.silent_until(link), delivered_until) {
                self.lose(now, channel, "silent for too long", true, out);
            } else if link.until() <= delivered_until {
                self.lose(now, channel, "the handshake timed out", true, out);
            }
            if self.missing_until(channel) <= delivered_until {
                self.lose(now, CONTROL, "a channel was disconnected for too long", true, out);
            }
        }
    }
}

/// No message may reach a replica after the notice of its session's end.
#[mutation(DeliverAfterSessionEnd)]
fn end_shortcuts(broker: BrokerId, out: &mut Output<'_>) {
    out.push(ShortcutChange::SessionEnds(broker).into());
}

/// Makes the affected replicas fetch again, after messages were lost with a channel's previous connection.
#[mutation(ForgetQueued)]
fn report_loss(broker: BrokerId, lost: MessageLoss, out: &mut Output<'_>) {
    out.replicas.refetch(broker, |partition| lost.covers(partition), out.effects);
}

/// Whether an open connection has received nothing until its `deadline`, not even a keepalive.
#[mutation(KeepSilent => false)]
fn has_timed_out(link: &Link, deadline: Instant, delivered_until: Instant) -> bool {
    link.open().is_some() && deadline <= delivered_until
}
