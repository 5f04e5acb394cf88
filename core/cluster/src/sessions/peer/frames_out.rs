//! Batches queued messages into frames. A connection's unwritten bytes never exceed its send window plus one frame.

use millrace_mutation::mutation;
use millrace_types::Instant;

use super::output::Output;
use super::pieces::PIECE_SHARD;
use super::state::Peer;
use crate::frame::Frame;
use crate::sessions::event::{LinkId, SocketEffect};

impl Peer {
    /// Writes the queued messages of connection number `shard`, as far as its send window and rate limit allow.
    pub(super) fn write_queued(&mut self, now: Instant, shard: u8, out: &mut Output<'_>) {
        let timeout = self.settings.session_timeout;
        loop {
            if let Some(link) = self.links.get_mut(usize::from(shard)) {
                link.responses.settle(now, link.unwritten, timeout);
            }
            if self.quota_ready(shard) > now && self.quota_ready(shard) != Instant::NEVER {
                return;
            }
            let Some(link) = self.links.get_mut(usize::from(shard)) else { return };
            let Some(connection) = link.open().filter(|_| link.unwritten < self.settings.window) else { return };
            if let Some(frame) = link.queue.pop_plane() {
                self.write(shard, connection, Frame::from(frame), out);
                continue;
            }
            // Replicas and calls take turns, so that neither can keep the other from the connection.
            let may_call = shard == PIECE_SHARD && (self.is_turn_of_calls || link.queue.is_empty());
            if let Some(frame) = may_call.then(|| self.pieces.pop()).flatten() {
                self.is_turn_of_calls = false;
                self.write(shard, connection, Frame::from(frame), out);
                continue;
            }
            let Some(batch) = link.queue.fill(&self.settings) else { return };
            self.is_turn_of_calls |= shard == PIECE_SHARD;
            let frame = batch.finish();
            if shard == self.catch_up_shard() {
                self.quota.spend(now, frame.len(), self.settings.catch_up_rate);
            }
            self.write(shard, connection, frame, out);
        }
    }

    /// Sets the rate limit, in bytes per second, of the catch-up shard: the connection for followers that are far
    /// behind.
    pub(crate) fn limit_catch_up(&mut self, now: Instant, rate: u64) {
        self.quota.reprice(now, self.settings.catch_up_rate, rate);
        self.settings.catch_up_rate = rate;
    }

    /// Returns the time at which the rate limit allows the shard's next frame. Returns `NEVER` if the shard has no rate
    /// limit, its queue is empty, or its send window is full.
    pub(super) fn quota_ready(&self, shard: u8) -> Instant {
        let waits = |link: &super::link::Link| !link.queue.is_empty() && link.unwritten < self.settings.window;
        if self.has_rate(shard) && self.links.last().is_some_and(waits) { self.quota.ready() } else { Instant::NEVER }
    }

    /// Whether the shard is rate-limited. Only the catch-up shard is, to leave bandwidth for up-to-date followers.
    #[mutation(IgnoreQuota => false)]
    fn has_rate(&self, shard: u8) -> bool {
        shard == self.catch_up_shard()
    }

    pub(super) fn write(&mut self, shard: u8, connection: LinkId, frame: Frame, out: &mut Output<'_>) {
        if let Some(link) = self.link(shard) {
            link.unwritten += frame.len();
            link.responses.wrote(frame.len(), link.queue.len());
        }
        out.push(SocketEffect::Write { connection, frame }.into());
    }
}
