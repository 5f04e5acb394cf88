//! Reads of one segment: complete batches between offsets.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use millrace_types::Offset;

use super::{FileWalk, Segment, Walk};
use crate::disk::{DiskError, ReadAhead};

/// Bytes at the end of the active segment that are assumed to be in memory, since they were written recently.
const WARM_TAIL: u64 = 16 << 20;

/// A longer read asks the kernel whether even those bytes are in memory. For a shorter one, checksums are cheaper.
const SHORT_READ: u64 = 64 << 10;

/// Beside a long read from the disk, as much again is read ahead, up to this many bytes.
const READ_AHEAD: u64 = 1 << 20;

/// The range of a segment to read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Range {
    /// The read starts with the batch that contains this offset.
    pub(crate) from: Offset,
    /// The last batch ends at or below this offset.
    pub(crate) upto: Offset,
    /// Maximum number of bytes to return.
    pub(crate) max_bytes: usize,
    /// Whether the first batch is returned even if it is larger than `max_bytes`.
    pub(crate) at_least_one: bool,
}

/// The result of a read of a segment.
#[derive(Debug)]
pub(crate) enum ReadResult {
    /// Complete batches, with the base offset of the first one and the offset after the last one. They are as they
    /// were appended if `is_cached`, since their pages have been in memory ever since that or their verification.
    /// Otherwise a reader that verifies them may pass `generation` to [`Segment::note_verified`].
    Batches { bytes: Bytes, first: Offset, next: Offset, is_cached: bool, generation: Option<u64> },
    /// The batch with the first offset cannot be found.
    Corrupt,
    /// The range is not in memory.
    Cold,
}

impl Segment {
    /// Reads complete batches. `range.from` lies in this segment and below `range.upto`.
    ///
    /// # Errors
    /// When the file cannot be opened or mapped.
    pub(crate) fn read(self: &Arc<Self>, range: Range) -> Result<ReadResult, DiskError> {
        let Some(([start, reach, end], mut due)) = self.window(range) else {
            return self.warm_failed().map(|()| ReadResult::Cold);
        };
        let file = self.file()?;
        let end = within(start, end, file.len());
        let touched = reach.min(end);
        let is_old = self.may_be_cold(start);
        let is_long = touched - start > SHORT_READ;
        let is_replay = is_old || is_long;
        // The short end of one replay must not make all later ones verify the whole segment.
        let asks_kernel = self.is_replayed.swap(is_replay, Ordering::Relaxed) || is_replay;
        let is_appended = start >= self.reread_below.load(Ordering::Relaxed);
        // Followers read each append before its flush, and the next append would change the stamp.
        let is_live = !is_old && self.pinned.load(Ordering::Relaxed);
        let stamp = if is_long && !is_appended && !is_live { file.cache_stamp() } else { None };
        let generation = stamp.map(|stamp| self.verified.lock().begin_read(stamp));
        if asks_kernel && !file.is_resident(start..touched) {
            self.distrust_pages();
            return self.warm_failed().map(|()| ReadResult::Cold);
        }
        if !asks_kernel {
            self.distrust_pages();
        }
        let is_cached = is_replay && start >= self.reread_below.load(Ordering::Relaxed);
        let bytes = file.read(start, usize::try_from(end - start).unwrap_or(usize::MAX))?;
        let empty = ReadResult::Batches {
            bytes: Bytes::new(),
            first: range.from,
            next: range.from,
            is_cached,
            generation: None,
        };
        // No checksum covers a base offset. A batch with a corrupt one could take the place of another, so the batches
        // from the index entry on must have consecutive offsets.
        let mut consecutive = Walk::new(&bytes).take_while(|walked| {
            walked.header.base_offset == std::mem::replace(&mut due, walked.header.last_offset().saturating_add(1))
        });
        let Some(first) = consecutive.find(|walked| walked.header.last_offset() >= range.from) else {
            return Ok(if range.from < self.content().read().next() { ReadResult::Corrupt } else { empty });
        };
        let (end, next) = self.extend(&bytes, start, (first.position, first.header.base_offset), range);
        if end == first.position {
            // A corrupt last offset would keep the batch beyond the bound for ever.
            let is_corrupt = first.header.last_offset() >= range.upto
                && !first.header.is_checksum_valid(&bytes[first.position..first.end()]);
            return Ok(if is_corrupt { ReadResult::Corrupt } else { empty });
        }
        // A first batch above the size limit reaches beyond the pages that the kernel was asked about.
        let generation = if start + end as u64 <= touched { generation } else { None };
        let offsets = first.header.base_offset..next;
        let is_cached = is_cached || generation.is_some_and(|now| self.verified.lock().covers(now, &offsets));
        Ok(ReadResult::Batches {
            bytes: bytes.slice(first.position..end),
            first: offsets.start,
            next,
            is_cached,
            generation,
        })
    }

    /// Notes that the batches at `offsets`, from a read of `generation`, are intact.
    pub(crate) fn note_verified(&self, generation: u64, offsets: std::ops::Range<Offset>) {
        self.verified.lock().add(generation, offsets);
    }

    /// Notes that pages may come back from the disk, also those that the kernel reads ahead.
    pub(crate) fn distrust_pages(&self) {
        self.reread_below.fetch_max(self.used(), Ordering::Relaxed);
        self.verified.lock().forget();
    }

    /// Whether the page at `position` may have left the page cache. If so, a read must first check that it is in
    /// memory.
    pub(crate) fn may_be_cold(&self, position: u64) -> bool {
        let content = self.content().read();
        self.is_sealed() || position < content.unread_bytes() || content.used().saturating_sub(position) > WARM_TAIL
    }

    /// Returns and clears the error of the latest attempt to load pages into memory. A read that finds its pages
    /// missing calls this to report why.
    pub(super) fn warm_failed(&self) -> Result<(), DiskError> {
        self.warm_failure.lock().take().map_or(Ok(()), Err)
    }

    /// Loads the pages that [`Segment::read`] needs for `range` into memory. Call this on a storage thread. If loading
    /// fails, the next read of cold pages reports the error.
    pub(crate) fn warm(self: &Arc<Self>, range: Range) {
        self.warmed(self.try_warm(range).err());
    }

    /// Stores the error of an attempt to load pages into memory, or clears the stored error on success.
    pub(super) fn warmed(&self, failure: Option<DiskError>) {
        if let Some(error) = &failure {
            tracing::warn!(%error, "cannot read a range of a segment into memory");
        }
        self.distrust_pages();
        *self.warm_failure.lock() = failure;
    }

    fn try_warm(self: &Arc<Self>, range: Range) -> Result<(), DiskError> {
        self.load_index()?;
        let Some(([start, reach, end], _)) = self.window(range) else { return Ok(()) };
        let file = self.file()?;
        let touched = reach.min(within(start, end, file.len()));
        // Other readers can meet the first pages long before the last have arrived.
        self.distrust_pages();
        file.warm(start..touched)
    }

    /// The file positions that a reader will probably want after a long read of `range`.
    pub(crate) fn ahead_of(&self, range: Range) -> Option<std::ops::Range<u64>> {
        let ([start, reach, end], _) = self.window(range)?;
        let len = reach.saturating_sub(start);
        (len > SHORT_READ && reach < end).then(|| reach..end.min(reach + len.min(READ_AHEAD)))
    }

    /// Loads the pages at `positions`, on a storage thread. A failure is left to the read that needs them.
    pub(crate) fn warm_ahead(self: &Arc<Self>, positions: std::ops::Range<u64>) {
        self.distrust_pages();
        let _only_a_guess = self.file().and_then(|file| file.warm(positions));
        self.distrust_pages();
    }

    /// The file positions at which a read of `range` begins, up to which it touches pages, and at which the range ends.
    /// Also the offset at the first of them. `None` while the index is not in memory.
    fn window(&self, range: Range) -> Option<([u64; 3], Offset)> {
        let content = self.content().read();
        let index = content.index()?;
        let floor = index.floor_offset(self.relative(range.from));
        let start = u64::from(floor.position);
        let end = if range.upto >= content.next() {
            content.used()
        } else {
            index
                .above_offset(self.relative(range.upto))
                .map_or_else(|| content.used(), |entry| u64::from(entry.position))
        };
        let reach = (start + index.long_walk(floor, self.relative(range.from))).saturating_add(range.max_bytes as u64);
        Some(([start, reach, end.max(start)], self.base() + i64::from(floor.relative)))
    }

    /// Finds where a read ends: returns the position in `bytes` and the offset after the last batch that `range`
    /// allows.
    ///
    /// `bytes` begins at file position `start`. `first` is the position in `bytes` and the base offset of the read's
    /// first batch. The index lets the search skip most batches, so a large read touches only a few pages here.
    fn extend(&self, bytes: &[u8], start: u64, first: (usize, Offset), range: Range) -> (usize, Offset) {
        let (position, offset) = first;
        let room = position.saturating_add(range.max_bytes);
        let (mut end, mut next) = self.leap(start, room, range.upto).filter(|leap| leap.0 > position).unwrap_or(first);
        if end > bytes.len() {
            end = position;
            next = offset;
        }
        for walked in Walk::from(bytes, end) {
            // Once the read has reached `range.upto`, ignore the next header: that batch may be corrupt.
            if next >= range.upto {
                break;
            }
            let fits = walked.end() <= room || (range.at_least_one && end == position);
            if !fits || walked.header.last_offset() >= range.upto {
                break;
            }
            end = walked.end();
            next = walked.header.last_offset() + 1;
        }
        (end, next)
    }

    /// Finds the last indexed batch that begins at most `room` bytes after position `start`, and at or below offset
    /// `upto`. Returns its position relative to `start`, and its base offset.
    fn leap(&self, start: u64, room: usize, upto: Offset) -> Option<(usize, Offset)> {
        let content = self.content().read();
        let index = content.index()?;
        let by_position = index.floor_position(start.saturating_add(room as u64));
        let by_offset = index.floor_offset(self.relative(upto));
        let entry = if by_position.position <= by_offset.position { by_position } else { by_offset };
        let position = u64::from(entry.position).checked_sub(start)?;
        Some((usize::try_from(position).ok()?, self.base() + i64::from(entry.relative)))
    }

    /// A walk over all batches of the segment, up to the end of the file.
    ///
    /// # Errors
    /// The file cannot be opened or mapped. A missing file is not an error and yields no batches.
    pub(crate) fn walk(self: &Arc<Self>) -> Result<FileWalk, DiskError> {
        self.distrust_pages();
        match self.file() {
            Ok(file) => {
                let bytes = file.read(0, usize::try_from(self.used().min(file.len())).unwrap_or(usize::MAX))?;
                Ok(FileWalk::new(bytes, Some(ReadAhead::new(file))))
            }
            Err(error) if error.is_not_found() => Ok(FileWalk::new(Bytes::new(), None)),
            Err(error) => Err(error),
        }
    }

    /// As [`Segment::walk`], but skips as many of the batches below `offset` as the index allows.
    pub(crate) fn walk_from(self: &Arc<Self>, offset: Offset) -> Result<FileWalk, DiskError> {
        Ok(self.walk()?.at(self.position_of(offset)))
    }

    /// Returns a file position at or before the batch that holds `offset`, or 0 if the index is not in memory.
    pub(crate) fn position_of(&self, offset: Offset) -> u64 {
        let content = self.content().read();
        content.index().map_or(0, |index| u64::from(index.floor_offset(self.relative(offset)).position))
    }

    pub(super) fn relative(&self, offset: Offset) -> u32 {
        u32::try_from(offset.saturating_sub(self.base()).max(0)).unwrap_or(u32::MAX)
    }
}

/// Clamps the end of a read to the file length `len`, since the file may have shrunk.
fn within(start: u64, end: u64, len: u64) -> u64 {
    if start < len { end.min(len) } else { end }
}
