//! Repairs a corrupt segment. A new file is built from the segment's good records and records from another replica. It
//! is flushed, and then replaces the old file.
//!
//! A crash during a repair leaves either the old or the repaired file in place. The next startup removes an unfinished
//! replacement file.
//!
//! The log start offset may lie inside the corrupt range. Other replicas may lack the records below it, because their
//! segment boundaries differ or they joined later. The repair therefore requests records only from the log start offset
//! on, and writes one empty batch as a placeholder for the deleted records.
//!
//! The placeholder has the same offsets and length as those records, since a reader finds each batch by the length of
//! the previous one, and could not get past zeros. That batch is never served, and a rebuilt producer state forgets the
//! producers of the replaced records.
//!
//! Each repair copies the whole segment, so corrupt places in a segment are repaired together, as one range between two
//! good batches. Intact batches within that range are kept, and sent to other replicas for their repairs.
//!
//! If the sync of the directory fails after the rename, the log is *poisoned*, and acknowledges no more records. After
//! other failures the repair repeats. A truncation or deletion first invalidates a repair in progress
//! (`storage/src/segment_lock.rs`).

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, CRC_START, HEADER_LEN, crc32c};
use millrace_types::Offset;
use parking_lot::Mutex;

use super::check::{check, verify};
use super::{CorruptRange, IntegrityResult};
use crate::disk::{DiskError, FileRef, read_around_errors};
use crate::epoch_cache::EpochCache;
use crate::segment::{Content, FileKind, Segment, SegmentDirectory, file_name};
use crate::segment_lock::{Lease, SegmentLock};
use crate::view::PublishedLog;

/// Bytes copied at once.
const COPY: u64 = 4 << 20;

/// Copies `range`. Pages that the device cannot read stay zero; the scrub finds them as another corrupt range.
fn copy(from: &FileRef, to: &FileRef, range: Range<u64>) -> Result<(), DiskError> {
    to.write_at(range.start, &[&read_around_errors(from, range)?])
}

/// A repair under way. Clones share it.
#[derive(Debug, Clone)]
pub struct SegmentRepair(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    home: SegmentDirectory,
    published: Arc<PublishedLog>,
    segment: Arc<Segment>,
    lease: Lease,
    corrupt: CorruptRange,
    epochs: EpochCache,
    /// The first offset to fetch: the start of the corrupt range, or the log start offset if it was higher when the
    /// repair began.
    needed: Offset,
    /// Base offset of the first batch that another replica has sent for this repair.
    first: AtomicI64,
    /// The replacement file, while it is being written.
    file: Mutex<Option<FileRef>>,
}

impl SegmentRepair {
    pub(crate) fn new(
        home: SegmentDirectory,
        published: Arc<PublishedLog>,
        segment: Arc<Segment>,
        corrupt: CorruptRange,
    ) -> Self {
        let lease = SegmentLock::lease(&segment);
        let epochs = published.epochs.read().clone();
        let needed = corrupt.from.max(published.local_start());
        let first = AtomicI64::new(corrupt.from);
        Self(Arc::new(Inner {
            home,
            published,
            segment,
            lease,
            corrupt,
            epochs,
            needed,
            first,
            file: Mutex::new(None),
        }))
    }

    /// The corrupt range that is repaired.
    #[must_use]
    pub fn corrupt_range(&self) -> &CorruptRange {
        &self.0.corrupt
    }

    /// The file position at which the repair starts writing, and the first offset that it needs.
    #[must_use]
    pub fn begins(&self) -> (u64, Offset) {
        (self.0.corrupt.position, self.0.needed)
    }

    /// Whether the segment was truncated or deleted in the meantime: then there is nothing left to repair.
    #[must_use]
    pub fn is_late(&self) -> bool {
        self.0.lease.is_over()
    }

    /// Verifies `records`, which are complete batches from another replica, and writes them to the replacement file.
    /// `at` is their file position and offset. Completes the repair once the corrupt range is filled.
    pub(crate) fn fill(&self, at: (u64, Offset), records: &Bytes) -> IntegrityResult {
        let repair = &*self.0;
        if self.is_late() {
            repair.abandon();
            return IntegrityResult::Late;
        }
        let next = match repair.verify(at, records) {
            Ok(next) => next,
            Err(reason) => return IntegrityResult::Refused { reason },
        };
        let written = repair.write(at.0, records).and_then(|()| repair.keep_intact(next)).and_then(|next| {
            if next.1 == repair.corrupt.to { repair.finish(next.0) } else { Ok(IntegrityResult::Filled { next }) }
        });
        written.unwrap_or_else(|error| {
            repair.abandon();
            IntegrityResult::Failed { error, fatal: false }
        })
    }
}

impl Inner {
    /// Position after the corrupt range.
    fn end(&self) -> u64 {
        self.corrupt.position + self.corrupt.len
    }

    fn path(&self) -> PathBuf {
        self.home.dir.join(format!("{}.tmp", file_name(self.corrupt.segment, FileKind::Log)))
    }

    /// Checks that `records` can fill the corrupt range from `at` on. The batches must be consecutive, match the known
    /// epochs and their checksums, and stay within the range. Returns the position and offset after the last batch.
    ///
    /// All replicas store identical bytes for a given offset and epoch. The batch that completes the range must
    /// therefore end exactly at the range's end position. The exception is a repair that skips deleted records: it must
    /// leave room for the header of a placeholder batch.
    #[mutation(TakeAnyRepair => Ok(self.unverified_end(at, records)))]
    fn verify(&self, at: (u64, Offset), records: &Bytes) -> Result<(u64, Offset), String> {
        let (mut position, mut offset) = at;
        let mut rest = records.clone();
        if at == (self.corrupt.position, self.needed) {
            let first = BatchHeader::parse(&rest).map_err(|error| error.to_string())?;
            if !(self.corrupt.from..=self.needed).contains(&first.base_offset) || first.last_offset() < self.needed {
                return Err(format!(
                    "offsets {} to {} where {offset} is expected",
                    first.base_offset,
                    first.last_offset()
                ));
            }
            self.first.store(first.base_offset, Ordering::Relaxed);
            offset = first.base_offset;
        }
        while !rest.is_empty() {
            let header = verify(&rest, offset, self.corrupt.to, &self.epochs)?;
            if header.records == 0 {
                return Err(format!("the batch at offset {offset} has no records: they were deleted there"));
            }
            drop(rest.split_to(header.size()));
            position += header.size() as u64;
            offset = header.last_offset() + 1;
        }
        let room = self.end().checked_sub(position);
        let fits = match room {
            Some(0) => offset == self.corrupt.to && !self.skips(),
            Some(room) => offset < self.corrupt.to || (self.skips() && room >= HEADER_LEN as u64),
            None => false,
        };
        if offset == at.1 || !fits {
            return Err(format!("records up to offset {offset} end at position {position} of {}", self.end()));
        }
        Ok((position, offset))
    }

    /// Returns the position after `records` and an estimate of the next offset, without verifying the records.
    #[cfg(any(test, feature = "mutations"))]
    fn unverified_end(&self, at: (u64, Offset), records: &Bytes) -> (u64, Offset) {
        let position = at.0 + records.len() as u64;
        (position, if position >= self.end() { self.corrupt.to } else { at.1 + 1 })
    }

    /// Whether the records from the other replica begin after the start of the corrupt range. That happens when the
    /// first records of the range are below the log start offset.
    fn skips(&self) -> bool {
        self.first.load(Ordering::Relaxed) > self.corrupt.from
    }

    fn write(&self, position: u64, records: &Bytes) -> Result<(), DiskError> {
        let mut slot = self.file.lock();
        let file = match &*slot {
            Some(file) => file.clone(),
            None => slot.insert(self.begin()?).clone(),
        };
        file.write_at(position, &[records])
    }

    /// Copies the segment's own intact batches from `at` on, and returns the position and offset after them. They may
    /// be the last good copy.
    fn keep_intact(&self, at: (u64, Offset)) -> Result<(u64, Offset), DiskError> {
        if self.skips() || at.1 == self.corrupt.to {
            return Ok(at);
        }
        let own = check(&self.segment, at, self.corrupt.to, &self.epochs)?;
        let next = own.corrupt.map_or((own.next, own.due), |bad| (bad.position, bad.from));
        if let Some(file) = &*self.file.lock()
            && next != at
        {
            copy(&self.segment.file()?, file, at.0..next.0)?;
        }
        Ok(next)
    }

    /// Creates the replacement file and copies everything outside the corrupt range into it.
    fn begin(&self) -> Result<FileRef, DiskError> {
        let path = self.path();
        let used = self.segment.used();
        self.home.disk.remove_if_there(&path)?;
        let file = self.home.disk.create(&path, used, used)?;
        let old = match self.segment.file() {
            Ok(old) => old,
            Err(error) if error.is_not_found() => return Ok(file),
            Err(error) => return Err(error),
        };
        for (mut from, to) in [(0, self.corrupt.position), (self.end(), used)] {
            let to = to.min(old.len());
            while from < to {
                let end = to.min(from + COPY);
                copy(&old, &file, from..end)?;
                from = end;
            }
        }
        Ok(file)
    }

    /// Completes a repair that did not fetch the deleted records at the start of the corrupt range.
    ///
    /// Moves the fetched records, which end at file position `position`, to the end of the range. Fills the gap before
    /// them with an empty placeholder batch. Returns the segment's updated summary and index.
    fn skip(&self, file: &FileRef, position: u64) -> Result<Content, DiskError> {
        let start = self.corrupt.position;
        let skipped = self.end() - position;
        let mut end = position;
        while end > start {
            let from = end.saturating_sub(COPY).max(start);
            // Copy the bytes with `to_vec`: source and destination may overlap, so the write could change the mapped
            // source.
            let bytes = file.read(from, usize::try_from(end - from).unwrap_or(usize::MAX))?.to_vec();
            file.write_at(from + skipped, &[&bytes])?;
            end = from;
        }
        let offsets = self.corrupt.from..self.first.load(Ordering::Relaxed);
        let positions = start..start + skipped;
        let mut content = self.segment.indexed()?;
        let epoch = content.epoch_at(offsets.start);
        let newest = content.join(&positions, &offsets);
        let mut header = BatchHeader::without_records(&offsets, skipped, (epoch, newest));
        file.zero(positions.clone())?;
        file.write_at(start, &[&header.to_bytes()])?;
        let covered = start + CRC_START as u64..positions.end;
        header.crc =
            crc32c(&file.read(covered.start, usize::try_from(covered.end - covered.start).unwrap_or(usize::MAX))?);
        file.write_at(start, &[&header.to_bytes()])?;
        Ok(content)
    }

    /// Flushes the repaired file, whose new records end at `position`, and swaps it in for the corrupt file.
    fn finish(&self, position: u64) -> Result<IntegrityResult, DiskError> {
        let Some(file) = self.file.lock().take() else { return Ok(IntegrityResult::Late) };
        let content = if self.skips() { Some(self.skip(&file, position)?) } else { None };
        flush_repaired(&file)?;
        self.release()?;
        match self.lease.replace_file(&self.path(), content)? {
            Ok(true) => {
                self.published.release(self.corrupt.from..self.corrupt.to);
                Ok(IntegrityResult::Repaired)
            }
            Ok(false) => {
                self.abandon();
                Ok(IntegrityResult::Late)
            }
            Err(error) => Ok(IntegrityResult::Failed { error, fatal: true }),
        }
    }

    /// A replay of the shared journal would write the old batches into the new file (rule F3).
    #[mutation(RepairWithEntries => Ok(()))]
    fn release(&self) -> Result<(), DiskError> {
        self.home.release(self.segment.base() + 1)
    }

    /// Removes the unfinished file.
    fn abandon(&self) {
        self.file.lock().take();
        if let Err(error) = self.home.disk.remove_if_there(&self.path()) {
            tracing::warn!(%error, "cannot remove the file of an abandoned repair; the next start removes it");
        }
    }
}

/// Flushes the repaired file, which must be durable before it replaces the corrupt one.
#[mutation(RepairNotFlushed => Ok(()))]
fn flush_repaired(file: &FileRef) -> Result<(), DiskError> {
    file.flush()
}
