//! Ends a leadership on purpose, so that a successor is elected without a timeout (KIP-595 EndQuorumEpoch).

use millrace_types::Instant;

use crate::counters::ResignReason;
use crate::effect::Effect;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::message::{EndEpoch, Message};
use crate::raft::Raft;
use crate::role::{Resigned, Role};

impl Raft {
    /// Resigns as leader, and sends `EndEpoch` with the preferred successors. Does nothing unless this replica leads.
    pub(crate) fn resign(
        &mut self,
        now: Instant,
        why: ResignReason,
        successor: Option<ReplicaKey>,
        out: &mut Vec<Effect>,
    ) {
        let Role::Leader(leader) = &self.role else { return };
        let state = &mut self.state;

        let end = EndEpoch { epoch: state.epoch(), successors: leader.next_leaders(successor, state) };
        for to in state.configuration().members() {
            if to != state.key() {
                // `EndEpoch` is sent even after a disk failure, since it depends on no durable state.
                out.push(Effect::Send { to, message: Message::EndEpoch(end.clone()) });
            }
        }

        state.counters.leadership_ended(why);
        let until = now.after(state.settings().answer_timeout() + 2 * state.majority_time());
        self.transition(Role::Resigned(Resigned::new(until)));
    }

    /// Handles the leader's resignation. The first reachable successor starts an election at once.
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
        let successors_ahead = preceding.filter(|key| self.state.is_reachable(**key)).count();
        if successors_ahead == 0 {
            self.campaign(now, Some(from.key), out);
        } else if let Role::Unattached(unattached) = &mut self.role {
            let delay = self.state.first_timeout() + self.state.delay_of_rank(successors_ahead - 1);
            unattached.campaign_at(now.after(delay));
        }
    }
}
