//! A replica's current epoch, its vote in that epoch, and the number of elections since the last known leader.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Doubling, Instant, LeaderEpoch};

use crate::identity::ReplicaKey;

/// The cap on the election timeout as it backs off. A longer configured timeout takes precedence.
const TIMEOUT_MAX: Duration = Duration::from_secs(1);
/// The election timeout doubles at most this many times, once per election without a winner.
const LOST_ELECTIONS_MAX: u32 = 10;

/// Returns the factor of the pause after a request that has gone `unanswered` so many times in a row.
///
/// A reachable broker that does not answer is starting or overloaded. Thousands of partitions that repeat their requests
/// at a fixed rate would keep it so.
pub(crate) fn restraint(unanswered: u32) -> u32 {
    1 << unanswered.saturating_sub(2).min(3)
}

/// The epoch and the vote, which are durable before any message is sent in that epoch (rule R3).
#[derive(Debug, Clone)]
pub(crate) struct ElectionState {
    epoch: LeaderEpoch,
    voted_for: Option<ReplicaKey>,
    /// The newest epoch with a known leader, or the epoch restored at startup. Each later epoch is an election without
    /// a winner.
    led: LeaderEpoch,
    /// The time since which this replica has had no leader although a majority was reachable.
    leaderless_since: Option<Instant>,
    /// The pre-vote rounds in a row that no voter has answered.
    unanswered: u32,
}

impl ElectionState {
    pub(crate) const fn new(epoch: LeaderEpoch, voted_for: Option<ReplicaKey>) -> Self {
        Self { epoch, voted_for, led: epoch, leaderless_since: None, unanswered: 0 }
    }

    pub(crate) const fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub(crate) const fn voted_for(&self) -> Option<ReplicaKey> {
        self.voted_for
    }

    pub(crate) const fn enter(&mut self, epoch: LeaderEpoch, voted_for: Option<ReplicaKey>) {
        self.epoch = epoch;
        self.voted_for = voted_for;
    }

    /// Records that the current epoch has a known leader.
    pub(crate) const fn leader_found(&mut self) {
        self.led = self.epoch;
        self.leaderless_since = None;
        self.unanswered = 0;
    }

    /// Whether the partition has never had a leader, as far as this replica knows.
    pub(crate) const fn was_never_led(&self) -> bool {
        self.led == 0
    }

    /// Whether this replica has voted, for itself or another, in an election that may still be won.
    pub(crate) const fn has_open_election(&self) -> bool {
        self.epoch > self.led && self.voted_for.is_some()
    }

    /// The election timeout. It starts at `base` and doubles after each election without a winner.
    ///
    /// The backoff has two reasons. First, an unclean recovery needs all votes, so it fails if a second voter times out
    /// and becomes a candidate (rule R13). Second, on a slow disk, persisting a vote may take longer than `base` (rule
    /// R16).
    pub(crate) fn timeout(&self, base: Duration) -> Duration {
        let timeouts = Doubling { first: base, longest: base.max(TIMEOUT_MAX) };
        timeouts.nth(self.lost_elections().min(LOST_ELECTIONS_MAX))
    }

    #[mutation(NoTimeout => 0)]
    fn lost_elections(&self) -> u32 {
        let lost = self.epoch.saturating_sub(self.led.saturating_add(1));
        u32::try_from(lost).unwrap_or(0)
    }

    /// Notes the end of a pre-vote round that no voter has answered.
    pub(crate) const fn count_unanswered_round(&mut self) {
        self.unanswered = self.unanswered.saturating_add(1);
    }

    /// Notes a reason to expect answers to the next pre-vote round, such as an answer or a new session.
    pub(crate) const fn expect_answers(&mut self) {
        self.unanswered = 0;
    }

    /// The factor of the pause after a lost election.
    pub(crate) fn restraint(&self) -> u32 {
        restraint(self.unanswered)
    }

    /// Starts measuring the time without a leader at `now`, unless the measurement is already running.
    pub(crate) fn begin_leaderless(&mut self, now: Instant) {
        self.leaderless_since.get_or_insert(now);
    }

    pub(crate) const fn end_leaderless(&mut self) {
        self.leaderless_since = None;
    }

    /// Whether the partition has been without a leader for at least `timeout`.
    pub(crate) fn was_leaderless_for(&self, timeout: Duration, now: Instant) -> bool {
        self.leaderless_since.is_some_and(|since| since.after(timeout) <= now)
    }
}
