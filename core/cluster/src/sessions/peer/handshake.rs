//! The handshake: exchanges hellos, and accepts or refuses the peer's identity.

use millrace_mutation::mutation;
use millrace_types::Instant;

use super::channel::{CONTROL, MAX_CHANNELS};
use super::known_starts::is_restored_since;
use super::link::LinkState;
use super::output::Output;
use super::state::{Peer, Remote};
use crate::sessions::codec::{Hello, OLDEST_PROTOCOL, PROTOCOL, Refusal, hello_frame, refused_frame};
use crate::sessions::event::{LinkId, SessionsEffect, SocketEffect, StoredStart};

impl Peer {
    /// Sends the hello after a successful dial.
    pub(super) fn connected(
        &mut self,
        now: Instant,
        channel: u8,
        attempt: u64,
        connection: LinkId,
        out: &mut Output<'_>,
    ) {
        let until = now.after(self.settings.handshake_timeout);
        match self.link(channel) {
            Some(link) if link.attempt == attempt && matches!(link.state, LinkState::Dialing { .. }) => {
                link.state = LinkState::Greeting { connection, until };
                self.send_hello(channel, out);
            }
            _ => out.push(SocketEffect::Close { connection, why: "the dial was abandoned" }.into()),
        }
    }

    pub(super) fn dial_failed(&mut self, now: Instant, channel: u8, attempt: u64, refused: bool, out: &mut Output<'_>) {
        let Some(link) = self.link(channel) else { return };
        if link.attempt != attempt || !matches!(link.state, LinkState::Dialing { .. }) {
            return;
        }
        self.lose(now, channel, "the dial failed", false, out);
        if refused && self.up {
            self.lose(now, CONTROL, "the peer refuses connections", true, out);
        }
    }

    /// Handles the hello on a connection that the peer has dialed.
    pub(crate) fn accepted(&mut self, now: Instant, connection: LinkId, hello: &Hello, out: &mut Output<'_>) {
        let checked = if self.dials() { Err(Refusal::Malformed) } else { self.validate(hello) };
        let remote = match checked.and_then(|()| self.admit(now, hello, out)) {
            Ok(remote) => remote,
            Err(reason) => return self.refuse(now, connection, hello, reason, out),
        };
        if self.channels() != hello.channels {
            self.resize(hello.channels);
        }
        let until = now.after(self.settings.handshake_timeout);
        if self.has_later_connection(hello) {
            out.push(SocketEffect::Close { connection, why: "the channel has a later connection" }.into());
            return;
        }
        self.lose(now, hello.channel, "replaced by a later connection", true, out);
        self.remember(remote, out);
        if let Some(link) = self.link(hello.channel) {
            link.attempt = hello.attempt;
            link.unwritten = 0;
            link.state = LinkState::Waiting { connection, until };
        }
    }

    /// Whether an attempt with the same or a higher number has already connected for the hello's channel (connection
    /// slot).
    ///
    /// An older connection must never replace a newer one (rule N3 in `docs/peer_protocol.md`).
    #[mutation(AcceptOldConnection => false)]
    fn has_later_connection(&self, hello: &Hello) -> bool {
        let latest = self.links.get(usize::from(hello.channel)).map_or(u64::MAX, |link| link.attempt);
        hello.attempt <= latest
    }

    /// Handles the peer's hello on a connection that this broker has dialed.
    pub(super) fn answered(&mut self, now: Instant, channel: u8, hello: &Hello, out: &mut Output<'_>) {
        let channels = self.channels();
        let Some(link) = self.links.get(usize::from(channel)) else { return };
        let LinkState::Greeting { connection, until } = link.state else { return };
        let ours = (hello.channel, hello.channels, hello.attempt) == (channel, channels, link.attempt);
        let checked = if ours { self.validate(hello) } else { Err(Refusal::Malformed) };
        match checked.and_then(|()| self.admit(now, hello, out)) {
            Ok(remote) => {
                self.remember(remote, out);
                // Check that the link still has this connection. When `admit` finds that the peer has restarted, it
                // closes all connections except the control connection.
                if let Some(link) = self.link(channel).filter(|link| link.connection() == Some(connection)) {
                    link.state = LinkState::Waiting { connection, until };
                }
            }
            Err(reason) => {
                out.push(SocketEffect::Write { connection, frame: refused_frame(reason).into() }.into());
                self.note_refusal(false, reason, out);
                self.lose(now, channel, "the peer's hello was refused", true, out);
                self.end_cloned(now, hello, reason, out);
                self.pause(now, channel);
            }
        }
    }

    /// Handles the peer's refusal of this broker's hello.
    pub(super) fn refused(&mut self, now: Instant, channel: u8, reason: Refusal, out: &mut Output<'_>) {
        self.note_refusal(true, reason, out);
        self.lose(now, channel, "the hello was refused", true, out);
        self.pause(now, channel);
    }

    /// Checks that the hello is well-formed, compatible, and meant for this broker.
    fn validate(&self, hello: &Hello) -> Result<(), Refusal> {
        if hello.cluster_id != self.local.cluster_id {
            return Err(Refusal::Cluster);
        }
        if hello.protocol < OLDEST_PROTOCOL {
            return Err(Refusal::Protocol);
        }
        if (hello.broker, hello.to) != (self.broker, self.local.broker) {
            return Err(Refusal::Broker);
        }
        if hello.generation != self.local.generation {
            return Err(Refusal::Generation);
        }
        if !hello.is_well_formed() || hello.channels > MAX_CHANNELS {
            return Err(Refusal::Malformed);
        }
        Ok(())
    }

    /// Checks that the sender is not an outdated process, and does not run on a copied or restored disk. A hello from a
    /// restarted peer ends the session with its previous process.
    fn admit(&mut self, now: Instant, hello: &Hello, out: &mut Output<'_>) -> Result<Remote, Refusal> {
        let remote = Remote { directory: hello.directory, start: self.known_starts.verify(hello)? };
        let busy = self.links.iter().any(super::link::Link::is_greeted);
        if let Some(known) = self.remote.filter(|known| *known != remote) {
            if busy && is_rival(remote, known) {
                return Err(Refusal::Taken);
            }
            // If this broker dials, it must keep a control connection that is in mid-handshake: the restarted peer's
            // hello arrives on that connection.
            let keep = if self.dials() { Some(CONTROL) } else { None };
            self.end_session(now, "the peer has restarted", keep, out);
            if !self.dials() {
                self.links.iter_mut().for_each(|link| link.attempt = 0);
            }
        } else if busy && hello.channels != self.channels() {
            return Err(Refusal::Malformed);
        }
        self.remote = Some(remote);
        self.protocol = hello.protocol;
        Ok(remote)
    }

    fn remember(&mut self, remote: Remote, out: &mut Output<'_>) {
        if let Some(token) = self.known_starts.note(remote.directory, remote.start) {
            let seen = StoredStart {
                broker: self.broker,
                directory: remote.directory,
                start: remote.start,
                wal_heartbeats: 0,
            };
            out.push(SessionsEffect::Remember { token, seen });
        }
    }

    fn refuse(&mut self, now: Instant, connection: LinkId, hello: &Hello, reason: Refusal, out: &mut Output<'_>) {
        self.note_refusal(false, reason, out);
        out.push(SocketEffect::Write { connection, frame: refused_frame(reason).into() }.into());
        out.push(SocketEffect::Close { connection, why: "the hello was refused" }.into());
        self.end_cloned(now, hello, reason, out);
    }

    /// Ends the session if the hello was refused because two processes run on copies of the peer's disk. Neither
    /// process is trusted.
    fn end_cloned(&mut self, now: Instant, hello: &Hello, reason: Refusal, out: &mut Output<'_>) {
        let same = self.remote.is_some_and(|remote| remote.directory == hello.directory);
        if reason == Refusal::Cloned && same {
            self.end_session(now, "the peer's disk was copied", None, out);
        }
    }

    fn note_refusal(&mut self, by_remote: bool, reason: Refusal, out: &mut Output<'_>) {
        tracing::debug!(broker = %self.broker, by_remote, ?reason, "peer handshake failed: hello refused");
        self.counters.refused += 1;
        out.push(SessionsEffect::Refused { broker: self.broker, by_remote, reason });
    }

    /// Sends this broker's hello on a channel's connection, either to begin the handshake or to answer the peer's
    /// hello.
    pub(super) fn send_hello(&mut self, channel: u8, out: &mut Output<'_>) {
        let Some(link) = self.links.get(usize::from(channel)) else { return };
        let Some(connection) = link.connection() else { return };
        let hello = Hello {
            cluster_id: self.local.cluster_id.clone(),
            protocol: PROTOCOL,
            broker: self.local.broker,
            to: self.broker,
            directory: self.local.directory,
            starts: self.local.starts.clone(),
            generation: self.local.generation,
            channel,
            channels: self.channels(),
            attempt: link.attempt,
        };
        self.write(channel, connection, hello_frame(&hello).into(), out);
    }
}

/// Whether `remote` may run beside the `known` process, and so must not end its session: it has another data directory,
/// or a restored copy of the same one.
#[mutation(CopyDisplacesOriginal => remote.directory != known.directory)]
fn is_rival(remote: Remote, known: Remote) -> bool {
    remote.directory != known.directory || is_restored_since(remote.start, known.start)
}
