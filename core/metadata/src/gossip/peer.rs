//! Gossip's state for one other broker, and the rule for when to *greet* it: to send it a SWIM `Announce` message
//! (membership G2).
//!
//! After SWIM has declared a broker down, it needs most of a minute to notice that the broker is back. A new session
//! (TCP link) shows that at once. So this broker greets every broker with which it has a session, until gossip also
//! lists that broker as alive.

use std::time::Duration;

use foca::{Member, State};
use millrace_mutation::mutation;
use millrace_types::Instant;

use super::event::GossipStatus;
use super::identity::Identity;
use super::report::Report;

/// The interval between the first greetings (`Announce` messages) to a broker.
const FAST_ANNOUNCE_INTERVAL: Duration = Duration::from_millis(100);

/// How many greetings are sent at the interval `FAST_ANNOUNCE_INTERVAL`.
const FAST_ANNOUNCES: u32 = 20;

/// The interval between later greetings. It is longer because greetings can go on forever: behind a firewall that
/// blocks UDP, the TCP session is up but no greeting is answered.
const SLOW_ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);

/// How long to search for a registered broker that SWIM does not list, before it counts as down.
///
/// If a broker died before the others started, SWIM never learns of it, and so would never report it as down.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Another registered broker.
#[derive(Debug)]
pub(super) struct Peer {
    /// A copy of the broker's entry in the SWIM member list; `None` until SWIM has learned of the broker.
    member: Option<Member<Identity>>,
    pub(super) report: Option<Report>,
    has_session: bool,
    /// Whether the broker, although listed as down, has sent a datagram since it was last greeted.
    has_spoken: bool,
    /// While SWIM has no entry for the broker: the time from which it counts as down. `None` once an entry exists or
    /// that time has passed.
    searched_until: Option<Instant>,
    /// The number of greetings sent to the broker. Reset when a session begins or ends, and whenever `is_settled`
    /// holds.
    greetings: u32,
    greeted: Option<Instant>,
}

impl Peer {
    pub(super) fn new(now: Instant, has_session: bool) -> Self {
        let searched_until = Some(now.after(SEARCH_TIMEOUT));
        Self { member: None, report: None, has_session, has_spoken: false, searched_until, greetings: 0, greeted: None }
    }

    pub(super) const fn member(&self) -> Option<&Member<Identity>> {
        self.member.as_ref()
    }

    pub(super) fn state(&self) -> Option<State> {
        self.member.as_ref().map(Member::state).or_else(|| self.searched_until.is_none().then_some(State::Down))
    }

    pub(super) fn status(&self) -> Option<GossipStatus> {
        Some(GossipStatus { state: self.state()?, digest: self.report.as_ref().map(|report| report.digest) })
    }

    /// Stores `member`, the broker's current entry in the SWIM member list. Returns whether it differs from the stored
    /// entry.
    pub(super) fn list(&mut self, member: &Member<Identity>) -> bool {
        let is_changed = self.member.replace(member.clone()).as_ref() != Some(member);
        self.searched_until = None;
        if self.is_settled() {
            self.greetings = 0;
            self.has_spoken = false;
        }
        is_changed
    }

    pub(super) const fn set_session(&mut self, is_up: bool) {
        self.has_session = is_up;
        self.greetings = 0;
    }

    /// Records that the broker has sent a datagram. If the broker is listed as down, this triggers a greeting, because
    /// nothing else would tell the broker that it was declared down.
    pub(super) fn note_datagram(&mut self) {
        self.has_spoken |= self.state() == Some(State::Down);
    }

    /// Stops searching for a broker without a SWIM entry once the deadline has passed; the broker then counts as down.
    /// Returns whether this call ended the search.
    pub(super) fn end_search(&mut self, now: Instant) -> bool {
        self.searched_until.take_if(|until| *until <= now).is_some()
    }

    /// Whether SWIM lists the broker as alive, and a report has arrived from the listed process or a newer one.
    fn is_settled(&self) -> bool {
        let (Some(member), Some(report)) = (&self.member, &self.report) else { return false };
        member.state() == State::Alive && report.process >= member.id().process
    }

    /// Whether to greet the broker, that is, to send it `Announce`. A broker with a session is greeted until it is
    /// listed as alive and its report has arrived (membership G2).
    ///
    /// A broker that sends datagrams while listed as down is greeted too.
    #[mutation(NoWakeBySession => self.has_spoken || (self.has_session && self.member.is_none()))]
    pub(super) fn needs_greeting(&self) -> bool {
        self.has_spoken || (self.has_session && !self.is_settled())
    }

    /// When the next greeting is due. If the broker has neither a SWIM entry nor a session, the greeting goes to some
    /// live broker instead, to get that broker's member list.
    pub(super) fn next_greeting(&self) -> Instant {
        let interval = match self.needs_greeting() {
            true if self.greetings < FAST_ANNOUNCES => FAST_ANNOUNCE_INTERVAL,
            true => SLOW_ANNOUNCE_INTERVAL,
            false if self.searched_until.is_some() => SLOW_ANNOUNCE_INTERVAL,
            false => return Instant::NEVER,
        };
        self.greeted.map_or(Instant::ZERO, |at| at.after(interval))
    }

    pub(super) const fn note_greeting(&mut self, now: Instant) {
        self.greeted = Some(now);
        self.greetings = self.greetings.saturating_add(1);
        self.has_spoken = false;
    }

    pub(super) fn deadline(&self) -> Instant {
        self.next_greeting().min(self.searched_until.unwrap_or(Instant::NEVER))
    }
}
