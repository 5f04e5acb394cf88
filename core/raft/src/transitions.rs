//! How a replica changes its role. The legal transitions are listed in `role/mod.rs`.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_types::{Incarnation, Instant};

use crate::counters::{ElectionReason, ResignReason};
use crate::effect::{Effect, Record};
use crate::identity::ReplicaKey;
use crate::message::{EndEpoch, Message};
use crate::raft::Raft;
use crate::role::{Candidate, Follower, Leader, Prospective, Resigned, Role, Unattached};
use crate::state::Continuation;

impl Raft {
    /// Switches to the unattached role. The replica waits until `leader` is reachable or its election delay expires.
    pub(crate) fn become_unattached(&mut self, leader: Option<ReplicaKey>) {
        self.transition(Role::Unattached(Unattached::waiting_for(leader)));
    }

    /// Pauses after a lost election.
    pub(crate) fn back_off(&mut self, now: Instant, leader: Option<ReplicaKey>) {
        let campaign_at = now.after(self.state.pause_after_defeat());
        self.transition(Role::Unattached(Unattached::waiting_until(campaign_at, leader)));
    }

    /// Starts following `leader` in the current epoch. If `leader` is unreachable, waits for its session to come up.
    pub(crate) fn follow(&mut self, leader: ReplicaKey, out: &mut Vec<Effect>) {
        if leader == self.state.key() {
            return;
        }
        let is_reachable = self.state.sessions.is_up(leader);
        match &mut self.role {
            Role::Follower(follower) if follower.leader() == leader => follower.fetch_lost(),
            Role::Unattached(unattached) if !is_reachable => unattached.wait_for(leader),
            Role::Unattached(_) | Role::Prospective(_) if is_reachable => self.become_follower(leader, out),
            Role::Candidate(_) => {
                self.become_unattached(Some(leader));
                self.follow(leader, out);
            }
            // An epoch has only one leader. So a replica ignores `leader` if it leads this epoch itself, has led it, or
            // follows another replica in it. A prospective candidate that cannot reach `leader` continues its pre-vote.
            Role::Follower(_) | Role::Prospective(_) | Role::Unattached(_) | Role::Leader(_) | Role::Resigned(_) => {}
        }
    }

    /// Becomes a follower of `leader` and starts fetching. The leader's epoch is added to the log only once the
    /// follower has fetched up to that epoch's start (rule R1).
    #[mutation(AdoptEpochBeforeLog => self.follow_in_epoch_of(leader, out))]
    fn become_follower(&mut self, leader: ReplicaKey, out: &mut Vec<Effect>) {
        let mut follower = Follower::new(leader);
        follower.settle(&mut self.state, out);
        self.transition(Role::Follower(follower));
    }

    /// Starts an election with a pre-vote round. `transfer` is the leader that named this replica as successor, if any.
    pub(crate) fn campaign(&mut self, now: Instant, transfer: Option<ReplicaKey>, out: &mut Vec<Effect>) {
        self.state.counters.asked_for_votes(match transfer {
            Some(_) => ElectionReason::HandedOver,
            None if self.state.election.was_never_led() => ElectionReason::First,
            None => ElectionReason::NoLeader,
        });
        let until = now.after(self.state.election_timeout());
        self.transition(Role::Prospective(Prospective::new(until, &self.state)));
        self.ask_for_pre_votes(now, transfer, out);
    }

    /// Runs the pre-vote round. It keeps a replica that cannot win from raising the epoch and deposing a healthy leader
    /// (rule R16).
    #[mutation(NoPreVote => self.become_candidate(now, false, out))]
    fn ask_for_pre_votes(&mut self, now: Instant, transfer: Option<ReplicaKey>, out: &mut Vec<Effect>) {
        self.ask_voters(true, transfer, out);
        self.count_votes(now, out);
    }

    /// Enters the next epoch and votes for this replica. The other voters are asked only once that vote is durable.
    /// Otherwise the replica could crash, forget the epoch, and run in it again with a different log.
    ///
    /// `is_unanimous` tells whether the pre-vote was.
    pub(crate) fn become_candidate(&mut self, now: Instant, is_unanimous: bool, out: &mut Vec<Effect>) {
        // A flush can take longer than was measured, and the vote of another epoch would only queue behind it (rule V2).
        let until =
            if self.state.conditions.is_some() { Instant::NEVER } else { now.after(self.state.election_timeout()) };
        self.transition(Role::Candidate(Candidate::new(until)));
        self.state.counters.epoch_begun();
        let epoch = if is_unanimous { self.state.epoch_after_loss() } else { self.state.next_epoch() };
        self.state.enter_epoch(epoch, Some(self.state.key()), out);
        self.state.writes.then(Continuation::SelfVote(epoch));
    }

    /// Becomes the leader.
    ///
    /// The new epoch starts at the log end offset without appending a record (rule R2), and the configuration is
    /// reissued with that epoch (rule R15). `electors` lists the voters that elected this replica in an unclean
    /// recovery (a unanimous election). It is empty after an ordinary election.
    pub(crate) fn become_leader(
        &mut self,
        now: Instant,
        electors: BTreeMap<ReplicaKey, Incarnation>,
        out: &mut Vec<Effect>,
    ) {
        let state = &mut self.state;
        let epoch = state.epoch();
        let epoch_marker = state.log.begin_epoch(epoch, state.epoch_nonce(now));
        let members = state.members.take_over(epoch);
        state.writes.write(vec![Record::Epoch(epoch_marker), Record::Configuration(members.clone())], out);
        state.writes.then(Continuation::EpochMarkers(epoch));
        state.writes.then(Continuation::Configure(members.clone()));
        let is_unanimous = !electors.is_empty();
        state.counters.elected(is_unanimous.then_some((state.log.high_watermark(), epoch_marker.start)));
        if is_unanimous && state.is_recovering() {
            state.recovery.end();
            out.push(Effect::Recovered);
        }
        let leader = Leader::new(now, epoch_marker.start, &members, electors, state);
        self.transition(Role::Leader(Box::new(leader)));
        self.settle_role(now, out);
    }

    /// Resigns as leader, and sends `EndEpoch` (KIP-595 EndQuorumEpoch) with the preferred successors. Does nothing
    /// unless this replica leads.
    pub(crate) fn resign(
        &mut self,
        now: Instant,
        why: ResignReason,
        successor: Option<ReplicaKey>,
        out: &mut Vec<Effect>,
    ) {
        let (Role::Leader(leader), state) = (&self.role, &mut self.state) else { return };
        let successors = leader.next_leaders(successor, state);
        for to in state.configuration().members().filter(|key| *key != state.key()) {
            let end = EndEpoch { epoch: state.epoch(), successors: successors.clone() };
            // `EndEpoch` is sent even after a disk failure, since it depends on no durable state.
            out.push(Effect::Send { to, message: Message::EndEpoch(end) });
        }
        state.counters.leadership_ended(why);
        let until = now.after(state.settings().answer_timeout() + 2 * state.majority_time());
        self.transition(Role::Resigned(Resigned::new(until)));
    }
}
