//! Decides which corrupt records of a sealed segment are given up, once an operator has asked for that (rule W8).
//!
//! A rebuild writes the segment anew. For each batch that this replica cannot read, it asks every other data voter and
//! every reachable learner for its next intact batch. Fillers replace only the offsets before the first batch that any
//! of them has. The other replicas then borrow those fillers, as they would from a compacted log (compaction K14).

use std::collections::BTreeSet;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_raft::{Raft, ReplicaKey};
use millrace_types::Offset;

use crate::state::State;

/// This bit of a request's token asks for the next intact batch, even if that begins after the requested offset. A
/// replica that cannot tell stays silent, since an empty response would let the records be given up.
pub(super) const WANTS_NEXT: u64 = 1 << 62;

/// The search among the other replicas for the batch at one offset.
#[derive(Debug)]
pub(super) struct Search {
    lacking: BTreeSet<ReplicaKey>,
    /// The lowest offset at which one of them has an intact batch again.
    upto: Offset,
    is_lacked_by_store: bool,
}

impl Default for Search {
    fn default() -> Self {
        Self { lacking: BTreeSet::new(), upto: Offset::MAX, is_lacked_by_store: false }
    }
}

impl Search {
    /// The one of `others` to ask next; `None` once all that count lack the batch.
    pub(super) fn next_source(&self, others: &[ReplicaKey], raft: &Raft) -> Option<ReplicaKey> {
        let counts = |key: ReplicaKey| raft.is_reachable(key) || is_awaited(key, raft);
        others.iter().copied().find(|key| counts(*key) && !self.lacking.contains(key))
    }

    /// Notes the `records` with which `source` has answered for `offset`. Returns whether it lacks that offset.
    pub(super) fn lacks(&mut self, source: ReplicaKey, offset: Offset, records: &[u8]) -> bool {
        let first = BatchHeader::parse(records).map_or(Offset::MAX, |header| header.base_offset);
        if first > offset {
            self.lacking.insert(source);
            self.upto = self.upto.min(first);
        }
        first > offset
    }

    /// Notes that the remote store lacks the batch, and all others below `upto`.
    pub(super) fn store_lacks(&mut self, upto: Offset) {
        self.is_lacked_by_store = true;
        self.upto = self.upto.min(upto);
    }

    /// Whether `others` lack the batch, and so does the remote store if the topic has one.
    pub(super) fn has_failed(&self, others: &[ReplicaKey], state: &State) -> bool {
        let awaits_store = state.log.stored().config().tier.is_some() && !self.is_lacked_by_store;
        !awaits_store && self.next_source(others, &state.raft).is_none()
    }

    /// The end of the offsets that no other replica has.
    #[mutation(GiveUpPastOthers => Offset::MAX)]
    pub(super) fn lacked_end(&self) -> Offset {
        self.upto
    }
}

/// Whether nothing is given up while the replica `key` is unreachable. A voter that is away may have the last good copy.
#[mutation(GiveUpWithoutVoter => false)]
pub(super) fn is_awaited(key: ReplicaKey, raft: &Raft) -> bool {
    raft.configuration().is_data_voter(key)
}
