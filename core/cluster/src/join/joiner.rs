//! The core of a blank broker, which has no cluster yet. No other core runs until the broker has a cluster and a broker
//! id (membership J2).

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_metadata::PeerAddress;
use millrace_replica::Core;
use millrace_types::{DirectoryId, Instant, Now};

use super::blank::{Binding, Blank, Decision, JoinOptions};
use super::message::{Answer, Answers, Knock};
use super::wait::Wait;

/// The pause between two knocks (join requests) to one address, while the broker makes progress.
const QUICK: Duration = Duration::from_millis(50);

/// The pause between two knocks at one address, after the broker has waited for the same thing for [`PATIENCE`].
const SLOW: Duration = Duration::from_millis(500);

/// How long a broker waits to join before it tells the operator why. Also the least time between two such reports.
const PATIENCE: Duration = Duration::from_secs(3);

/// How often an unchanged reason is reported again.
const REPEAT: Duration = Duration::from_secs(30);

/// An input of [`Joiner`].
#[derive(Debug, Clone)]
pub enum JoinEvent {
    /// The process has started, and `joining.json` is durable.
    Start,
    /// A knock (a request to another broker) was answered or has failed. The host reports this exactly once for each
    /// knock, after a timeout if necessary.
    Answered {
        /// The token of the `Knock` effect.
        token: u64,
        /// The result.
        answers: Answers,
    },
    /// The time of the latest `Timer` effect has come.
    Timer,
}

/// A request of [`Joiner`]. The host completes `Name` and `Bind` before it carries out a later effect or calls the core
/// again, and ends the process if the disk fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JoinEffect {
    /// Send `knock` to every address that `to` resolves to.
    Knock {
        /// Identifies the knock in [`JoinEvent::Answered`].
        token: u64,
        /// A seed, or the seed of a seed.
        to: PeerAddress,
        /// The knock.
        knock: Knock,
    },
    /// Store the directory id of the chosen founder durably in `joining.json`.
    Name(DirectoryId),
    /// Store the cluster id and the broker id durably in `directory.json`, drop this core, and start the broker.
    Bind(Binding),
    /// End the process with this error.
    GiveUp(String),
    /// Tell the operator why the broker still waits.
    Report(Wait),
    /// Deliver [`JoinEvent::Timer`] at this time; replaces the previous timer.
    Timer(Instant),
}

/// Sends knocks (join requests) to the seed addresses until this broker has founded or joined a cluster.
#[derive(Debug, Clone)]
pub struct Joiner {
    blank: Blank,
    /// The token of the knock in progress at each address. One knock at a time keeps the answers in order.
    knocking: BTreeMap<PeerAddress, u64>,
    last_token: u64,
    /// The knock that was sent last. If the knock to send changes, it is sent at once, without waiting for the timer.
    last_knock: Option<Knock>,
    /// The reason for waiting, and since when it holds.
    wait: Option<(Wait, Instant)>,
    /// The last reported reason for waiting, and the time of that report. Before the first report, the time is that of
    /// the `Start` event.
    reported: (Option<Wait>, Instant),
    has_ended: bool,
}

impl Joiner {
    /// Creates the core. Its first event must be [`JoinEvent::Start`].
    #[must_use]
    pub fn new(options: JoinOptions) -> Self {
        Self {
            blank: Blank::new(options),
            knocking: BTreeMap::new(),
            last_token: 0,
            last_knock: None,
            wait: None,
            reported: (None, Instant::ZERO),
            has_ended: false,
        }
    }

    /// Answers another broker's knock. Returns `None` after `Bind` or `GiveUp`, since this core has then finished.
    pub fn answer(&mut self, knock: &Knock) -> Option<Answer> {
        (!self.has_ended).then(|| self.blank.answer(knock))
    }

    /// The reason why the broker waits.
    #[must_use]
    pub fn waits_for(&self) -> Option<&Wait> {
        self.wait.as_ref().map(|(wait, _)| wait)
    }

    fn decide(&mut self, now: Instant, out: &mut Vec<JoinEffect>) {
        match self.blank.decide() {
            Decision::Wait(wait) if self.waits_for() == Some(&wait) => {}
            Decision::Wait(wait) => self.wait = Some((wait, now)),
            Decision::Name(founder) => {
                // The knocks in progress may have been answered before this decision, so their answers must not count.
                self.knocking.clear();
                out.push(JoinEffect::Name(founder));
            }
            Decision::Bind(binding) => {
                self.has_ended = true;
                out.push(JoinEffect::Bind(binding));
            }
            Decision::GiveUp(why) => {
                self.has_ended = true;
                out.push(JoinEffect::GiveUp(why));
            }
        }
    }

    /// Sends a knock to each address that has no result yet, neither an answer nor a failure. Sends it to all addresses
    /// if `again` is set, or if the content of the knock has changed.
    fn knock(&mut self, again: bool, out: &mut Vec<JoinEffect>) {
        let knock = self.blank.knock();
        let again = again || self.last_knock.as_ref() != Some(&knock);
        let targets = self.blank.targets();
        self.knocking.retain(|to, _| targets.contains(&to));
        for to in targets {
            if !self.knocking.contains_key(to) && (again || !self.blank.has_result(to)) {
                self.last_token += 1;
                self.knocking.insert(to.clone(), self.last_token);
                out.push(JoinEffect::Knock { token: self.last_token, to: to.clone(), knock: knock.clone() });
            }
        }
        self.last_knock = Some(knock);
    }

    /// Reports the reason for waiting if that is due, and sets the timer.
    fn pause(&mut self, now: Instant, out: &mut Vec<JoinEffect>) {
        let mut pause = QUICK;
        if let Some((wait, since)) = &self.wait {
            let (reported, at) = &self.reported;
            if now.since(*at) >= if reported.as_ref() == Some(wait) { REPEAT } else { PATIENCE } {
                out.push(JoinEffect::Report(wait.clone()));
                self.reported = (Some(wait.clone()), now);
            }
            if now.since(*since) >= PATIENCE {
                pause = SLOW;
            }
        }
        out.push(JoinEffect::Timer(now.after(pause)));
    }
}

impl Core for Joiner {
    type Event = JoinEvent;
    type Effect = JoinEffect;

    fn step(&mut self, now: Now, event: JoinEvent, out: &mut Vec<JoinEffect>) {
        let now = now.instant;
        let is_timer = !matches!(event, JoinEvent::Answered { .. });
        match event {
            _ if self.has_ended => return,
            JoinEvent::Start => self.reported.1 = now,
            JoinEvent::Timer => {}
            JoinEvent::Answered { token, answers } => {
                let Some((name, _)) = self.knocking.extract_if(.., |_, known| *known == token).next() else { return };
                self.blank.note(name, answers);
            }
        }
        self.decide(now, out);
        if !self.has_ended {
            self.knock(is_timer, out);
            if is_timer {
                self.pause(now, out);
            }
        }
    }
}
