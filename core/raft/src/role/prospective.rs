//! The prospective role: the replica asks for pre-votes before it begins an epoch (Raft thesis 9.6, KIP-996).

use millrace_types::Instant;

use super::Votes;
use crate::identity::ReplicaKey;
use crate::state::State;

/// The state of a prospective candidate.
#[derive(Debug, Clone)]
pub(crate) struct Prospective {
    votes: Votes,
    /// A leader that one of the voters has reported as still reachable.
    leader: Option<ReplicaKey>,
    /// The deadline of the pre-vote round.
    pub(super) until: Instant,
}

impl Prospective {
    pub(crate) fn new(until: Instant, state: &State) -> Self {
        let mut votes = Votes::default();
        votes.grant_own(state);
        Self { votes, leader: None, until }
    }

    pub(crate) const fn votes(&self) -> &Votes {
        &self.votes
    }

    pub(crate) const fn votes_mut(&mut self) -> &mut Votes {
        &mut self.votes
    }

    pub(crate) const fn leader(&self) -> Option<ReplicaKey> {
        self.leader
    }

    pub(crate) const fn set_reported_leader(&mut self, leader: ReplicaKey) {
        self.leader = Some(leader);
    }

    pub(crate) fn is_over(&self, now: Instant, state: &State) -> bool {
        self.until <= now || !state.may_campaign()
    }

    pub(crate) const fn deadline(&self) -> Instant {
        self.until
    }
}
