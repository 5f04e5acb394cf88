//! Batches queued messages into frames. A connection's unwritten bytes never exceed its send window plus one frame.

use millrace_mutation::mutation;
use millrace_types::Instant;

use super::link::Link;
use super::output::Output;
use super::pieces::PIECE_CHANNEL;
use super::state::Peer;
use crate::sessions::codec::OutgoingFrame;
use crate::sessions::event::{LinkId, SocketEffect};
use crate::sessions::shortcuts::ShortcutChange;

impl Peer {
    /// Writes the queued messages of `channel`, as far as its send window and rate limit allow.
    pub(super) fn write_queued(&mut self, now: Instant, channel: u8, out: &mut Output<'_>) {
        self.write_frames(now, channel, out);
        let broker = self.broker;
        if let Some(link) = self.link(channel).filter(|link| link.awaits_shortcut && has_drained(link))
            && let Some(connection) = link.open()
        {
            link.awaits_shortcut = false;
            out.push(ShortcutChange::MaySend { broker, channel, connection }.into());
        }
    }

    fn write_frames(&mut self, now: Instant, channel: u8, out: &mut Output<'_>) {
        let timeout = self.settings.silence();
        loop {
            if let Some(link) = self.links.get_mut(usize::from(channel)) {
                link.responses.settle(now, link.unwritten, timeout);
            }
            if self.quota_ready(channel) > now && self.quota_ready(channel) != Instant::NEVER {
                return;
            }
            let Some(link) = self.links.get_mut(usize::from(channel)) else { return };
            if link.unwritten >= self.settings.window {
                return;
            }
            let Some(connection) = link.open() else { return };
            if let Some(frame) = link.queue.pop_subsystem_message() {
                self.write(channel, connection, frame.into(), out);
                continue;
            }
            // Replicas and calls take turns, so that neither can keep the other from the connection.
            let may_call = channel == PIECE_CHANNEL && (self.is_turn_of_calls || link.queue.is_empty());
            if let Some(frame) = may_call.then(|| self.pieces.pop()).flatten() {
                self.is_turn_of_calls = false;
                self.write(channel, connection, frame.into(), out);
                continue;
            }
            let Some(batch) = link.queue.fill(&self.settings) else { return };
            self.is_turn_of_calls |= channel == PIECE_CHANNEL;
            let frame = OutgoingFrame::of_batch(batch);
            if channel == self.catch_up_channel() {
                self.quota.spend(now, frame.size(), self.settings.catch_up_rate);
            }
            self.write(channel, connection, frame, out);
        }
    }

    /// Sets the rate limit, in bytes per second, of the catch-up channel: the connection for followers that are far
    /// behind.
    pub(crate) fn limit_catch_up(&mut self, now: Instant, rate: u64) {
        self.quota.reprice(now, self.settings.catch_up_rate, rate);
        self.settings.catch_up_rate = rate;
    }

    /// Returns the time at which the rate limit allows the channel's next frame. Returns `NEVER` if the channel has no
    /// rate limit, its queue is empty, or its send window is full.
    pub(super) fn quota_ready(&self, channel: u8) -> Instant {
        let waits = |link: &Link| !link.queue.is_empty() && link.unwritten < self.settings.window;
        if self.has_rate(channel) && self.links.last().is_some_and(waits) { self.quota.ready() } else { Instant::NEVER }
    }

    /// Whether the channel is rate-limited. Only the catch-up channel is, to leave bandwidth for up-to-date followers.
    #[mutation(IgnoreQuota => false)]
    fn has_rate(&self, channel: u8) -> bool {
        channel == self.catch_up_channel()
    }

    pub(super) fn write(&mut self, channel: u8, connection: LinkId, frame: OutgoingFrame, out: &mut Output<'_>) {
        if let Some(link) = self.link(channel) {
            link.unwritten += frame.size();
            link.responses.wrote(frame.size(), link.queue.len());
        }
        out.push(SocketEffect::Write { connection, frame }.into());
    }
}

/// Messages that take a shortcut would overtake queued ones.
#[mutation(OvertakeQueued => true)]
fn has_drained(link: &Link) -> bool {
    link.queue.is_empty()
}
