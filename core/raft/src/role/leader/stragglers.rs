//! Keeps a follower out of the in-sync set while it trails the others, and they suffice (rules V3, V4).
//!
//! A follower that is late with one record is *overdue*. It leaves too, but returns as soon as it keeps pace again, so
//! that a stall costs it no probation.
//!
//! A straggler returns after it has stayed within its allowance for 5 s. If it becomes a straggler again within 10
//! minutes, that wait doubles, up to 320 s. A follower whose broker is drained for its disk or links is a straggler at
//! once, and stays one until the broker's symptom (V5) ends.
//!
//! A reachable witness counts towards the majority that must remain in sync only once the straggler's broker is drained
//! for its disk or links. Before that, the leader itself may be the slow one, and the witness would deny its vote to
//! the replica that was left behind. A drained leader removes no straggler, since it needs a successor. When the other
//! replicas no longer suffice, the straggler returns without the wait of V3.
//!
//! With `ack.policy=quorum`, no write waits for a straggler anyway, so it stays in the set. The exception is a
//! partition with a witness, since the witness advances only as far as all in-sync replicas (R14). A leader also does
//! not pause its commits (R26) for a straggler that it does not need.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Doubling, Instant, Offset};

use super::Leader;
use super::watermark::copies_needed;
use crate::identity::ReplicaKey;
use crate::quorum::nth_largest;
use crate::settings::AckPolicy;
use crate::state::State;

/// A follower may always hold a record this much later than the others.
const MIN_ALLOWANCE: Duration = Duration::from_millis(100);
/// The delay beyond the allowance at which a follower is overdue.
const OVERDUE: Duration = Duration::from_millis(300);
/// The most that one record adds to the sum of the delays, so that one stall makes no straggler.
const MAX_SHARE: Duration = Duration::from_millis(400);
/// The sum of the delays beyond the allowance at which a follower is a straggler.
const MAX_EXCESS: Duration = Duration::from_secs(1);
/// How long a straggler must keep pace before it returns. Each relapse doubles that, at most [`MAX_RELAPSES`] times.
const PROBATION: Doubling = Doubling { first: Duration::from_secs(5), longest: Duration::MAX };
const MAX_RELAPSES: u8 = 6;
/// A follower that trails again after this long has no relapse.
const MEMORY: Duration = Duration::from_secs(600);

/// Times how much later than the others a follower holds records, for one offset at a time.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Trailing {
    /// An offset that the follower lacks, and since when the others hold it.
    awaited: Option<(Offset, Instant)>,
    excess: Duration,
    is_overdue: bool,
    is_straggler: bool,
    relapses: u8,
    /// The end of the last probation, or [`Instant::ZERO`].
    returns_at: Instant,
    /// When the wait for `awaited` makes the follower overdue or a straggler.
    leaves_at: Instant,
}

impl Trailing {
    fn observe(&mut self, now: Instant, matched: Option<Offset>, allowance: impl FnOnce() -> Duration) {
        if let Some((offset, since)) = self.awaited {
            let waited = now.since(since);
            let allowance = if waited > MIN_ALLOWANCE { allowance() } else { MIN_ALLOWANCE };
            let excess = (self.excess + counted(waited, allowance)).saturating_sub(allowance);
            self.leaves_at = since.after(allowance + self.patience());
            self.is_overdue |= is_overdue(waited, allowance);
            if excess >= MAX_EXCESS && !self.is_straggler {
                let is_relapse = self.returns_at != Instant::ZERO && now < self.returns_at.after(MEMORY);
                self.relapses = if is_relapse { MAX_RELAPSES.min(self.relapses + 1) } else { 0 };
                self.is_straggler = true;
            }
            if self.is_straggler && waited > allowance {
                self.returns_at = now.after(PROBATION.nth(u32::from(self.relapses)));
            }
            if matched >= Some(offset) {
                self.is_overdue &= waited > allowance;
                self.awaited = None;
                self.excess = if self.is_straggler { Duration::ZERO } else { excess };
            }
        }
        self.is_straggler &= now < self.returns_at;
    }

    fn begin(&mut self, now: Instant, offset: Offset) {
        self.awaited = Some((offset, now));
        self.leaves_at = now.after(MIN_ALLOWANCE + self.patience());
    }

    /// The delay beyond the allowance at which the follower leaves.
    fn patience(&self) -> Duration {
        MAX_EXCESS.saturating_sub(self.excess).min(OVERDUE)
    }

    const fn trails(&self) -> bool {
        self.is_overdue || self.is_straggler
    }

    pub(super) const fn deadline(&self) -> Instant {
        match self.awaited {
            _ if self.is_straggler => self.returns_at,
            Some(_) if !self.is_overdue => self.leaves_at,
            _ => Instant::NEVER,
        }
    }
}

#[mutation(WaitForOverdue => false)]
fn is_overdue(waited: Duration, allowance: Duration) -> bool {
    waited >= allowance + OVERDUE
}

/// The part of the wait for one record that counts towards the sum.
#[mutation(StallMakesStraggler => waited)]
fn counted(waited: Duration, allowance: Duration) -> Duration {
    waited.min(allowance + MAX_SHARE)
}

impl Leader {
    /// Times the in-sync followers, and the stragglers. A replica that catches up after an absence is neither.
    pub(super) fn time_followers(&mut self, now: Instant, state: &State) {
        if state.conditions.is_none() {
            return;
        }
        let end = state.log.end();
        let is_behind = self.progress.values().any(|one| one.matched() < Some(end));
        let held = state.configuration().data_voters().filter_map(|key| self.match_of(key, state));
        let by_enough = if is_behind { nth_largest(held, replicas_needed(state)) } else { None };
        for (key, progress) in self.progress.iter_mut() {
            let matched = progress.matched();
            let trailing = &mut progress.trailing;
            trailing.observe(now, matched, || MIN_ALLOWANCE + 2 * state.speed(*key).distance + 4 * state.usual_flush());
            if !state.sessions.is_up(*key) || !(trailing.trails() || self.in_sync.is_full(*key)) {
                trailing.awaited = None;
            } else if trailing.awaited.is_none()
                && matched < by_enough
                && let Some(offset) = by_enough
            {
                trailing.begin(now, offset);
            }
            trailing.is_overdue &= trailing.awaited.is_some();
        }
    }

    fn is_straggler(&self, key: ReplicaKey, state: &State) -> bool {
        state.is_slow(key) || self.progress.get(&key).is_some_and(|progress| progress.trailing.trails())
    }

    /// Whether the follower has to stay out of the in-sync set. A drained leader excludes none: its own links may be
    /// the cause, and it needs a successor.
    #[mutation(KeepStraggler => false)]
    pub(super) fn excludes(&self, key: ReplicaKey, state: &State) -> bool {
        let members = state.configuration();
        let has_witness = || members.members().any(|key| members.is_witness(key));
        self.is_dispensable(key, state) && (state.settings().ack_policy == AckPolicy::InSync || has_witness())
    }

    /// Whether the follower is a straggler for which no write should wait.
    pub(super) fn is_dispensable(&self, key: ReplicaKey, state: &State) -> bool {
        self.is_straggler(key, state) && !state.is_drained(state.key()) && self.has_enough_without_stragglers(state)
    }

    #[mutation(DropNeededStraggler => true)]
    fn has_enough_without_stragglers(&self, state: &State) -> bool {
        let sound = self.in_sync.members().filter(|key| state.is_reachable(*key) && !self.is_straggler(*key, state));
        sound.count() >= replicas_needed(state)
    }
}

/// The number of data replicas that must stay in sync. A witness stands in for one only after a verdict: the leader may
/// be at fault itself, and the witness would deny its vote to the replica that is left behind.
fn replicas_needed(state: &State) -> usize {
    let members = state.configuration();
    let has_verdict = members.data_voters().any(|key| state.is_slow(key));
    let witnesses = if has_verdict { state.other_voters().filter(|key| members.is_witness(*key)).count() } else { 0 };
    copies_needed(state).max(members.majority().saturating_sub(witnesses))
}
