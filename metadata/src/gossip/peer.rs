//! The knowledge about one other broker, and the rule for when to greet it (membership G2).
//!
//! SWIM alone needs most of a minute to find a broker that it has declared down. A session shows at once that the
//! broker is back. So this broker greets it with an announcement until both agree.

use std::time::Duration;

use foca::{Member, State};
use millrace_mutation::mutation;
use millrace_types::Instant;

use super::event::Standing;
use super::identity::Identity;
use super::report::Report;

/// The interval of the first greetings.
const EAGER: Duration = Duration::from_millis(100);

/// The number of greetings at that interval.
const EAGER_GREETINGS: u32 = 20;

/// The interval of later greetings. A firewall that lets only TCP pass keeps them going for ever.
const PATIENT: Duration = Duration::from_millis(500);

/// A registered broker that no living broker lists for this time counts as down. It may have died before they started.
const SEARCH: Duration = Duration::from_secs(10);

/// Another registered broker.
#[derive(Debug)]
pub(super) struct Peer {
    /// Its entry in the failure detector.
    member: Option<Member<Identity>>,
    pub(super) report: Option<Report>,
    has_session: bool,
    /// Whether a datagram has arrived from it since the last greeting, although it is listed as down.
    has_spoken: bool,
    /// The end of the search for a broker without an entry; `None` once the search is over.
    searched_until: Option<Instant>,
    /// The greetings since the two last agreed, or since the session began.
    greetings: u32,
    greeted: Option<Instant>,
}

impl Peer {
    pub(super) fn new(now: Instant, has_session: bool) -> Self {
        let searched_until = Some(now.after(SEARCH));
        Self { member: None, report: None, has_session, has_spoken: false, searched_until, greetings: 0, greeted: None }
    }

    pub(super) const fn member(&self) -> Option<&Member<Identity>> {
        self.member.as_ref()
    }

    pub(super) fn state(&self) -> Option<State> {
        self.member.as_ref().map(Member::state).or_else(|| self.searched_until.is_none().then_some(State::Down))
    }

    pub(super) fn standing(&self) -> Option<Standing> {
        Some(Standing { state: self.state()?, digest: self.report.as_ref().map(|report| report.digest) })
    }

    /// Copies the entry of the failure detector. Returns whether it has changed.
    pub(super) fn list(&mut self, member: &Member<Identity>) -> bool {
        let is_news = self.member.replace(member.clone()).as_ref() != Some(member);
        self.searched_until = None;
        if self.is_settled() {
            (self.greetings, self.has_spoken) = (0, false);
        }
        is_news
    }

    pub(super) const fn set_session(&mut self, is_up: bool) {
        (self.has_session, self.greetings) = (is_up, 0);
    }

    /// Notes a datagram of the broker. If it is listed as down, only a greeting tells it so.
    pub(super) fn note_datagram(&mut self) {
        self.has_spoken |= self.state() == Some(State::Down);
    }

    /// Ends the search if its time is over. Returns whether it has ended now.
    pub(super) fn end_search(&mut self, now: Instant) -> bool {
        self.searched_until.take_if(|until| *until <= now).is_some()
    }

    /// Whether the broker is alive, and its report is of the process that is listed.
    fn is_settled(&self) -> bool {
        let (Some(member), Some(report)) = (&self.member, &self.report) else { return false };
        member.state() == State::Alive && report.process >= member.id().process
    }

    /// Membership G2: a broker with a session is greeted until gossip lists it as alive.
    #[mutation(NoWakeBySession => self.has_spoken || (self.has_session && self.member.is_none()))]
    pub(super) fn needs_greeting(&self) -> bool {
        self.has_spoken || (self.has_session && !self.is_settled())
    }

    /// The time of the next greeting. While the broker is searched without a session, a third broker gets it.
    pub(super) fn next_greeting(&self) -> Instant {
        let interval = match self.needs_greeting() {
            true if self.greetings < EAGER_GREETINGS => EAGER,
            true => PATIENT,
            false if self.searched_until.is_some() => PATIENT,
            false => return Instant::NEVER,
        };
        self.greeted.map_or(Instant::ZERO, |at| at.after(interval))
    }

    pub(super) const fn note_greeting(&mut self, now: Instant) {
        (self.greeted, self.greetings, self.has_spoken) = (Some(now), self.greetings.saturating_add(1), false);
    }

    pub(super) fn deadline(&self) -> Instant {
        self.next_greeting().min(self.searched_until.unwrap_or(Instant::NEVER))
    }
}
