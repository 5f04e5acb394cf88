//! Whether a replica may ask for votes, and how long it waits before it does (rules R13, R16).
//!
//! Rule R16 has these details:
//!
//! - A replica asks for pre-votes only when it does not lead. So a follower that gets such a request from its own
//!   leader stops following it.
//! - A candidate does not give up at the first denial. The denying voter may still reach a leader that the majority has
//!   lost.
//! - A voter that denies a pre-vote because its own log is ahead of the candidate's starts an election itself, unless
//!   it has voted in an election that may still be won.
//! - From the third round of pre-votes that no voter answers, the pause before the next round doubles, up to eight
//!   times its usual length. So does the pause between a leader's unanswered announcements (R17). This gives an
//!   overloaded broker time to work off its requests.
//! - Each replica has its own, unrelated sequence of random numbers. Two replicas with overlapping sequences could draw
//!   the same waits, and split the votes for ever.
//! - The measured times of round trips and flushes are added to the timeout (V2).
//!
//! The preferred leader of a new partition campaigns first. The other voters wait for two election timeouts (600 ms),
//! plus a delay that grows with their place in the list of voters. If the preferred leader is unreachable, 20 ms
//! replace the two timeouts. Each of these voters also sends the preferred leader a pre-vote request. That makes the
//! preferred leader ask for votes at once, in case its earlier request was lost.
//!
//! A partial copy is a replica whose compared offset is above its log end. It starts no election (rule K13), except in
//! three cases:
//!
//! - It is the only voter with data.
//! - The operator has set `unclean.recovery.strategy=after:N`.
//! - It is recovering (R11), and was not in the middle of a copy that could resume. Its log may then be short only
//!   because a power loss took its end. All voters can be in that state, and one of them has to lead.
//!
//! One case is not covered. Suppose that a recovery gives up only a transaction's marker, so that the transaction can
//! end differently the second time. A partial copy that had not reached the marker follows the new leader without a
//! truncation, and so keeps its log. That log still lacks the records that its source compacted away because of the
//! transaction's first outcome.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, Random, restore_epoch};

use super::State;
use crate::identity::ReplicaKey;
use crate::message::VoteRequest;
use crate::settings::UncleanRecovery;

impl State {
    /// Whether the replica may start an election. Among other things it must reach a majority, or it could not win.
    pub(crate) fn may_campaign(&self) -> bool {
        let can_lead = self.takes_part() && !self.is_ineligible && !self.is_busy() && !self.withholds_partial_copy();
        let may_have_lost = self.is_recovering() && !self.may_give_up_records();
        can_lead && !may_have_lost && self.is_data_voter() && self.has_epochs_left() && self.reaches_majority()
    }

    /// Whether the replica starts no election because it is in the middle of copying a compacted log (compaction K13).
    ///
    /// It lacks the values that its source has dropped, and also the later records for which they were dropped. Only a
    /// recovery could elect it, and the other survivors would then drop those values too. An operator overrides this by
    /// leaving no other data voter, or by `UncleanRecovery::After`.
    #[mutation(ElectPartialCopy => false)]
    pub(crate) fn withholds_partial_copy(&self) -> bool {
        // A log that has lost its end is short too. All voters may be in that state, and one of them has to lead.
        let is_copy = !self.is_recovering() || self.copying.prefix().is_some();
        self.copying.own().compared > self.log.end()
            && is_copy
            && !matches!(self.settings.unclean_recovery, UncleanRecovery::After(_))
            && self.configuration().data_voters().any(|key| key != self.me.key)
    }

    /// Whether this replica's own configuration lists it as a data voter. Only data voters start elections (rule R15).
    #[mutation(CampaignOutside => true)]
    fn is_data_voter(&self) -> bool {
        self.configuration().is_data_voter(self.me.key)
    }

    /// Whether a handover to this replica would fail, since a cut link keeps it from the votes (rule V6).
    pub(crate) fn lacks_votes(&self) -> bool {
        self.conditions.is_some() && self.is_data_voter() && !self.reaches_majority()
    }

    fn reaches_majority(&self) -> bool {
        let voters = &self.configuration().voters;
        let reachable = voters.iter().filter(|voter| self.is_reachable(voter.key)).count();
        reachable >= self.configuration().majority()
    }

    /// Whether an election may give up acknowledged records when too few voters have intact logs (rule R13).
    ///
    /// The `Manual` strategy forbids that, except in the first election after an operator has forced a configuration.
    /// That election is recognized by epoch 0 in the configuration's id: the first leader replaces the 0 with its own
    /// epoch.
    #[mutation(AskNoOperator => true)]
    pub(crate) fn may_give_up_records(&self) -> bool {
        self.configuration().id.is_forced() || self.settings.unclean_recovery != UncleanRecovery::Manual
    }

    /// Whether the timeout of `UncleanRecovery::After` has expired, so that a majority may elect a leader without the
    /// missing voters (rule R13).
    #[mutation(GiveUpAtOnce => matches!(self.settings.unclean_recovery, UncleanRecovery::After(_)))]
    pub(crate) fn has_stopped_waiting_for_all(&self, now: Instant) -> bool {
        let UncleanRecovery::After(timeout) = self.settings.unclean_recovery else { return false };
        self.election.was_leaderless_for(timeout, now)
    }

    /// Whether the partition is new as far as this replica knows: it has seen no election and no forced configuration.
    fn is_new_partition(&self) -> bool {
        let id = self.configuration().id;
        self.epoch() <= restore_epoch(id.generation) && (id.generation == 0 || id.epoch == restore_epoch(id.generation))
    }

    fn preferred_leader(&self) -> Option<ReplicaKey> {
        self.configuration().data_voters().next()
    }

    /// Whether this is the preferred leader of a new partition.
    pub(crate) fn is_first_to_lead(&self) -> bool {
        self.is_new_partition() && self.preferred_leader() == Some(self.me.key)
    }

    /// Returns the preferred leader, which gets a head start in the first election (rule R16). Returns `None` if the
    /// partition is not new, or if this replica is the preferred leader itself.
    #[mutation(HurryFirstElection => None)]
    pub(crate) fn first_to_lead(&self) -> Option<ReplicaKey> {
        if !self.is_new_partition() {
            return None;
        }
        self.preferred_leader().filter(|first| *first != self.me.key && !self.is_drained(*first))
    }

    /// Returns how long to wait before starting an election. The delays of the reachable voters are staggered in
    /// configuration order, so that votes rarely split and the preferred leader tends to win. In a new partition the
    /// preferred leader gets an extra head start, since brokers create their replicas and connect at different times.
    pub(crate) fn election_delay(&mut self) -> Duration {
        if self.configuration().voters.len() == 1 {
            return Duration::ZERO;
        }

        let first = self.first_to_lead();
        let is_first_awaited = !self.stands_back() && first.is_some_and(|first| self.is_reachable(first));
        let head_start = if is_first_awaited || self.stands_back() {
            self.first_timeout() * 2
        } else if first.is_some() {
            self.settings.jitter
        } else {
            Duration::ZERO
        };

        // In a new partition, a voter that is unreachable may only not have connected yet.
        let may_be_rival = |key: &ReplicaKey| (is_first_awaited || self.is_reachable(*key)) && !self.is_drained(*key);
        let rivals = self.configuration().data_voters().filter(may_be_rival);
        let rank = rivals.take_while(|key| *key != self.me.key).count();
        head_start + self.delay_of_rank(rank)
    }

    /// The election delay of a voter that has `rank` other voters ahead of it.
    pub(crate) fn delay_of_rank(&mut self, rank: usize) -> Duration {
        let rank = u32::try_from(rank).unwrap_or(u32::MAX);
        (self.settings.rank_delay + 2 * self.majority_time()) * rank + self.random.delay_below(self.settings.jitter)
    }

    /// Builds a vote request, or a pre-vote request if `pre` is set. `transfer` is the leader that named this replica
    /// as its successor, if any.
    pub(crate) fn vote_request(&self, pre: bool, transfer: Option<ReplicaKey>) -> VoteRequest {
        let epoch = self.epoch();
        let position = self.log.vote_position();
        let configuration = self.configuration().clone();
        VoteRequest { epoch, pre, transfer, position, configuration }
    }

    /// How long an election may take if none has failed before it.
    pub(crate) fn first_timeout(&self) -> Duration {
        self.settings.election_timeout + 3 * self.majority_time()
    }

    /// How long an election may take.
    pub(crate) fn election_timeout(&self) -> Duration {
        self.election.timeout(self.settings.election_timeout) + 3 * self.majority_time()
    }

    /// Returns the backoff after a lost election. Its random part keeps two candidates from colliding again (Raft 5.2),
    /// and grows with the number of lost elections (KIP-595, `quorum.election.backoff.max.ms`).
    ///
    /// Slow voters take turns, since they collide if they begin within one flush (rule V2).
    pub(crate) fn pause_after_defeat(&mut self) -> Duration {
        let base = self.settings.election_timeout;
        let ahead = self.configuration().data_voters().take_while(|key| *key != self.me.key);
        let rivals_ahead = ahead.filter(|key| self.is_reachable(*key)).count();
        let turn = self.majority_time() * u32::try_from(2 * rivals_ahead + 1).unwrap_or(u32::MAX);
        let backoff = base / 2 + self.random.delay_below(self.election.timeout(base));
        turn + backoff * self.election.restraint()
    }

    /// How long a voter waits after it has granted its vote, before it asks for votes itself.
    pub(crate) fn pause_after_vote(&mut self) -> Duration {
        let timeout = self.election_timeout();
        timeout + self.spread_after_vote(timeout)
    }

    /// Draws the nonce of an epoch that begins `now`. It includes the time, because a restored disk repeats the seed.
    pub(crate) fn epoch_nonce(&self, now: Instant) -> u32 {
        let mixed = Random::seed(&[self.random.clone().number(), now.as_micros()]);
        u32::try_from(mixed >> 32).unwrap_or(0).max(1)
    }

    /// Returns a random delay below `limit` to add to the pause after a vote.
    ///
    /// Without this delay, the voters would all become candidates at the same time. That can split the votes again and
    /// again, if the number of voters is even or an unclean recovery needs all votes (rule R13).
    #[mutation(WaitAlike => Duration::ZERO)]
    fn spread_after_vote(&mut self, limit: Duration) -> Duration {
        self.random.delay_below(limit)
    }
}
