//! Writes the first segment of a log again without its deleted batches, to free their space on a full disk (rule H6).
//!
//! The result is an ordinary segment with a later base offset, which every release reads. A hole in the old file would
//! change the bytes that readers have mapped, and would look like corruption.

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::Offset;

use super::reader::{Reader, Stop};
use super::transactions::Aborted;
use crate::disk::DiskError;
use crate::epoch_cache::EpochCache;
use crate::segment::{Segment, SegmentDirectory};
use crate::swap::Swap;
use crate::view::LogView;

/// Fewer bytes are not worth the index file and the producer snapshot of a roll.
const MIN_GAIN: u64 = 32 << 10;
/// The bytes that one step copies.
const STEP: u64 = 1 << 20;

/// Whether it is worth reading or writing `total` bytes on a full disk to free `gain` of them.
pub(crate) fn is_worth(gain: u64, total: u64) -> bool {
    gain >= MIN_GAIN.max(total / 16)
}

/// The copy of one sealed segment, as a series of steps for a storage thread.
#[derive(Debug)]
pub(crate) struct Shrink {
    home: SegmentDirectory,
    view: LogView,
    segment: Arc<Segment>,
    /// The log start offset, which is durable.
    start: Offset,
    swap: Swap,
    source: Option<Source>,
}

#[derive(Debug)]
struct Source {
    reader: Reader,
    aborted: Aborted,
    epochs: EpochCache,
}

enum Progress {
    Copying,
    Copied,
    Useless,
}

impl Shrink {
    /// `swap` must replace `segment` alone, which holds the offset `start`.
    pub(crate) const fn new(
        home: SegmentDirectory,
        view: LogView,
        segment: Arc<Segment>,
        start: Offset,
        swap: Swap,
    ) -> Self {
        Self { home, view, segment, start, swap, source: None }
    }

    /// Does one step, and returns the rest of the work.
    ///
    /// # Errors
    /// The work has failed, or does not fit on the disk. It may succeed later.
    pub(crate) fn step(mut self) -> Result<Option<Self>, ()> {
        let partition = self.home.partition;
        let copied = self.copy();
        let stop = match copied {
            Ok(Progress::Copying) => return Ok(Some(self)),
            Ok(Progress::Useless) => return Ok(None),
            Ok(Progress::Copied) => match self.swap.commit() {
                Ok(true) => return Ok(None),
                committed => committed.map_or_else(Stop::Disk, |_| Stop::Late),
            },
            Err(stop) => {
                self.swap.discard();
                stop
            }
        };
        match stop {
            Stop::Late => {}
            Stop::Corrupt(offset, _) => drop(self.view.corrupt_at(offset)),
            Stop::Disk(error) => {
                tracing::warn!(%partition, %error, "cannot free the deleted part of a segment; delete more records");
            }
        }
        Err(())
    }

    fn copy(&mut self) -> Result<Progress, Stop> {
        if self.swap.is_late() || !self.view.published.holds(std::slice::from_ref(&self.segment)) {
            return Err(Stop::Late);
        }
        let is_first = self.source.is_none();
        if is_first {
            let reader = Reader::new(self.segment.clone(), self.start);
            let epochs = self.view.epochs();
            let deleted = reader.position();
            let used = self.segment.used();
            if !is_worth(deleted, used) {
                return Ok(Progress::Useless);
            }
            if !self.home.fits_swap(used - deleted) {
                return Err(Stop::Disk(DiskError::Full { path: self.segment.path().to_owned() }));
            }
            self.source = Some(Source { reader, aborted: Aborted::of(&self.segment, &self.view)?, epochs });
        }
        let Some(Source { reader, aborted, epochs }) = &mut self.source else { return Err(Stop::Late) };
        let mut copied = 0;
        while copied < STEP {
            let Some(batch) = reader.next(epochs)? else { return Ok(Progress::Copied) };
            if is_first && copied == 0 {
                self.swap.begin_at(batch.header.base_offset);
            }
            copied += batch.bytes.len() as u64;
            self.swap.push(&batch.bytes)?;
            list_aborted(&mut self.swap, aborted, &batch.header);
        }
        Ok(Progress::Copying)
    }
}

#[mutation(ShrinkForgetsAborted)]
fn list_aborted(swap: &mut Swap, aborted: &Aborted, header: &BatchHeader) {
    if let Some(transaction) = aborted.ended_by(header) {
        swap.add_aborted(transaction);
    }
}
