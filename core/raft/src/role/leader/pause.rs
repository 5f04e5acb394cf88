//! Lets the commit wait once for a replica that keeps pace, but is always a little behind it (rule R26).
//!
//! A replica joins the in-sync replicas, or the voters, only at a moment at which it holds all committed records. Under
//! steady load, one that is farther away or flushes more slowly than the others would never see such a moment.
//!
//! To test whether a replica keeps pace, the leader notes its commit offset, and checks whether the replica reaches the
//! noted offset within the time `provisional` (500 ms). The leader also pauses when it has had to refuse a change of
//! the members, since such a change needs enough voters with all committed records (R15).

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, Offset};

use super::Leader;
use crate::identity::ReplicaKey;
use crate::state::State;

/// The time between two pauses is this many times the first one, and at least [`MIN_REST`].
const REST_FACTOR: u32 = 10;
const MIN_REST: Duration = Duration::from_millis(100);
/// A pause that has reached its target lasts for the host's present turn, in which it can change the members.
const FINAL_TURN_TIME: Duration = Duration::from_micros(1);

/// The pauses of one leader.
#[derive(Debug, Clone, Default)]
pub(super) struct Pauses {
    running: Option<Pause>,
    /// No pause begins before this time.
    rest_until: Instant,
    /// Whether a change of the members was refused since the last pause.
    is_wanted: bool,
}

#[derive(Debug, Clone, Copy)]
struct Pause {
    /// Neither the commit nor the witness passes this offset.
    target: Offset,
    since: Instant,
    until: Instant,
    /// Whether all replicas that keep pace hold the target.
    is_reached: bool,
}

/// Tries whether a pause would succeed, without making one. So a replica that hangs, or is far behind, causes none.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PauseTrial {
    /// The commit that the replica has to reach, and by when.
    trial: Option<(Offset, Instant)>,
    /// Whether it has reached the last one in time.
    is_kept: bool,
}

impl PauseTrial {
    fn observe(&mut self, now: Instant, matched: Option<Offset>, next: (Offset, Instant)) {
        let (target, until) = *self.trial.get_or_insert(next);
        if matched >= Some(target) || until < now {
            *self = Self { trial: Some(next), is_kept: now <= until };
        }
    }

    #[mutation(PauseForAnyReplica => true)]
    fn is_kept(self) -> bool {
        self.is_kept
    }
}

impl Pauses {
    /// Lowers `offset` to the target of a pause.
    pub(super) fn limit(&self, offset: Option<Offset>) -> Option<Offset> {
        self.running.map_or(offset, |pause| offset.min(Some(pause.target)))
    }

    pub(super) fn deadline(&self) -> Instant {
        self.running.map_or(Instant::NEVER, |pause| pause.until)
    }
}

impl Leader {
    pub(crate) const fn want_pause(&mut self) {
        self.pauses.is_wanted = true;
    }

    /// Whether the commit waits, and all replicas that keep pace hold it.
    pub(crate) fn is_pause_reached(&self) -> bool {
        self.pauses.running.is_some_and(|pause| pause.is_reached)
    }

    /// Ends a pause that is over, and begins one if the commit is about to leave a waiting replica behind.
    #[mutation(OutrunNewcomer)]
    pub(super) fn pause_for_newcomers(&mut self, now: Instant, state: &State) {
        if let Some(pause) = self.pauses.running.take_if(|pause| pause.until <= now) {
            self.pauses.rest_until = now.after(rest_after(now.since(pause.since)));
        }
        let until = || now.after(state.proving_time());
        let has_outsider = self.progress.len() >= self.in_sync.len();
        if has_outsider && let Some(commit) = self.commit {
            let goal = (commit, until());
            for (_, progress) in self.progress.iter_mut() {
                progress.pace.observe(now, progress.matched(), goal);
            }
        }
        if (has_outsider || self.pauses.is_wanted)
            && let Some(target) = self.due_target(now, state)
        {
            self.pauses.running = Some(Pause { target, since: now, until: until(), is_reached: false });
            self.pauses.is_wanted = false;
        }
        if let Some(pause) = self.pauses.running.filter(|pause| !pause.is_reached)
            && self.awaited_by_pause(pause.target, state).next().is_none()
        {
            self.pauses.running = Some(Pause { until: now.after(FINAL_TURN_TIME), is_reached: true, ..pause });
        }
    }

    /// The target of a pause that has to begin now.
    fn due_target(&self, now: Instant, state: &State) -> Option<Offset> {
        if self.pauses.running.is_some() || now < self.pauses.rest_until {
            return None;
        }
        let target = self.commit?.max(self.sent_to_witness.unwrap_or(0));
        let is_needed =
            self.awaited_by_pause(target, state).any(|key| self.pauses.is_wanted || !self.in_sync.contains(key));
        (is_needed && self.held_by_majority(state.configuration(), state) > self.commit).then_some(target)
    }

    /// The members with a log that keep pace, and lack records below `target`.
    fn awaited_by_pause<'a>(&'a self, target: Offset, state: &'a State) -> impl Iterator<Item = ReplicaKey> + 'a {
        let members = state.configuration();
        let behind = self.progress.iter().filter(move |(key, progress)| {
            progress.matched().is_some_and(|matched| matched < target)
                && (progress.pace.is_kept() || self.in_sync.contains(**key))
                && !self.is_dispensable(**key, state)
        });
        let keys = behind.map(|(key, _)| *key);
        keys.filter(|key| members.is_member(*key) && !members.is_witness(*key) && state.sessions.is_up(*key))
    }
}

/// A learner whose promotion is blocked thus costs a tenth of the time.
#[mutation(PauseWithoutRest => Duration::ZERO)]
fn rest_after(pause: Duration) -> Duration {
    (pause * REST_FACTOR).max(MIN_REST)
}
