//! Decides which records the repair of a compacted log borrows, and from which replica (compaction K14).
//!
//! A tombstone and the values that it deletes must come from the same log, and so must a transaction's marker and its
//! records. That is certain above the offsets below which the two replicas have removed tombstones or markers, so a
//! corrupt range up there is borrowed alone. Otherwise the whole log below the higher of these offsets is borrowed from
//! one replica, and replaces the old segments in one step.
//!
//! Borrowed records may be old values of their keys, so compaction goes over them again. They may also belong to an
//! aborted transaction of which this replica held no record. The segment with the abort marker then does not list the
//! transaction as aborted, and consumers would read the records as committed. So the repair also rebuilds the segments
//! up to that marker.

use std::ops::Range;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_raft::{Compacted, ReplicaInstance, ReplicaKey};
use millrace_storage::{IntegrityJob, Rebuild};
use millrace_types::{Now, Offset};

use super::giving_up::Search;
use crate::event::ReplicaEffect;
use crate::state::State;

/// A replica that has answered a repair request, and how far its log was compacted then.
#[derive(Debug, Clone, Copy)]
pub(super) struct RepairSource {
    /// `None` for the remote store.
    pub(super) replica: Option<ReplicaInstance>,
    pub(super) compacted: Compacted,
}

/// The next thing that a rebuild does.
#[derive(Debug)]
pub(super) enum Stage {
    /// A job writes these borrowed records, or else the log's own.
    Write(Option<Bytes>),
    /// Another replica is asked for records.
    Borrow,
    /// The log's new compaction state is written to the write-ahead log.
    Staged,
    /// A job swaps the segments, once the compaction state is durable.
    Commit,
}

/// The repair of a compacted log.
#[derive(Debug)]
pub(super) struct RebuildState {
    /// The new segments; `None` while a job has them.
    pub(super) files: Option<Box<Rebuild>>,
    pub(super) stage: Stage,
    /// Whether the records of the latest job were borrowed, and another replica could have sent them as well.
    pub(super) has_borrowed_alone: bool,
    /// The repair source of all records below `whole_below`.
    repair_source: RepairSource,
    /// The end of the part of the log that is borrowed as a whole, or 0 if only corrupt ranges are borrowed.
    whole_below: Offset,
    /// The first borrowed offset, and the highest compaction offsets of all repair sources.
    borrowed: Option<(Offset, Compacted)>,
    /// Set if records that no replica has are given up.
    pub(super) search: Option<Search>,
    /// Whether the staged segments have fillers for such records.
    pub(super) has_lost: bool,
}

impl RebuildState {
    /// Plans the repair of the offsets `corrupt` from `repair_source`. Returns `None` if this log is not committed or
    /// not flushed far enough yet.
    pub(super) fn begin(
        now: Now,
        corrupt: Range<Offset>,
        repair_source: RepairSource,
        state: &mut State,
    ) -> Option<Self> {
        let own = state.log.compacted();
        let start = state.log.stored().local_start();
        let from = corrupt.start.max(start);
        let whole_below = if fits_alone(from, own, repair_source.compacted) {
            0
        } else {
            own.purged.max(repair_source.compacted.purged)
        };
        let offsets = (if whole_below > 0 { start } else { from })..corrupt.end.max(whole_below);
        Self::of(now, offsets, whole_below, repair_source, state)
    }

    /// Plans to give up those of the offsets `corrupt` that no replica has. Returns `None` as [`Self::begin`] does.
    pub(super) fn give_up(now: Now, corrupt: Range<Offset>, state: &mut State) -> Option<Self> {
        let own = RepairSource { replica: Some(state.raft.me()), compacted: state.log.compacted() };
        let offsets = corrupt.start.max(state.log.stored().local_start())..corrupt.end;
        Some(Self { search: Some(Search::default()), ..Self::of(now, offsets, 0, own, state)? })
    }

    fn of(
        now: Now,
        offsets: Range<Offset>,
        whole_below: Offset,
        repair_source: RepairSource,
        state: &mut State,
    ) -> Option<Self> {
        // A log that has not caught up with its source may still lack the markers of transactions that it borrows.
        if offsets.end.max(state.log.compacted().compared) > state.high_watermark() {
            return None;
        }
        // A pass of compaction that ended after the repair would count the borrowed records as compacted.
        if state.log.is_compacting() {
            return None;
        }
        let files = Some(Box::new(state.log.begin_rebuild(offsets, whole_below, now)?));
        Some(Self {
            files,
            stage: Stage::Write(None),
            has_borrowed_alone: false,
            repair_source,
            whole_below,
            borrowed: None,
            search: None,
            has_lost: false,
        })
    }

    /// Whether the records from `offset` on must all come from the same replica.
    pub(super) const fn needs_one_repair_source(&self, offset: Offset) -> bool {
        offset < self.whole_below
    }

    /// Whether the records that `repair_source` has from `offset` on fit to the other records of the new segments.
    /// `own` is how far this log is compacted.
    pub(super) fn accepts(&self, offset: Offset, repair_source: RepairSource, own: Compacted) -> bool {
        if self.needs_one_repair_source(offset) {
            is_unchanged(self.repair_source, repair_source)
        } else {
            fits_alone(offset, own, repair_source.compacted)
        }
    }

    /// Keeps the `records` that `repair_source` has sent for `offset`, until a job writes them.
    pub(super) fn borrow(&mut self, offset: Offset, repair_source: RepairSource, records: Bytes) {
        self.inherit(offset, repair_source.compacted);
        self.has_borrowed_alone = !self.needs_one_repair_source(offset);
        self.stage = Stage::Write(Some(records));
    }

    fn inherit(&mut self, offset: Offset, source: Compacted) {
        let (first, highest) = self.borrowed.get_or_insert((offset, source));
        *first = offset.min(*first);
        highest.compared = highest.compared.max(source.compared);
        highest.purged = highest.purged.max(source.purged);
    }

    /// Logs the records that the staged segments lack. Readers and followers expect their fillers only below the
    /// compared offset.
    fn note_loss(&mut self, state: &State) {
        let lost = self.files.as_ref().map_or_else(Vec::new, |files| files.lost().to_vec());
        for &Range { start: from, end: to } in &lost {
            tracing::error!(partition = %state.partition(), from, to, "corrupt records are lost: no other replica has them");
            self.inherit(from, Compacted { compared: to, ..Compacted::default() });
        }
        self.has_lost = !lost.is_empty();
    }

    /// Returns the next job, unless the rebuild waits for another replica or for the write-ahead log. `others` are the
    /// replicas to borrow from.
    pub(super) fn next_job(
        &mut self,
        others: &[ReplicaKey],
        state: &mut State,
        out: &mut Vec<ReplicaEffect>,
    ) -> Option<IntegrityJob> {
        match &mut self.stage {
            Stage::Write(records) => {
                if let Some(search) = &mut self.search {
                    *search = Search::default();
                }
                Some(IntegrityJob::rebuild(self.files.take()?, records.take()))
            }
            Stage::Borrow => {
                let search = self.search.as_mut().filter(|search| search.has_failed(others, state))?;
                let upto = std::mem::take(search).lacked_end().min(state.high_watermark());
                self.stage = Stage::Write(None);
                Some(IntegrityJob::give_up(self.files.take()?, upto))
            }
            Stage::Staged => {
                self.stage = Stage::Commit;
                self.note_loss(state);
                match self.borrowed {
                    Some((offset, source)) => state.log.inherit_for_repair(offset, source, out),
                    None => return self.next_job(others, state, out),
                }
                None
            }
            Stage::Commit if state.log.is_writing_before_append() => None,
            Stage::Commit => Some(IntegrityJob::commit(self.files.take()?)),
        }
    }
}

/// Whether a range that begins at `offset` may be borrowed without the records before it: neither log has removed a
/// tombstone or marker at or above that offset.
///
/// If this log had, the range could bring back a value whose tombstone is gone here. If the repair source had, the
/// range could take a tombstone away from a value that this log still holds.
#[mutation(BorrowAnyRange => true)]
fn fits_alone(offset: Offset, own: Compacted, repair_source: Compacted) -> bool {
    offset >= own.purged.max(repair_source.purged)
}

/// Whether both responses come from the same process, and it has removed no tombstone or marker in between.
#[mutation(RepairFromAnySource => true)]
fn is_unchanged(first: RepairSource, later: RepairSource) -> bool {
    let removals = |repair_source: RepairSource| (repair_source.compacted.purged, repair_source.compacted.removals);
    first.replica == later.replica && removals(first) == removals(later)
}
