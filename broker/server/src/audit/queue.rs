//! The events that wait for the audit file, and the decision whether an event is written, counted or dropped.
//!
//! Time is divided into windows. The first occurrence of an event in a window gets a line. Its repeats are counted, and
//! get one more line when the window ends. Each kind of event has bounds of its own, so unauthenticated clients who
//! fail to log in cannot displace the record of a change.
//!
//! A thread flushes the file five times a second, and waits 5 s after a failure.
//!
//! In 10 s, at most 500 different failed logins and 500 different denials get a line. At most 100 of each may come from
//! one IP address.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_node::audit::{AuditEvent, Decision};
use millrace_types::{Instant, Now, Principal, Timestamp};

/// The length of a window.
pub(super) const WINDOW: Duration = Duration::from_secs(10);

/// The most different events of one kind of refusal in a window. This bounds the rate at which refusals grow the file.
pub(super) const MAX_REFUSALS: usize = 500;

/// The most different events of one kind of refusal from one address in a window. One client cannot hide the others.
pub(super) const REFUSALS_PER_HOST: usize = 100;

/// The most different logins of one user in a window. Further ones are counted without their address and client id.
pub(super) const LOGINS_PER_USER: usize = 10;

/// The most lines of one kind that wait for the disk, and the most allowed operations whose repeats are counted.
pub(super) const WAITING: usize = 10_000;

/// One line of the audit log.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) time: Timestamp,
    pub(super) event: AuditEvent,
    /// The number of occurrences that this line stands for.
    pub(super) count: u64,
}

/// The lines for one write, and the number of events that were dropped in the windows that have ended.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) entries: Vec<Entry>,
    pub(super) dropped: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    FailedLogin,
    Login,
    Denied,
    Allowed,
    Changed,
}

impl Kind {
    const fn of(event: &AuditEvent) -> Self {
        match event.decision {
            Decision::LoggedIn { .. } => Self::Login,
            Decision::LoginFailed { .. } => Self::FailedLogin,
            Decision::Access { allowed: false, .. } => Self::Denied,
            Decision::Access { allowed: true, .. } => Self::Allowed,
            Decision::Changed { .. } => Self::Changed,
        }
    }
}

/// The state of one kind of event.
#[derive(Debug, Default)]
struct Lane {
    /// The number of this kind's lines that wait for the disk.
    waiting: usize,
    /// The events of this window, each with the number of its repeats and the time of the last one.
    seen: BTreeMap<AuditEvent, (u64, Timestamp)>,
    /// The number of events in `seen` for each client address.
    hosts: BTreeMap<Arc<str>, usize>,
    /// The number of logins of each user that were new in this window.
    logins: BTreeMap<Principal, usize>,
}

impl Lane {
    /// Whether a refusal from `host` that is new in this window may get a line.
    fn admits_refusal(&self, host: &str) -> bool {
        self.seen.len() < MAX_REFUSALS && self.hosts.get(host).is_none_or(|events| *events < REFUSALS_PER_HOST)
    }
}

/// The bounded queue of the audit log.
#[derive(Debug, Default)]
pub(super) struct Queue {
    entries: Vec<Entry>,
    lanes: BTreeMap<Kind, Lane>,
    window_start: Option<Instant>,
    dropped: u64,
}

impl Queue {
    /// Adds an event. Returns `false` if it was dropped.
    pub(super) fn push(&mut self, now: Now, mut event: AuditEvent) -> bool {
        self.window_start.get_or_insert(now.instant);
        let kind = Kind::of(&event);
        let lane = self.lanes.entry(kind).or_default();
        if kind == Kind::Login && !lane.seen.contains_key(&event) {
            if lane.seen.len() >= WAITING {
                self.dropped += 1;
                return false;
            }
            let logins = lane.logins.entry(event.principal.clone()).or_default();
            *logins += 1;
            if *logins > LOGINS_PER_USER {
                event.host = "*".into();
                event.client_id = String::new();
                event.request = String::new();
            }
        }
        if let Some((repeats, last)) = lane.seen.get_mut(&event) {
            *repeats += 1;
            *last = now.wall;
            return true;
        }
        let is_refusal = matches!(kind, Kind::FailedLogin | Kind::Denied);
        if lane.waiting >= WAITING || is_refusal && !lane.admits_refusal(&event.host) {
            self.dropped += 1;
            return false;
        }
        // A change is never counted as a repeat, since the order of changes decides their result.
        if kind != Kind::Changed && lane.seen.len() < WAITING {
            *lane.hosts.entry(Arc::clone(&event.host)).or_default() += 1;
            lane.seen.insert(event.clone(), (0, now.wall));
        }
        lane.waiting += 1;
        self.entries.push(Entry { time: now.wall, event, count: 1 });
        true
    }

    /// Takes the waiting lines. The counts of the window are included if it is over, or if `is_last` is set.
    pub(super) fn take(&mut self, now: Now, is_last: bool) -> Batch {
        let mut entries = std::mem::take(&mut self.entries);
        self.lanes.values_mut().for_each(|lane| lane.waiting = 0);
        if self.window_start.take_if(|start| is_last || now.instant.since(*start) >= WINDOW).is_none() {
            return Batch { entries, dropped: 0 };
        }
        let seen = std::mem::take(&mut self.lanes).into_values().flat_map(|lane| lane.seen);
        let repeated = seen.filter(|(_, (repeats, _))| *repeats > 0);
        entries.extend(repeated.map(|(event, (count, time))| Entry { time, event, count }));
        Batch { entries, dropped: std::mem::take(&mut self.dropped) }
    }
}
