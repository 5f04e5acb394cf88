//! The roles of a replica, one file each, and the transitions between them.
//!
//! | from | to | when |
//! | --- | --- | --- |
//! | unattached | unattached | it sees a later epoch, or votes; its election has to wait |
//! | unattached | follower | a leader of the epoch is known and reachable |
//! | unattached | prospective | there is no leader for the election delay, or the leader has named it successor |
//! | follower | unattached | it sees a later epoch; its leader is unreachable, has resigned, or says that it does not lead |
//! | prospective | candidate | it has enough pre-votes |
//! | prospective | unattached | it sees a later epoch; too many voters deny; its time is up |
//! | prospective | follower | a leader of the epoch is known and reachable |
//! | candidate | leader | it has enough votes (Raft 5.2) |
//! | candidate | unattached | it sees a later epoch, or another leader of its own; too many voters deny; its time is up |
//! | leader | unattached | it sees a later epoch; an operator has forced a configuration |
//! | leader | resigned | it reaches no majority; its disk hangs or has failed; it hands over; it is degraded |
//! | resigned | unattached | its pause is over; it sees a later epoch |
//!
//! All other pairs are illegal. `Raft::transition` is the one place where the role changes, and checks them.

mod candidate;
mod follower;
mod leader;
mod prospective;
mod resigned;
mod unattached;
mod votes;

use millrace_mutation::mutation;

use millrace_types::Instant;

pub(crate) use candidate::Candidate;
pub(crate) use follower::learn_offsets;
pub(crate) use follower::{Follower, fetch_request};
pub use leader::ChangeBlocked;
pub(crate) use leader::{Leader, Resignation};
pub(crate) use prospective::Prospective;
pub(crate) use resigned::Resigned;
pub(crate) use unattached::Unattached;
pub(crate) use votes::{Electors, Outcome, Victory, Votes};

/// The replica's current role, with its role-specific state.
#[derive(Debug, Clone)]
pub(crate) enum Role {
    Unattached(Unattached),
    Follower(Follower),
    Prospective(Prospective),
    Candidate(Candidate),
    Leader(Box<Leader>),
    Resigned(Resigned),
}

/// Name of a role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RoleKind {
    /// Knows no reachable leader of its epoch.
    Unattached,
    /// Fetches from the leader.
    Follower,
    /// Asks for pre-votes (KIP-996).
    Prospective,
    /// Asks for votes.
    Candidate,
    /// Appends and commits.
    Leader,
    /// Was the leader of its epoch, and has resigned.
    Resigned,
}

impl Default for Role {
    fn default() -> Self {
        Self::Unattached(Unattached::default())
    }
}

impl Role {
    pub(crate) const fn kind(&self) -> RoleKind {
        match self {
            Self::Unattached(_) => RoleKind::Unattached,
            Self::Follower(_) => RoleKind::Follower,
            Self::Prospective(_) => RoleKind::Prospective,
            Self::Candidate(_) => RoleKind::Candidate,
            Self::Leader(_) => RoleKind::Leader,
            Self::Resigned(_) => RoleKind::Resigned,
        }
    }

    /// Shortens a wait for an election that would end after `latest`.
    pub(crate) fn limit_wait(&mut self, latest: Instant) {
        match self {
            Self::Unattached(unattached) => unattached.limit_wait(latest),
            // Its wait begins only when its own vote is durable.
            Self::Candidate(Candidate { until: Instant::NEVER, .. }) => {}
            Self::Prospective(Prospective { until, .. })
            | Self::Candidate(Candidate { until, .. })
            | Self::Resigned(Resigned { until }) => *until = latest.min(*until),
            Self::Follower(_) | Self::Leader(_) => {}
        }
    }

    pub(crate) fn as_leader(&self) -> Option<&Leader> {
        match self {
            Self::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    /// Returns the votes of a candidate or the pre-votes of a prospective candidate, and `None` in any other role.
    pub(crate) const fn votes(&self) -> Option<&Votes> {
        match self {
            Self::Prospective(prospective) => Some(prospective.votes()),
            Self::Candidate(candidate) => Some(candidate.votes()),
            _ => None,
        }
    }

    pub(crate) const fn votes_mut(&mut self) -> Option<&mut Votes> {
        match self {
            Self::Prospective(prospective) => Some(prospective.votes_mut()),
            Self::Candidate(candidate) => Some(candidate.votes_mut()),
            _ => None,
        }
    }
}

impl RoleKind {
    /// Whether this role may change to `next`, according to the table in the module documentation.
    #[mutation(_ => true)]
    pub(crate) fn may_become(self, next: Self) -> bool {
        match self {
            Self::Unattached => matches!(next, Self::Unattached | Self::Follower | Self::Prospective),
            Self::Follower => matches!(next, Self::Unattached),
            Self::Prospective => matches!(next, Self::Unattached | Self::Follower | Self::Candidate),
            Self::Candidate => matches!(next, Self::Unattached | Self::Leader),
            Self::Leader => matches!(next, Self::Unattached | Self::Resigned),
            Self::Resigned => matches!(next, Self::Unattached),
        }
    }
}
