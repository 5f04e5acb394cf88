//! The candidate's side of an election, in the order in which it happens (rules R13, R16).
//!
//! 1. A prospective replica asks for pre-votes. They change nothing, so a replica that cannot win disturbs nobody.
//! 2. With enough pre-votes it becomes a candidate: it enters the next epoch, and writes its own vote.
//! 3. When that vote is durable, the candidate asks for the other votes.
//! 4. With enough votes it becomes the leader. After too many denials in either round it backs off.
//!
//! `state/candidacy.rs` decides when a replica may begin, `voting.rs` is the voter's side, and `role/votes.rs` counts.

use millrace_mutation::mutation;
use millrace_types::{Instant, LeaderEpoch};

use crate::counters::ElectionReason;
use crate::effect::{Effect, Record};
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::{Denial, Message, VoteResponse};
use crate::raft::Raft;
use crate::role::{Candidate, Electors, Leader, Outcome, Prospective, Role, Unattached, Victory};
use crate::state::Continuation;

impl Raft {
    /// Starts an election with a pre-vote round. `transfer` is the leader that named this replica as successor, if any.
    pub(crate) fn campaign(&mut self, now: Instant, transfer: Option<ReplicaKey>, out: &mut Vec<Effect>) {
        let reason = match transfer {
            Some(_) => ElectionReason::HandedOver,
            None if self.state.election.was_never_led() => ElectionReason::First,
            None => ElectionReason::NoLeader,
        };
        self.state.counters.asked_for_votes(reason);

        let until = now.after(self.state.election_timeout());
        self.transition(Role::Prospective(Prospective::new(until, &self.state)));
        self.ask_for_pre_votes(now, transfer, out);
    }

    /// Runs the pre-vote round. It keeps a replica that cannot win from raising the epoch and deposing a healthy leader
    /// (rule R16).
    #[mutation(NoPreVote => self.become_candidate(now, &Victory::Majority, out))]
    fn ask_for_pre_votes(&mut self, now: Instant, transfer: Option<ReplicaKey>, out: &mut Vec<Effect>) {
        self.ask_all_voters(transfer, out);
        // The only voter of a partition wins at once.
        self.count_votes(now, out);
    }

    /// Enters the next epoch and votes for this replica. The other voters are asked only once that vote is durable.
    /// Otherwise the replica could crash, forget the epoch, and run in it again with a different log.
    fn become_candidate(&mut self, now: Instant, pre_vote: &Victory, out: &mut Vec<Effect>) {
        let until = if self.state.conditions.is_some() {
            // A flush can take longer than was measured, and the vote of another epoch would only queue behind it
            // (rule V2).
            Instant::NEVER
        } else {
            now.after(self.state.election_timeout())
        };
        self.transition(Role::Candidate(Candidate::new(until)));
        self.state.counters.epoch_begun();

        let epoch = match pre_vote {
            Victory::Majority => self.state.next_epoch(),
            Victory::Unanimous(_) => self.state.epoch_after_loss(),
        };
        self.state.enter_epoch(epoch, Some(self.state.key()), out);
        self.state.writes.then(Continuation::SelfVote(epoch));
    }

    /// Asks for the votes, now that the candidate's vote for itself in `epoch` is durable.
    pub(crate) fn on_own_vote_durable(&mut self, now: Instant, epoch: LeaderEpoch, out: &mut Vec<Effect>) {
        // The election may have ended during the write.
        let Role::Candidate(candidate) = &mut self.role else { return };
        if epoch != self.state.epoch() {
            return;
        }

        let until = now.after(self.state.election_timeout());
        candidate.begin(until, &self.state);
        self.ask_all_voters(None, out);
        self.count_votes(now, out);
    }

    fn ask_all_voters(&self, transfer: Option<ReplicaKey>, out: &mut Vec<Effect>) {
        for voter in &self.state.configuration().voters {
            if voter.key != self.state.key() {
                self.ask(voter.key, transfer, out);
            }
        }
    }

    /// Repeats the request of the current round, if there is one, to a voter that may have missed it.
    pub(crate) fn ask_voter_again(&self, key: ReplicaKey, out: &mut Vec<Effect>) {
        let Some(votes) = self.role.votes() else { return };
        let has_own_vote = votes.is_granted_by(self.state.key());
        let is_voter = self.state.configuration().voter(key).is_some();
        if has_own_vote && is_voter && !votes.is_granted_by(key) {
            self.ask(key, None, out);
        }
    }

    fn ask(&self, voter: ReplicaKey, transfer: Option<ReplicaKey>, out: &mut Vec<Effect>) {
        debug_assert!(
            self.role.votes().is_some_and(|votes| votes.is_granted_by(self.state.key())),
            "a replica asks for votes only after it has counted its own"
        );
        let request = self.state.vote_request(self.is_in_pre_vote(), transfer);
        self.state.send(voter, Message::Vote(request), out);
    }

    const fn is_in_pre_vote(&self) -> bool {
        matches!(self.role, Role::Prospective(_))
    }

    pub(crate) fn on_vote_response(
        &mut self,
        now: Instant,
        from: ReplicaInstance,
        response: VoteResponse,
        out: &mut Vec<Effect>,
    ) {
        if let Some(configuration) = response.configuration {
            self.adopt_from_voter(configuration, out);
        }
        let answers_this_round = response.asked == self.state.epoch() && response.pre == self.is_in_pre_vote();
        if !answers_this_round {
            return;
        }
        // The election may have ended since the request.
        let Some(votes) = self.role.votes_mut() else { return };

        match response.vote {
            Ok(()) => votes.grant(from, response.recovering),
            Err(_) => votes.deny(from.key),
        }
        self.state.election.expect_answers();

        if response.vote == Err(Denial::Leader)
            && let Some(leader) = response.leader
            && let Role::Prospective(prospective) = &mut self.role
        {
            prospective.set_reported_leader(leader);
            self.follow(leader, out);
        }
        self.count_votes(now, out);
    }

    /// Advances the election once there are enough votes, or abandons it once too many voters have denied their vote.
    fn count_votes(&mut self, now: Instant, out: &mut Vec<Effect>) {
        // A denial may have led the replica to a leader.
        let Some(votes) = self.role.votes() else { return };
        match votes.outcome(now, &self.state) {
            Outcome::Won(victory) if self.is_in_pre_vote() => self.become_candidate(now, &victory, out),
            Outcome::Won(victory) => self.become_leader(now, victory, out),
            Outcome::Lost => self.back_off(now),
            Outcome::Open => {}
        }
    }

    /// Begins to lead. The new epoch starts at the log end offset without appending a record (rule R2), and the
    /// configuration is reissued with that epoch (rule R15).
    fn become_leader(&mut self, now: Instant, victory: Victory, out: &mut Vec<Effect>) {
        let state = &mut self.state;
        let epoch = state.epoch();
        let epoch_marker = state.log.begin_epoch(epoch, state.epoch_nonce(now));
        let members = state.members.take_over(epoch);
        state.writes.write(vec![Record::Epoch(epoch_marker), Record::Configuration(members.clone())], out);
        state.writes.then(Continuation::EpochMarkers(epoch));
        state.writes.then(Continuation::Configure(members.clone()));

        let electors = match victory {
            Victory::Majority => {
                state.counters.elected(None);
                Electors::new()
            }
            Victory::Unanimous(electors) => {
                state.counters.elected(Some((state.log.high_watermark(), epoch_marker.start)));
                // No voter has a longer log, so this replica has nothing left to recover.
                if state.is_recovering() {
                    state.recovery.end();
                    out.push(Effect::Recovered);
                }
                electors
            }
        };

        let leader = Leader::new(now, epoch_marker.start, &members, electors, state);
        self.transition(Role::Leader(Box::new(leader)));
        self.advance_role(now, out);
    }

    /// Pauses after a lost round. If a voter has reported a leader, the replica follows it once it is reachable.
    pub(crate) fn back_off(&mut self, now: Instant) {
        let reported_leader = match &self.role {
            Role::Prospective(prospective) => prospective.leader(),
            _ => None,
        };
        let campaign_at = now.after(self.state.pause_after_defeat());
        self.transition(Role::Unattached(Unattached::waiting_until(campaign_at, reported_leader)));
    }
}
