//! How a replica changes its role, outside an election (`campaign.rs`). `role/mod.rs` lists the legal transitions.

use millrace_mutation::mutation;

use crate::counters::ResignReason;
use crate::effect::Effect;
use crate::identity::ReplicaKey;
use crate::raft::Raft;
use crate::role::{Follower, Role, RoleKind, Unattached};

impl Raft {
    /// The one place where the role changes.
    pub(crate) fn transition(&mut self, next: Role) {
        let from = self.role.kind();
        let to = next.kind();
        debug_assert!(from.may_become(to), "{from:?} may not become {to:?}");
        if matches!(to, RoleKind::Follower | RoleKind::Leader) {
            self.state.election.leader_found();
        }
        if from == RoleKind::Leader && to == RoleKind::Unattached {
            self.state.counters.leadership_ended(ResignReason::Superseded);
        }
        self.role = next;
    }

    /// Switches to the unattached role. The replica waits until `leader` is reachable or its election delay expires.
    pub(crate) fn become_unattached(&mut self, leader: Option<ReplicaKey>) {
        self.transition(Role::Unattached(Unattached::waiting_for(leader)));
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
        follower.fetch_or_acknowledge(&mut self.state, out);
        self.transition(Role::Follower(follower));
    }
}
