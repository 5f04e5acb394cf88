//! The stream of updates to one broker: all entries when the session begins, then each change.
//!
//! The initial list and later changes use one mechanism: each change of an entry gets the next version number, and
//! entries are sent in version order, starting from version 0. The number of updates in flight is bounded, so a slow
//! receiver gets fewer and larger updates.

use std::collections::VecDeque;

use millrace_types::BrokerId;

use super::codec::{LeadersMessage, MAX_ENTRIES};
use super::event::LeadersEffect;
use super::owned::OwnLeaderships;

/// The maximum number of unacknowledged updates to one broker.
const WINDOW: usize = 4;

/// Sends this broker's leadership updates to one peer.
///
/// Invariant: `known <= sent`.
#[derive(Debug)]
pub(super) struct Sender {
    to: BrokerId,
    stream: u64,
    /// All entries up to this version have been sent.
    sent: u64,
    /// The peer has acknowledged all entries up to this version.
    known: u64,
    /// Whether the initial list of the partitions that this broker leads has been sent in full.
    complete: bool,
    next: u64,
    /// The unacknowledged updates, as (update number, version of its last entry).
    in_flight: VecDeque<(u64, u64)>,
}

impl Sender {
    pub(super) const fn new(to: BrokerId, stream: u64) -> Self {
        Self { to, stream, sent: 0, known: 0, complete: false, next: 0, in_flight: VecDeque::new() }
    }

    /// Records that the receiver has acknowledged all updates up to `number`.
    pub(super) fn ack(&mut self, stream: u64, number: u64) {
        if stream != self.stream {
            return;
        }
        while let Some((_, upto)) = self.in_flight.pop_front_if(|(first, _)| *first <= number) {
            self.known = upto;
        }
    }

    /// Returns the version up to which the peer has acknowledged all entries.
    pub(super) const fn known(&self) -> u64 {
        self.known
    }

    /// Sends changed entries until the limit of unacknowledged updates is reached.
    pub(super) fn advance(&mut self, owned: &OwnLeaderships, out: &mut Vec<LeadersEffect>) {
        while self.in_flight.len() < WINDOW && !(self.complete && owned.is_unchanged_since(self.sent)) {
            let (entries, upto) = owned.since(self.sent, MAX_ENTRIES);
            self.sent = upto;
            let complete = !self.complete && owned.is_unchanged_since(upto);
            self.complete |= complete;
            let update = LeadersMessage::Update { stream: self.stream, number: self.next, complete, entries };
            self.in_flight.push_back((self.next, upto));
            self.next += 1;
            out.push(LeadersEffect::Send { to: self.to, message: update.encode() });
        }
    }
}
