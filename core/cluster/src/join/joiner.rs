//! The core of an unformatted broker, which has no cluster yet. No other core runs until the broker has a cluster and a
//! broker id (membership J2).
//!
//! The broker reports itself alive but not ready. An unformatted broker answers with its directory id, its seeds, and
//! what it has found at each seed.
//!
//! The founder's `directory.json` holds the founding set, so the cluster begins closed even after a crash.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_metadata::PeerAddress;
use millrace_replica::Core;
use millrace_types::{DirectoryId, Instant, Now};

use super::message::{Answer, Answers, DiscoveryRequest};
use super::unformatted::{Binding, Decision, JoinOptions, Unformatted};
use super::wait::JoinBlocker;

/// The pause between two discovery requests to one address, while the broker makes progress.
const SHORT_PAUSE: Duration = Duration::from_millis(50);

/// The pause between two discovery requests to one address, after the broker has waited for the same thing for
/// [`TIMEOUT`].
const LONG_PAUSE: Duration = Duration::from_millis(500);

/// How long a broker waits to join before it tells the operator why. Also the least time between two such reports.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How often an unchanged reason is reported again.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// An input of [`Joiner`].
#[derive(Debug, Clone)]
pub enum JoinEvent {
    /// The process has started, and `joining.json` is durable.
    Start,
    /// A discovery request was answered or has failed. The host reports this exactly once for each
    /// discovery request, after a timeout if necessary.
    Answered {
        /// The token of the `DiscoveryRequest` effect.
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
    /// Send `discovery` to every address that `to` resolves to.
    DiscoveryRequest {
        /// Identifies the discovery request in [`JoinEvent::Answered`].
        token: u64,
        /// A seed, or the seed of a seed.
        to: PeerAddress,
        /// The discovery request.
        discovery: DiscoveryRequest,
    },
    /// Store the directory id of the chosen founder durably in `joining.json`.
    Name(DirectoryId),
    /// Store the cluster id and the broker id durably in `directory.json`, drop this core, and start the broker.
    Bind(Binding),
    /// End the process with this error.
    GiveUp(String),
    /// Tell the operator why the broker still waits.
    Report(JoinBlocker),
    /// Deliver [`JoinEvent::Timer`] at this time; replaces the previous timer.
    Timer(Instant),
}

/// Sends discovery requests to the seed addresses until this broker has founded or joined a cluster.
#[derive(Debug, Clone)]
pub struct Joiner {
    unformatted: Unformatted,
    /// The token of the discovery request in progress at each address. One at a time keeps the answers in order.
    pending: BTreeMap<PeerAddress, u64>,
    last_token: u64,
    /// The discovery request that was sent last. If the request changes, it is sent at once, without waiting for the
    /// timer.
    last_discovery: Option<DiscoveryRequest>,
    /// The reason for waiting, and since when it holds.
    wait: Option<(JoinBlocker, Instant)>,
    /// The last reported reason for waiting, and the time of that report. Before the first report, the time is that of
    /// the `Start` event.
    reported: (Option<JoinBlocker>, Instant),
    has_ended: bool,
}

impl Joiner {
    /// Creates the core. Its first event must be [`JoinEvent::Start`].
    #[must_use]
    pub fn new(options: JoinOptions) -> Self {
        Self {
            unformatted: Unformatted::new(options),
            pending: BTreeMap::new(),
            last_token: 0,
            last_discovery: None,
            wait: None,
            reported: (None, Instant::ZERO),
            has_ended: false,
        }
    }

    /// Answers another broker's discovery request. Returns `None` after `Bind` or `GiveUp`, since this core has then
    /// finished.
    pub fn answer(&mut self, discovery: &DiscoveryRequest) -> Option<Answer> {
        (!self.has_ended).then(|| self.unformatted.answer(discovery))
    }

    /// The reason why the broker waits.
    #[must_use]
    pub fn waits_for(&self) -> Option<&JoinBlocker> {
        self.wait.as_ref().map(|(wait, _)| wait)
    }

    fn decide(&mut self, now: Instant, out: &mut Vec<JoinEffect>) {
        match self.unformatted.decide() {
            Decision::Wait(wait) if self.waits_for() == Some(&wait) => {}
            Decision::Wait(wait) => self.wait = Some((wait, now)),
            Decision::Name(founder) => {
                // The discovery requests in progress may have been answered before this decision, so their answers must
                // not count.
                self.pending.clear();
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

    /// Sends a discovery request to each address that has no result yet, neither an answer nor a failure. Sends it to
    /// all addresses if `again` is set, or if the content of the discovery request has changed.
    fn send_requests(&mut self, again: bool, out: &mut Vec<JoinEffect>) {
        let discovery = self.unformatted.discovery();
        let again = again || self.last_discovery.as_ref() != Some(&discovery);
        let targets = self.unformatted.targets();
        self.pending.retain(|to, _| targets.contains(&to));
        for to in targets {
            if !self.pending.contains_key(to) && (again || !self.unformatted.has_result(to)) {
                self.last_token += 1;
                self.pending.insert(to.clone(), self.last_token);
                out.push(JoinEffect::DiscoveryRequest {
                    token: self.last_token,
                    to: to.clone(),
                    discovery: discovery.clone(),
                });
            }
        }
        self.last_discovery = Some(discovery);
    }

    /// Reports the reason for waiting if that is due, and sets the timer.
    fn pause(&mut self, now: Instant, out: &mut Vec<JoinEffect>) {
        let mut pause = SHORT_PAUSE;
        if let Some((wait, since)) = &self.wait {
            let (reported, at) = &self.reported;
            if now.since(*at) >= if reported.as_ref() == Some(wait) { REPORT_INTERVAL } else { TIMEOUT } {
                out.push(JoinEffect::Report(wait.clone()));
                self.reported = (Some(wait.clone()), now);
            }
            if now.since(*since) >= TIMEOUT {
                pause = LONG_PAUSE;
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
                let Some((address, _)) = self.pending.extract_if(.., |_, known| *known == token).next() else {
                    return;
                };
                self.unformatted.note(address, answers);
            }
        }
        self.decide(now, out);
        if !self.has_ended {
            self.send_requests(is_timer, out);
            if is_timer {
                self.pause(now, out);
            }
        }
    }
}
