//! The simulated network: delay, loss, duplicates, links that are blocked in one direction, and sessions.

use millrace_raft::mutation::Mutation;
use millrace_raft::{Envelope, Event, FetchBody, FetchResponse, Message, Raft, ReplicaInstance, ReplicaKey};
use millrace_types::{Instant, Offset};

use crate::host::spans;
use crate::print;
use crate::store::LogRecord;
use crate::world::{Planned, World};

/// One broker's view of its session with another.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Contact {
    /// When the last frame arrived.
    pub(crate) last: u64,
    /// The incarnation of the other broker's process while the session is up; `None` while it is down.
    pub(crate) up: Option<u64>,
}

impl World {
    pub(crate) fn send(&mut self, from: usize, to: ReplicaKey, message: Message, payload: Vec<LogRecord>) {
        let host = &self.hosts[from];
        let envelope = Envelope { from: ReplicaInstance { key: host.key, incarnation: host.incarnation }, to, message };
        let times = 1 + u64::from(!self.healed && self.rng.per_mille(self.plan.duplicates));
        for _ in 0..times {
            let delay = self.rng.between(self.plan.delay.0, self.plan.delay.1);
            let lost = !self.healed && self.rng.per_mille(self.plan.loss);
            if !lost {
                let deliver = Planned::Deliver { envelope: Box::new(envelope.clone()), payload: payload.clone() };
                let mut when = self.now + delay;
                if self.plan.is_ordered && matches!(envelope.message, Message::FetchResponse(_)) {
                    let last = self.hosts[from].last_responses.entry(to).or_default();
                    when = when.max(*last + 1);
                    *last = when;
                }
                self.at(when, deliver);
            }
        }
    }

    /// Delivers a message, unless its link is blocked.
    pub(crate) fn deliver(&mut self, mut envelope: Envelope, payload: &[LogRecord]) {
        let from = self.index(envelope.from.key);
        let to = self.index(envelope.to);
        if self.network.is_blocked((from, to)) || self.hosts[to].raft.is_none() {
            return;
        }
        if let Some(kept) = self.kept.get_mut(&(from, to)) {
            return kept.push((envelope, payload.to_vec()));
        }
        if self.traces_messages {
            self.note(print::message(&envelope));
        }
        if let Message::Fetch(request) = &envelope.message
            && !self.hosts[to].raft.as_ref().is_some_and(Raft::is_taking_part)
            && self.broken != Some(Mutation::IgnoreFetch)
        {
            let refusal = FetchResponse::refusing(request, envelope.from);
            self.send(to, envelope.from.key, Message::FetchResponse(refusal), Vec::new());
        }
        if let Message::FetchResponse(response) = &mut envelope.message
            && let FetchBody::Records { epoch_markers, spans: seen, .. } = &mut response.body
        {
            let host = &mut self.hosts[to];
            let mut known = payload.len();
            if self.broken != Some(Mutation::AppendBeforeEpochMarkers) {
                if !payload.is_empty() && host.epochs_are_pending() {
                    host.refetch_after_write = true;
                    return;
                }
                // If the response contains an epoch that is new to the follower, deliver only the records before that
                // epoch. The start of an epoch must be durable before its records are appended (rule R8).
                let latest = host.raft.iter().flat_map(Raft::epochs).last().map_or(0, |known| known.epoch);
                let new = epoch_markers
                    .iter()
                    .find(|epoch_marker| epoch_marker.epoch > latest)
                    .map_or(Offset::MAX, |new| new.start);
                known = known.min(usize::try_from(new - response.position.offset).unwrap_or(0));
            }
            *seen = spans(response.position.offset, &payload[..known]);
        }
        self.fenced_step(to, envelope, payload);
    }

    /// Delivers a message to host `at`, and checks I18: a message from a superseded incarnation changes no state.
    fn fenced_step(&mut self, at: usize, envelope: Envelope, payload: &[LogRecord]) {
        let from = envelope.from;
        let newest = self.hosts[at].incarnations.entry(from.key).or_insert(from.incarnation);
        let is_fenced = from.incarnation < *newest;
        *newest = from.incarnation.max(*newest);
        let mut twin = self.hosts[at].raft.clone().filter(|_| is_fenced);
        self.step_as(at, Event::Receive(envelope), false, payload);
        // A stale message must change nothing. `twin` is a copy of the replica that did not get it, so both must still
        // be equal. Delivering the message has also handled expired timeouts, so `twin` gets a timer event first.
        twin.iter_mut().for_each(|twin| twin.step(Instant::from_micros(self.now), Event::Timer, &mut Vec::new()));
        if twin.is_some() && format!("{twin:?}") != format!("{:?}", self.hosts[at].raft) {
            self.violated("I18", format!("{} took a message of a fenced start of {}", self.hosts[at].key, from.key));
        }
    }

    /// Simulates a keepalive on every unblocked link; called every 20 ms. Ends the sessions that have been silent for
    /// the session timeout.
    pub(crate) fn update_sessions(&mut self) {
        let timeout = self.plan.settings.session_timeout.as_micros() as u64;
        let count = self.hosts.len();
        for (a, b) in (0..count).flat_map(|a| (0..count).map(move |b| (a, b))).filter(|(a, b)| a != b) {
            let listens = self.hosts[a].raft.is_some() && self.hosts[a].paused_until <= self.now;
            if !listens {
                continue;
            }
            let speaks = self.hosts[b].raft.is_some() && self.hosts[b].paused_until <= self.now;
            let incarnation = self.hosts[b].incarnation;
            // A connection from a superseded incarnation is refused (rule R12).
            let speaks =
                speaks && self.hosts[a].incarnations.get(&self.hosts[b].key).is_none_or(|known| incarnation >= *known);
            let contact = &mut self.contacts[a][b];
            if speaks && !self.network.is_blocked((b, a)) {
                contact.last = self.now;
                if contact.up != Some(incarnation) {
                    contact.up = Some(incarnation);
                    let peer = ReplicaInstance { key: self.hosts[b].key, incarnation };
                    self.hosts[a].incarnations.insert(peer.key, incarnation);
                    self.step(a, Event::SessionUp(peer));
                }
            } else if contact.up.is_some() && self.now.saturating_sub(contact.last) > timeout {
                let last_frame = Instant::from_micros(contact.last);
                contact.up = None;
                let broker = self.hosts[b].key.broker;
                self.step(a, Event::SessionDown { broker, last_frame });
            }
        }
    }

    /// Resets the connections of the crashed host `gone`, so that its peers see the session end at once.
    pub(crate) fn reset_connections(&mut self, gone: usize) {
        for at in 0..self.hosts.len() {
            if at != gone && self.contacts[at][gone].up.is_some() {
                self.contacts[at][gone].up = None;
                let broker = self.hosts[gone].key.broker;
                let last_frame = Instant::from_micros(self.now);
                self.step(at, Event::SessionDown { broker, last_frame });
            }
            self.contacts[gone][at].up = None;
        }
    }

    /// Makes every follower that is not paused resend its fetch, in case the response was lost.
    pub(crate) fn refetch(&mut self) {
        for at in 0..self.hosts.len() {
            let paused = self.hosts[at].paused_until > self.now;
            if !paused && self.hosts[at].raft.as_ref().is_some_and(|raft| raft.fetch().is_some()) {
                self.step(at, Event::Refetch);
            }
        }
    }
}
