//! Records how far the logs were compacted from which this log has copied records (compaction K9, K13, K14).
//!
//! A copy lacks everything that its source has removed. The copy must know that when it leads or is truncated.

use std::ops::Range;

use millrace_mutation::mutation;
use millrace_raft::{Compacted, Prefix};
use millrace_storage::Rebuild;
use millrace_storage::wal::{self, CompactionState};
use millrace_types::{LeaderEpoch, Now, Offset};

use super::LogWriter;
use super::writes::Purpose;
use crate::event::ReplicaEffect;

impl LogWriter {
    /// How far the log is compacted, in the terms of the consensus. A log that was never compacted returns the default,
    /// which keeps its messages readable for brokers of earlier releases.
    pub(crate) fn compacted(&self) -> Compacted {
        let CompactionState { cleaned, compared, purged, .. } = self.log.compaction_state();
        let removals = if purged > 0 { self.log.removals() } else { 0 };
        Compacted { cleaned, compared: cleaned.max(compared).max(purged), purged, removals }
    }

    /// Describes the log if it is a partial copy that may go on from another source.
    pub(crate) fn prefix(&self) -> Option<Prefix> {
        let (clean_to, epoch) = self.log.compaction_state().copied?;
        (clean_to > self.log.log_end() && self.needs_no_marker()).then_some(Prefix { clean_to, epoch })
    }

    /// Whether no transaction is open. Another source may have removed the marker of an open one, far below any
    /// tombstone that the copy needs.
    #[mutation(ResumeInTransaction => true)]
    fn needs_no_marker(&self) -> bool {
        !self.view.log.has_open_transactions()
    }

    /// Notes that records from `offset` on are about to be copied from a log that is compacted as far as `source`, in
    /// `epoch`. If this starts a WAL write, the records may be appended only when that write is durable.
    #[mutation(ForgetSourceCompaction)]
    pub(crate) fn inherit(
        &mut self,
        offset: Offset,
        source: Compacted,
        epoch: LeaderEpoch,
        out: &mut Vec<ReplicaEffect>,
    ) {
        let own = self.log.compaction_state();
        let is_first = offset == self.log.log_start();
        let clean_to = if is_first { Some(source.cleaned) } else { own.copied.map(|(to, _)| clean_with(to, source)) };
        let copied = clean_to.filter(|to| *to > offset).map(|to| (to, epoch));
        let next = CompactionState { copied, ..inherited(own, offset, source) };
        if next != own {
            self.write_compaction_state(next, out);
        }
    }

    /// Like [`LogWriter::inherit`], for a repair that replaces records from `offset` on. The borrowed records may be
    /// older values of keys, so compaction must go over them again.
    pub(crate) fn inherit_for_repair(&mut self, offset: Offset, source: Compacted, out: &mut Vec<ReplicaEffect>) {
        self.log.count_replacement();
        let own = self.log.compaction_state();
        let next = inherited(CompactionState { compared: own.compared.max(own.cleaned), ..own }, offset, source);
        self.write_compaction_state(
            CompactionState { cleaned: cleaned_after_repair(own.cleaned, offset), copied: None, ..next },
            out,
        );
    }

    /// Lowers the compaction state of a new leader to its log end offset.
    ///
    /// The state can be higher only if a recovery has elected a replica in the middle of a copy. The offsets above the
    /// log end will then hold new records, which are not committed yet. The leader would otherwise make followers drop
    /// such records after acknowledging them.
    pub(crate) fn limit_compaction_to_end(&mut self, out: &mut Vec<ReplicaEffect>) {
        let own = self.log.compaction_state();
        let end = self.log.log_end();
        if own.compared.max(own.purged) > end {
            let compared = own.compared.min(end);
            let purged = own.purged.min(end);
            let next = CompactionState { compared, purged, copied: None, ..own };
            self.write_compaction_state(next, out);
        }
    }

    /// Clears the compaction state of a log that is being emptied. Returns the WAL record for that, if one is needed.
    pub(super) fn forget_compaction(&mut self) -> Option<wal::Record> {
        self.log.count_replacement();
        let was_compacted = self.log.compaction_state() != CompactionState::default();
        was_compacted.then(|| self.log.set_compaction_state(CompactionState::default()))
    }

    /// Begins to write the segments that hold `offsets` anew; see [`millrace_storage::Log::begin_rebuild`].
    pub(crate) fn begin_rebuild(&mut self, offsets: Range<Offset>, own_from: Offset, now: Now) -> Option<Rebuild> {
        self.log.begin_rebuild(offsets, own_from, now)
    }

    /// Notes that a repair may have swapped segments, so earlier reads of this log no longer fit to later ones.
    pub(crate) const fn count_replacement(&mut self) {
        self.log.count_replacement();
    }

    fn write_compaction_state(&mut self, state: CompactionState, out: &mut Vec<ReplicaEffect>) {
        let record = self.log.set_compaction_state(state);
        self.write(vec![record], Purpose::Copied, out);
    }
}

/// Returns the state of a log after it has copied records from `offset` on from a log compacted as far as `source`.
fn inherited(own: CompactionState, offset: Offset, source: Compacted) -> CompactionState {
    let raised = |own: Offset, source: Offset| if offset < source { own.max(source) } else { own };
    CompactionState {
        compared: raised(own.compared, source.compared),
        purged: raised(own.purged, source.purged),
        ..own
    }
}

/// Returns how far a partial copy is clean once it also has records of `source`.
#[mutation(OverrateCleanPrefix => clean_to)]
fn clean_with(clean_to: Offset, source: Compacted) -> Offset {
    clean_to.min(source.cleaned)
}

/// Returns the cleaned offset of a log whose records from `offset` on were borrowed. If it stayed higher, compaction
/// would remove a tombstone without first removing the borrowed value of its key.
#[mutation(StayCleanAfterRepair => cleaned)]
fn cleaned_after_repair(cleaned: Offset, offset: Offset) -> Offset {
    cleaned.min(offset)
}
