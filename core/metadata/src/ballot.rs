//! Paxos ballots, and an acceptor's state for the next undecided slot.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::identity::Proposer;

/// The bytes of an entry, as its proposer has encoded them.
pub type Value = Arc<[u8]>;

/// A Paxos ballot in one slot (one position of the metadata log). Ballot 0 is reserved for the slot's owner, the
/// proposer of the previous entry, which may skip the prepare phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    /// The ballot number. Ballots are ordered by this number first.
    pub n: u64,
    /// The process that uses the ballot.
    #[serde(flatten)]
    pub by: Proposer,
}

/// An acceptor's Paxos state (promised ballot and accepted entry) for the first slot that it has not seen decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcceptorState {
    /// The slot.
    pub slot: u64,
    /// The lowest ballot that the acceptor still accepts. `None` if it has made no promise and accepts any ballot.
    pub promised: Option<Ballot>,
    /// The last entry that the acceptor accepted, with its ballot.
    pub accepted: Option<(Ballot, Value)>,
}
