//! Ballots, and the state of an acceptor in the open slot.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::identity::Proposer;

/// The bytes of an entry, as its proposer has encoded them.
pub type Value = Arc<[u8]>;

/// A ballot of one slot. Number 0 is reserved for the slot's owner, which needs no promises for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Ballot {
    /// Its number, which is compared first.
    pub n: u64,
    /// The process that uses the ballot.
    #[serde(flatten)]
    pub by: Proposer,
}

/// The ballots that an acceptor has promised and accepted in one slot, the one after its last entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cell {
    /// The slot.
    pub slot: u64,
    /// The lowest ballot that the acceptor still accepts; `None` for any.
    pub promised: Option<Ballot>,
    /// The entry that it has accepted last, with its ballot.
    pub accepted: Option<(Ballot, Value)>,
}
