//! Requests votes and counts the responses (rules R13, R16).

use millrace_types::{Instant, LeaderEpoch};

use crate::effect::Effect;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::{Denial, EndEpoch, Message, VoteResponse};
use crate::raft::Raft;
use crate::role::{Outcome, Role};

impl Raft {
    /// Sends a vote request to every other voter.
    pub(crate) fn ask_voters(&self, pre: bool, transfer: Option<ReplicaKey>, out: &mut Vec<Effect>) {
        for voter in self.state.configuration().voters.iter().filter(|voter| voter.key != self.state.key()) {
            self.state.send(voter.key, Message::Vote(self.state.vote_request(pre, transfer)), out);
        }
    }

    /// Resends the vote or pre-vote request to voter `key`, which may have missed the first request.
    pub(crate) fn ask_voter(&self, key: ReplicaKey, out: &mut Vec<Effect>) {
        let Some(votes) = self.role.votes() else { return };
        // A candidate sends no vote requests until its own vote is durable.
        let may_ask = votes.is_granted_by(self.state.key()) && !votes.is_granted_by(key);
        if may_ask && self.state.configuration().voter(key).is_some() {
            let pre = matches!(self.role, Role::Prospective(_));
            self.state.send(key, Message::Vote(self.state.vote_request(pre, None)), out);
        }
    }

    /// Called when the candidate's vote for itself has become durable.
    pub(crate) fn own_vote_durable(&mut self, now: Instant, epoch: LeaderEpoch, out: &mut Vec<Effect>) {
        if let Role::Candidate(candidate) = &mut self.role
            && epoch == self.state.epoch()
        {
            candidate.begin(now.after(self.state.election_timeout()), &self.state);
            self.ask_voters(false, None, out);
            self.count_votes(now, out);
        }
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
        let is_prospective = matches!(self.role, Role::Prospective(_));
        let Some(votes) = self.role.votes_mut() else { return };
        if response.asked != self.state.epoch() || response.pre != is_prospective {
            return;
        }
        match response.vote {
            Ok(()) => votes.grant(from, response.recovering),
            Err(_) => votes.deny(from.key),
        }
        self.state.election.count_round(true);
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
    pub(crate) fn count_votes(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let Some(outcome) = self.role.votes().map(|votes| votes.outcome(now, &self.state)) else { return };
        let (is_prospective, leader) = match &self.role {
            Role::Prospective(prospective) => (true, prospective.leader()),
            _ => (false, None),
        };
        match outcome {
            Outcome::Won { electors } if is_prospective => self.become_candidate(now, !electors.is_empty(), out),
            Outcome::Won { electors } => self.become_leader(now, electors, out),
            Outcome::Lost => self.back_off(now, leader),
            Outcome::Open => {}
        }
    }

    /// Handles the leader's resignation. The first reachable successor starts an election at once (KIP-595).
    ///
    /// The other successors wait at least an election timeout, to give that election time to finish. The election can
    /// be slow when a thousand partitions are handed over together, since each must persist its votes.
    pub(crate) fn on_end_epoch(&mut self, now: Instant, from: ReplicaInstance, end: &EndEpoch, out: &mut Vec<Effect>) {
        let is_concerned = match &self.role {
            Role::Follower(follower) => follower.leader() == from.key,
            Role::Unattached(_) => true,
            Role::Prospective(_) | Role::Candidate(_) | Role::Leader(_) | Role::Resigned(_) => false,
        };
        if end.epoch != self.state.epoch() || !is_concerned {
            return;
        }
        self.become_unattached(None);
        if !self.state.may_campaign() {
            return;
        }
        let preceding = end.successors.iter().take_while(|key| **key != self.state.key());
        let Some(rank) = preceding.filter(|key| self.state.is_reachable(**key)).count().checked_sub(1) else {
            return self.campaign(now, Some(from.key), out);
        };
        let delay = self.state.first_timeout() + self.state.delay_of_rank(rank);
        if let Role::Unattached(unattached) = &mut self.role {
            unattached.campaign_at(now.after(delay));
        }
    }
}
