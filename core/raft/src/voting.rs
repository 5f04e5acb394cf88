//! The voter's side of an election: answers requests for votes (rules R1, R3, R15, R16).

use millrace_mutation::mutation;
use millrace_types::{Instant, LeaderEpoch};

use crate::effect::Effect;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::{Denial, Message, VoteRequest, VoteResponse};
use crate::raft::Raft;
use crate::role::{Role, RoleKind};

impl Raft {
    pub(crate) fn on_vote(
        &mut self,
        now: Instant,
        from: ReplicaInstance,
        request: &VoteRequest,
        out: &mut Vec<Effect>,
    ) {
        let is_from_own_leader = matches!(&self.role, Role::Follower(follower) if follower.leader() == from.key);
        if request.pre && request.epoch == self.state.epoch() && is_from_own_leader {
            // A leader asks for no pre-votes, so it no longer leads, even if other replicas still report it.
            self.become_unattached(None);
        }

        let vote = self.check_candidate(from.key, request);
        if !request.pre {
            self.enter_candidates_epoch(now, from.key, request.epoch, vote.is_ok(), out);
        }
        self.answer_vote(from.key, request, vote, out);
        self.adopt_from_voter(request.configuration.clone(), out);

        let is_better_candidate = vote == Err(Denial::Position) || self.state.is_first_to_lead();
        if request.pre && is_better_candidate {
            self.campaign_instead(now, from.key, out);
        }
    }

    /// Checks whether this replica may grant its vote or pre-vote to the candidate.
    fn check_candidate(&self, candidate: ReplicaKey, request: &VoteRequest) -> Result<(), Denial> {
        if request.epoch < self.state.epoch() {
            return Err(Denial::Epoch);
        }
        if self.has_newer_configuration(request) {
            return Err(Denial::Configuration);
        }
        if request.epoch == self.state.epoch() {
            if request.pre {
                self.check_leader_is_gone(request)?;
            } else {
                self.check_vote_is_free(candidate)?;
            }
        }
        if self.has_more_recent_log(request) {
            return Err(Denial::Position);
        }
        Ok(())
    }

    /// Whether this replica's configuration is newer than the candidate's. If so, the vote is denied, since the
    /// candidate may have been removed from the voters (rule R15).
    #[mutation(VoteForOldConfiguration => false)]
    fn has_newer_configuration(&self, request: &VoteRequest) -> bool {
        self.state.configuration().id > request.configuration.id
    }

    /// Whether this replica's log is ahead of the candidate's. Denying the vote in that case ensures that every elected
    /// leader holds all committed records (rule R1).
    #[mutation(VoteForAnyPosition => false)]
    fn has_more_recent_log(&self, request: &VoteRequest) -> bool {
        self.state.log.vote_position() > request.position
    }

    /// Denies a pre-vote while this replica has a live leader, unless that leader named the candidate as its successor
    /// (KIP-996).
    #[mutation(PreVoteAgainstLeader => Ok(()))]
    fn check_leader_is_gone(&self, request: &VoteRequest) -> Result<(), Denial> {
        let is_successor = request.transfer.is_some() && request.transfer == self.leader();
        if self.has_live_leader() && !is_successor { Err(Denial::Leader) } else { Ok(()) }
    }

    /// Denies the vote if this replica has a live leader, or has voted for another candidate in this epoch (rule R3).
    #[mutation(VoteTwice => Ok(()))]
    fn check_vote_is_free(&self, candidate: ReplicaKey) -> Result<(), Denial> {
        if self.has_live_leader() {
            return Err(Denial::Leader);
        }
        match self.state.election.voted_for() {
            Some(other) if other != candidate => Err(Denial::Voted),
            Some(_) | None => Ok(()),
        }
    }

    fn has_live_leader(&self) -> bool {
        matches!(self.role.kind(), RoleKind::Follower | RoleKind::Leader)
    }

    /// Moves to the candidate's epoch. The epoch and the vote, if granted, are persisted in a single write.
    fn enter_candidates_epoch(
        &mut self,
        now: Instant,
        candidate: ReplicaKey,
        epoch: LeaderEpoch,
        is_granted: bool,
        out: &mut Vec<Effect>,
    ) {
        let is_later = self.is_ended_by(epoch);
        if is_later || (is_granted && self.state.election.voted_for() != Some(candidate)) {
            self.state.enter_epoch(epoch, is_granted.then_some(candidate), out);
        }
        if is_later || (is_granted && matches!(self.role, Role::Prospective(_))) {
            self.become_unattached(None);
        }
        if is_granted && let Role::Unattached(unattached) = &mut self.role {
            unattached.campaign_at(now.after(self.state.pause_after_vote()));
        }
    }

    fn answer_vote(
        &mut self,
        candidate: ReplicaKey,
        request: &VoteRequest,
        vote: Result<(), Denial>,
        out: &mut Vec<Effect>,
    ) {
        let configuration = self.state.configuration();
        let is_newer = configuration.id > request.configuration.id;
        let response = VoteResponse {
            epoch: self.state.epoch(),
            asked: request.epoch,
            pre: request.pre,
            vote,
            recovering: self.votes_with_losses(),
            leader: self.leader(),
            configuration: is_newer.then(|| configuration.clone()),
        };
        if request.pre {
            self.state.send(candidate, Message::VoteResponse(response), out);
        } else {
            self.state.send_when_durable(candidate, Message::VoteResponse(response), out);
        }
    }

    /// Returns the `recovering` flag of a vote response: whether this voter may have lost acknowledged records. Such a
    /// vote does not count towards an ordinary majority, so the candidate needs more votes (rule R11).
    #[mutation(CleanVoteWhileRecovering => false)]
    fn votes_with_losses(&self) -> bool {
        self.state.is_recovering()
    }

    /// Starts an election after a pre-vote request from `other`, since this replica is the better candidate. Either its
    /// log is more recent, or it is the preferred leader of a new partition.
    fn campaign_instead(&mut self, now: Instant, other: ReplicaKey, out: &mut Vec<Effect>) {
        match self.role {
            Role::Unattached(_) => {
                let may_begin = self.state.may_campaign() && !self.state.stands_back();
                if may_begin && !self.state.election.has_open_election() {
                    self.campaign(now, None, out);
                }
            }
            Role::Prospective(_) => self.ask_voter_again(other, out),
            Role::Follower(_) | Role::Candidate(_) | Role::Leader(_) | Role::Resigned(_) => {}
        }
    }
}
