//! Jobs of scrubbing and repair for a storage thread, and their results.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_types::Offset;

use super::check::check;
use super::next_intact::next_intact;
use super::read_for_repair::{find_intact, is_quarantined, read_intact};
use super::{CorruptRange, Rebuild, RebuildStep, Scrubber, SegmentRepair};
use crate::disk::DiskError;
use crate::epoch_cache::EpochCache;
use crate::segment::Segment;
use crate::view::LogView;

/// The position of the scrub: a batch of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cursor {
    /// Base offset of the segment.
    pub(crate) segment: Offset,
    /// The revision of the segment. `position` means nothing in another one.
    pub(crate) revision: u64,
    /// Position of the batch.
    pub(crate) position: u64,
    /// The batch's base offset.
    pub(crate) due: Offset,
}

/// A job of scrubbing or repair. It may block on the device.
#[derive(Debug)]
pub struct IntegrityJob(Task);

#[derive(Debug)]
enum Task {
    Check {
        segment: Arc<Segment>,
        at: Option<(u64, Offset)>,
        range: Range<Offset>,
        epochs: EpochCache,
        integrity: Scrubber,
    },
    Fill {
        repair: SegmentRepair,
        at: (u64, Offset),
        records: Bytes,
    },
    Rebuild {
        rebuild: Box<Rebuild>,
        borrowed: Option<Bytes>,
    },
    GiveUp {
        rebuild: Box<Rebuild>,
        upto: Offset,
    },
    Commit(Box<Rebuild>),
    NextIntact {
        id: u64,
        view: LogView,
        offsets: Range<Offset>,
    },
    RepairRead {
        id: u64,
        view: LogView,
        from: Offset,
        upto: Offset,
    },
}

/// The result of an [`IntegrityJob`].
#[derive(Debug)]
pub enum IntegrityResult {
    /// A part of a segment was checked.
    Checked {
        /// Where the next check begins.
        next: ScrubPosition,
        /// Everything from the beginning of the check up to this offset was checked.
        upto: Offset,
        /// The corruption that was found.
        corrupt: Option<CorruptRange>,
    },
    /// Records from another replica were written to the repair's replacement file, but the corrupt range is not filled
    /// yet.
    Filled {
        /// The file position and offset of the next record that the repair needs.
        next: (u64, Offset),
    },
    /// Records were read for the repair of another replica.
    RepairData {
        /// The request id that the caller chose.
        id: u64,
        /// Complete batches with valid checksums, starting with the batch that holds the requested offset. May be
        /// empty.
        records: Bytes,
    },
    /// The job of [`IntegrityJob::next_intact`] has ended.
    NextIntact {
        /// The request id that the caller chose.
        id: u64,
        /// The batches, which may begin after the requested offset. `None` if the files could not be read.
        records: Option<Bytes>,
    },
    /// A job has worked on the repair of a compacted log.
    Rebuilding {
        /// The new segments, which the job hands back.
        rebuild: Box<Rebuild>,
        /// How the repair goes on.
        step: RebuildStep,
    },
    /// The segments that hold these offsets were replaced by intact ones.
    Rebuilt(Range<Offset>),
    /// The segment is repaired.
    Repaired,
    /// The repair was abandoned, because the segment was truncated or deleted while it ran.
    Late,
    /// The records that the other replica sent do not match the corrupt range.
    Refused {
        /// Why the records were refused.
        reason: String,
    },
    /// The disk failed; the corrupt file is still in place.
    Failed {
        /// The failure.
        error: DiskError,
        /// Whether syncing the directory has failed. The entries of the log's other files may then not be durable, so
        /// the log must take no more writes.
        fatal: bool,
    },
}

/// A position in a log at which a check continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScrubPosition(pub(crate) Cursor);

impl ScrubPosition {
    /// Whether all of the segment was checked.
    #[must_use]
    pub const fn is_at_end(&self) -> bool {
        self.0.position == u64::MAX
    }
}

impl IntegrityJob {
    /// Creates a job that checks about 1 MiB of `segment`, stopping at offset `range.end` at the latest.
    ///
    /// `at` is the file position and offset to resume from. If it is `None`, the check starts at the last indexed batch
    /// at or below `range.start`.
    pub(crate) fn check(
        segment: Arc<Segment>,
        at: Option<(u64, Offset)>,
        range: Range<Offset>,
        epochs: EpochCache,
        integrity: Scrubber,
    ) -> Self {
        Self(Task::Check { segment, at, range, epochs, integrity })
    }

    /// Creates a job that writes the next `records` of `repair`. `at` is their file position and offset.
    #[must_use]
    pub fn fill(repair: &SegmentRepair, at: (u64, Offset), records: Bytes) -> Self {
        Self(Task::Fill { repair: repair.clone(), at, records })
    }

    /// Creates a job that adds the `borrowed` records to `rebuild`, or else some of the log's own records.
    #[must_use]
    pub const fn rebuild(rebuild: Box<Rebuild>, borrowed: Option<Bytes>) -> Self {
        Self(Task::Rebuild { rebuild, borrowed })
    }

    /// Creates a job for records that no other replica has below `upto`. It adds the log's own next batches to `rebuild`
    /// if they are intact, and otherwise fillers up to its next intact batch, but not beyond `upto`.
    #[must_use]
    pub const fn give_up(rebuild: Box<Rebuild>, upto: Offset) -> Self {
        Self(Task::GiveUp { rebuild, upto })
    }

    /// Creates a job that reads the first intact batches within `offsets`, for a replica that is about to give its own
    /// copy of them up.
    #[must_use]
    pub const fn next_intact(id: u64, view: LogView, offsets: Range<Offset>) -> Self {
        Self(Task::NextIntact { id, view, offsets })
    }

    /// Creates a job that puts the complete segments of `rebuild` in the place of the old ones.
    #[must_use]
    pub const fn commit(rebuild: Box<Rebuild>) -> Self {
        Self(Task::Commit(rebuild))
    }

    /// Creates a job that reads complete batches between the offsets `from` and `upto`, so that another replica can
    /// repair its copy. `id` is returned in the result, to identify the request.
    #[must_use]
    pub fn read_for_repair(id: u64, view: LogView, from: Offset, upto: Offset) -> Self {
        Self(Task::RepairRead { id, view, from, upto })
    }

    /// Runs the scrub or repair job on the calling thread.
    #[must_use]
    pub fn run(self) -> IntegrityResult {
        match self.0 {
            Task::Fill { repair, at, records } => repair.fill(at, &records),
            Task::Rebuild { mut rebuild, borrowed } => {
                let step = rebuild.advance(borrowed.as_ref());
                IntegrityResult::Rebuilding { rebuild, step }
            }
            Task::GiveUp { mut rebuild, upto } => {
                let step = rebuild.give_up(upto).unwrap_or_else(RebuildStep::Failed);
                IntegrityResult::Rebuilding { rebuild, step }
            }
            Task::NextIntact { id, view, offsets } => {
                let found = next_intact(&view, offsets.start, offsets.end);
                IntegrityResult::NextIntact { id, records: found.ok().map(|found| found.records) }
            }
            Task::Commit(rebuild) => match (rebuild.offsets(), rebuild.commit()) {
                (offsets, Ok(true)) => IntegrityResult::Rebuilt(offsets),
                (_, Ok(false)) => IntegrityResult::Late,
                // The swap poisons the log itself if a failure leaves the files in doubt.
                (_, Err(error)) => IntegrityResult::Failed { error, fatal: false },
            },
            Task::RepairRead { id, view, from, upto } if is_quarantined(&view, from) => {
                IntegrityResult::RepairData { id, records: find_intact(&view, from, upto).unwrap_or_default() }
            }
            Task::RepairRead { id, view, from, upto } => {
                IntegrityResult::RepairData { id, records: read_intact(&view, from, upto) }
            }
            Task::Check { segment, at, range, epochs, integrity } => {
                check_range(&segment, at, range, &epochs, &integrity)
            }
        }
    }
}

fn check_range(
    segment: &Arc<Segment>,
    at: Option<(u64, Offset)>,
    range: Range<Offset>,
    epochs: &EpochCache,
    integrity: &Scrubber,
) -> IntegrityResult {
    let life = segment.life();
    let checked = segment.load_index().and_then(|()| {
        let at = at.unwrap_or_else(|| segment.floor_of(range.start));
        check(segment, at, range.end, epochs)
    });
    let end = Cursor { segment: segment.base(), revision: segment.revision(), position: u64::MAX, due: range.end };
    match checked {
        Ok(checked) => {
            integrity.scrubbed(checked.bytes);
            let next =
                if checked.due < range.end { Cursor { position: checked.next, due: checked.due, ..end } } else { end };
            // If the segment was truncated or removed during the check, missing records are not corruption.
            let corrupt = if segment.life() == life { checked.corrupt } else { None };
            IntegrityResult::Checked { next: ScrubPosition(next), upto: checked.due, corrupt }
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read a segment to check it for corruption; skipping it");
            IntegrityResult::Checked { next: ScrubPosition(end), upto: range.end, corrupt: None }
        }
    }
}
