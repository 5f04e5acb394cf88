//! Reacts to other replicas that become reachable or unreachable, restart, turn slow, or are reported as the leader
//! (rules R12, R16, R29, V2).

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant, LeaderEpoch, Offset};

use crate::conditions::Conditions;
use crate::effect::Effect;
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::raft::Raft;
use crate::role::{Leader, Role};
use crate::state::Fence;

impl Raft {
    /// Records the sender's incarnation. Returns `false` if it is stale, in which case the message must be dropped. A
    /// newer incarnation invalidates the acknowledgements that the sender made before its restart (rule R12).
    #[mutation(CountOldIncarnation => true)]
    pub(crate) fn observe_incarnation(&mut self, from: ReplicaInstance) -> bool {
        match self.state.sessions.observe(from) {
            Fence::Stale => false,
            Fence::Known | Fence::First => true,
            Fence::Newer => {
                if let Role::Leader(leader) = &mut self.role {
                    leader.forget_earlier(from);
                }
                self.leave_leader(from.key);
                true
            }
        }
    }

    /// Stops treating `key` as the leader, after its process has restarted or its broker's data directory has changed.
    fn leave_leader(&mut self, key: ReplicaKey) {
        match &mut self.role {
            Role::Follower(follower) if follower.leader() == key => self.become_unattached(None),
            Role::Unattached(unattached) => unattached.forget(key),
            Role::Follower(_) | Role::Prospective(_) | Role::Candidate(_) | Role::Leader(_) | Role::Resigned(_) => {}
        }
    }

    pub(crate) fn session_up(&mut self, replica: ReplicaInstance, out: &mut Vec<Effect>) {
        if !self.observe_incarnation(replica) {
            return;
        }
        let was_up = self.state.sessions.is_up(replica.key);
        let lacked_votes = self.state.lacks_votes();
        self.state.sessions.up(replica);
        self.report_votes(lacked_votes);
        if !was_up {
            self.state.election.expect_answers();
            self.reconsider_first_election(replica.key.broker);
        }
        if let Role::Follower(follower) = &self.role
            && follower.leader().broker == replica.key.broker
            && follower.leader() != replica.key
        {
            self.leave_leader(follower.leader());
        }
        match &mut self.role {
            Role::Unattached(unattached) if unattached.waits_for(replica.key) => self.follow(replica.key, out),
            Role::Follower(follower) if follower.leader() == replica.key => follower.begin_anew(),
            Role::Leader(_) if self.state.configuration().is_member(replica.key) => {
                Leader::announce_to(replica.key, &self.state, out);
            }
            Role::Prospective(_) | Role::Candidate(_) => self.ask_voter_again(replica.key, out),
            Role::Unattached(_) | Role::Follower(_) | Role::Leader(_) | Role::Resigned(_) => {}
        }
    }

    /// Handles the end of the session with `broker`. `last_frame` is when its last frame arrived.
    pub(crate) fn session_down(&mut self, now: Instant, broker: BrokerId, last_frame: Instant) {
        let lacked_votes = self.state.lacks_votes();
        if !self.state.sessions.down(broker, last_frame.min(now)) {
            return;
        }
        self.report_votes(lacked_votes);
        if let Role::Follower(follower) = &self.role
            && follower.leader().broker == broker
        {
            self.become_unattached(Some(follower.leader()));
        }
        self.reconsider_first_election(broker);
    }

    /// Lets a follower fetch again if its leader must learn whether it could be elected.
    fn report_votes(&mut self, lacked_votes: bool) {
        if let Role::Follower(follower) = &mut self.role
            && lacked_votes != self.state.lacks_votes()
        {
            follower.fetch_lost();
        }
    }

    /// Called when `broker` becomes reachable or unreachable.
    ///
    /// In a new partition, a replica waits longer before an election while the preferred leader is reachable. So if
    /// `broker` hosts the preferred leader, the wait starts again with a newly computed delay.
    fn reconsider_first_election(&mut self, broker: BrokerId) {
        if self.state.first_to_lead().is_some_and(|first| first.broker == broker)
            && let Role::Unattached(unattached) = &mut self.role
        {
            unattached.restart_wait();
        }
    }

    /// Takes the host's latest measurements. They may make [`Raft::deadline`] due at once.
    pub fn set_conditions(&mut self, now: Instant, conditions: Arc<Conditions>) {
        let is_led = matches!(self.role, Role::Leader(_) | Role::Follower(_));
        let timeout_before = if is_led { None } else { Some(self.state.election_timeout()) };
        let verdict_before = self.state.conditions.as_ref().map(|before| before.verdict()).unwrap_or_default();
        let mut is_due = conditions.verdict() != verdict_before;
        self.state.conditions = Some(conditions);

        // A wait that was chosen for hanging disks must not outlast the hang.
        if timeout_before.is_some_and(|before| before > 2 * self.state.election_timeout()) {
            self.role.limit_wait(now.after(self.state.election_timeout()));
            is_due = true;
        }
        if is_due && self.state.takes_part() {
            self.deadline = now;
        }
    }

    /// Takes the latest time at which the other brokers may not have heard this one (rule R29).
    pub fn set_absent_at(&mut self, at: Instant) {
        self.state.absent_at = self.state.absent_at.max(at);
    }

    /// The offset below which a produce with acks=1 may be answered.
    #[must_use]
    pub fn answerable(&self) -> Offset {
        let durable = self.state.acknowledged().offset;
        let limit = match self.role.as_leader() {
            Some(leader) => leader.unconfirmed_limit(&self.state),
            None => limit_of_deposed(self.state.log.high_watermark()),
        };
        limit.map_or(durable, |limit| limit.min(durable))
    }

    /// Whether the other voters could elect a leader, and commit, on sound disks (rule V2).
    #[must_use]
    pub fn has_fitter_majority(&self) -> bool {
        self.state.has_fitter_majority()
    }

    /// Handles another broker's hint that `leader` leads `epoch`.
    pub(crate) fn hint(&mut self, leader: ReplicaKey, epoch: LeaderEpoch, out: &mut Vec<Effect>) {
        if !self.state.takes_part() || leader == self.state.key() || epoch < self.state.epoch() {
            return;
        }
        if epoch > self.state.epoch() {
            self.enter_later_epoch(epoch, out);
        }
        self.follow(leader, out);
    }
}

/// A leader may still have waiting requests in the step in which it is deposed.
#[mutation(AcknowledgeWhenDeposed => None)]
fn limit_of_deposed(high_watermark: Offset) -> Option<Offset> {
    Some(high_watermark)
}
