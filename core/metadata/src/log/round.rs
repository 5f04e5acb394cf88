//! The state of the proposer's attempt to decide a slot.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::{BrokerId, Instant};

use crate::ballot::{Ballot, Value};
use crate::identity::Proposer;

/// The promises received in a round. Maps each acceptor to its process, and to the entry that it last accepted, if any.
pub(super) type Promises = BTreeMap<BrokerId, (Proposer, Option<(Ballot, Value)>)>;

/// The stage of the proposer's round.
#[derive(Debug, Default)]
pub(super) enum Stage {
    /// Waits for a batch.
    #[default]
    Idle,
    /// Waits for promises.
    Preparing { ballot: Ballot, promises: Promises },
    /// Waits for acceptances.
    Accepting { ballot: Ballot, value: Value, accepted: BTreeSet<BrokerId> },
    /// Waits for a read barrier: a majority must confirm that it has accepted nothing in the slot (M9). `open` holds
    /// the acceptors that have confirmed this, and `undecided` the acceptors that have accepted an entry.
    Barrier { id: u64, open: BTreeSet<BrokerId>, undecided: BTreeSet<BrokerId> },
    /// The batch was forwarded to the proposer `to`; waits for its answer (M11).
    Forwarded { to: Proposer, id: u64, until: Instant },
    /// Waits for the end of a delay that lets another proposer finish.
    BackingOff { until: Instant },
}

/// This broker's attempt to decide the open slot.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) stage: Stage,
    /// The acceptors that have promised a higher ballot, with that ballot.
    pub(super) nacks: BTreeMap<BrokerId, Ballot>,
    /// The highest ballot number seen.
    pub(super) highest: u64,
    /// When the current round began.
    pub(super) began: Option<Instant>,
    /// How often the proposer has backed off.
    pub(super) backoffs: u32,
    /// When to resend the current request to the acceptors, and the number of resends so far.
    pub(super) resend: Option<(Instant, u32)>,
}
