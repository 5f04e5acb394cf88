//! Reads ahead in a mapped file, so that an unreadable page causes an error instead of a fatal SIGBUS.

use std::cell::Cell;
use std::ops::Range;

use bytes::Bytes;

use super::{DiskError, FileRef};

/// Size of one read-ahead, in bytes.
const STEP: u64 = 128 << 10;
/// Page size in bytes. A read error affects a whole page.
const PAGE: u64 = 4096;

/// Reads a file into memory ahead of a scan.
#[derive(Debug)]
pub(crate) struct ReadAhead {
    file: FileRef,
    /// The range that is in memory.
    ready: Cell<(u64, u64)>,
    /// Whether a read-ahead has failed. From then on only the requested pages are read, since each attempt on a bad
    /// page may take seconds.
    careful: Cell<bool>,
}

impl ReadAhead {
    pub(crate) fn new(file: FileRef) -> Self {
        Self { file, ready: Cell::new((0, 0)), careful: Cell::new(false) }
    }

    /// Reads `range` into memory and returns whether that succeeded.
    pub(crate) fn delivers(&self, range: Range<u64>) -> bool {
        self.read_in(range).is_ok()
    }

    /// Reads `range` into memory.
    ///
    /// # Errors
    /// The device cannot read the range.
    pub(crate) fn read_in(&self, range: Range<u64>) -> Result<(), DiskError> {
        let (from, to) = self.ready.get();
        if range.is_empty() || (from <= range.start && range.end <= to) {
            return Ok(());
        }
        loop {
            let careful = self.careful.get();
            let wanted = if careful { range.end.next_multiple_of(PAGE) } else { range.end.max(range.start + STEP) };
            let end = wanted.min(self.file.len()).max(range.end);
            match self.file.warm(range.start..end) {
                Ok(()) => {
                    self.ready.set((range.start, end));
                    return Ok(());
                }
                Err(_) if !careful => self.careful.set(true),
                Err(error) => {
                    tracing::warn!(%error, from = range.start, to = end, "the disk cannot read a part of a file");
                    return Err(error);
                }
            }
        }
    }
}

/// Loads and returns the end of `file` from `position` on, if it is as short as that of an idle log. It is copied, since
/// a fault on a mapped page would make the kernel read up to megabytes before `position` too. The scan that follows
/// reports errors.
pub(crate) fn load_short_end(file: &FileRef, position: u64) -> Option<Bytes> {
    const SHORT: u64 = 2 << 20;
    (file.len().saturating_sub(position) <= SHORT).then(|| file.copy(position..file.len()).ok())?
}

/// Returns the bytes of `range`, as far as `file` has them. Pages that the device cannot read are zeros.
///
/// # Errors
/// The file cannot be mapped.
pub(crate) fn read_around_errors(file: &FileRef, range: Range<u64>) -> Result<Bytes, DiskError> {
    let range = range.start.min(file.len())..range.end.min(file.len());
    let len = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
    let mapped = file.read(range.start, len)?;
    let unreadable = unreadable_pages(file, range.clone());
    if unreadable.is_empty() {
        return Ok(mapped);
    }
    let mut bytes = Vec::with_capacity(len);
    let within = |at: u64| (at.clamp(range.start, range.end) - range.start) as usize;
    for page in unreadable {
        bytes.extend_from_slice(&mapped[bytes.len()..within(page.start)]);
        bytes.resize(within(page.end), 0);
    }
    bytes.extend_from_slice(&mapped[bytes.len()..]);
    Ok(bytes.into())
}

/// Reads `range` into memory, and returns the whole pages of it for which that has failed.
pub(crate) fn unreadable_pages(file: &FileRef, range: Range<u64>) -> Vec<Range<u64>> {
    if range.is_empty() || file.warm(range.clone()).is_ok() {
        return Vec::new();
    }
    let first = range.start / PAGE;
    let last = (range.end - 1) / PAGE;
    if first == last {
        return std::iter::once(first * PAGE..file.len().min((first + 1) * PAGE)).collect();
    }
    let middle = (first + last).div_ceil(2) * PAGE;
    [unreadable_pages(file, range.start..middle), unreadable_pages(file, middle..range.end)].concat()
}
