//! Checks a part of a segment: reads its batches and compares them with the known offsets and epochs.

use std::sync::Arc;

use millrace_protocol::{BatchHeader, HEADER_LEN};
use millrace_types::Offset;

use crate::disk::{DiskError, ReadAhead};
use crate::epoch_cache::EpochCache;
use crate::segment::{Segment, verify_batch};

/// Number of bytes to check in one step. A step always finishes its last batch, so it may check more.
pub(crate) const STEP: u64 = 1 << 20;

/// Batches of a segment that do not read back as written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorruptRange {
    /// Base offset of the segment.
    pub segment: Offset,
    /// Base offset of the first corrupt batch.
    pub from: Offset,
    /// The offset after the last corrupt batch.
    pub to: Offset,
    /// Position of the first batch in the segment's file.
    pub position: u64,
    /// Total size of the corrupt batches, in bytes.
    pub len: u64,
    /// Why the first corrupt batch failed the check.
    pub reason: String,
}

/// The result of a check.
#[derive(Debug)]
pub(crate) struct CheckResult {
    /// Position at which the next check begins.
    pub(crate) next: u64,
    /// Base offset of the batch at `next`. It is at or above the requested end offset once everything has been checked.
    pub(crate) due: Offset,
    /// Bytes that were read.
    pub(crate) bytes: u64,
    /// The first corrupt range.
    pub(crate) corrupt: Option<CorruptRange>,
}

/// As [`verify_batch`], with the leader epoch that `epochs` has for `due`.
pub(crate) fn verify(bytes: &[u8], due: Offset, end: Offset, epochs: &EpochCache) -> Result<BatchHeader, String> {
    verify_batch(bytes, due, end, epochs.epoch_at(due))
}

/// Checks a segment's batches, starting with the batch at `position`, whose base offset must be `due`. Stops at offset
/// `upto`, after about `STEP` bytes, or at the first corruption.
///
/// # Errors
/// The file cannot be opened or mapped. A missing or short file, or an unreadable page, is reported as corruption
/// rather than as an error.
pub(crate) fn check(
    segment: &Arc<Segment>,
    at: (u64, Offset),
    upto: Offset,
    epochs: &EpochCache,
) -> Result<CheckResult, DiskError> {
    let (position, due) = at;
    let (used, next) = {
        let content = segment.content().read();
        (content.used(), content.next())
    };
    let file = match segment.file() {
        Ok(file) => Some(file),
        Err(error) if error.is_not_found() => None,
        Err(error) => return Err(error),
    };
    let len = file.as_ref().map_or(0, |file| file.len()).min(used);
    let bytes = match &file {
        Some(file) if position < len => file.read(position, usize::try_from(len - position).unwrap_or(usize::MAX))?,
        _ => bytes::Bytes::new(),
    };
    if file.as_ref().is_some_and(|file| !file.is_resident(position.min(len)..len.min(position + STEP))) {
        segment.distrust_pages();
    }
    let ahead = file.map(ReadAhead::new);
    let verify_at = |at: usize, due: Offset| {
        let rest = bytes.get(at..).unwrap_or_default();
        let start = position + at as u64;
        let delivers = |len: usize| {
            let range = start..start + len.min(rest.len()) as u64;
            ahead.as_ref().is_none_or(|ahead| ahead.delivers(range))
        };
        if !delivers(HEADER_LEN) || !delivers(BatchHeader::parse(rest).map_or(0, |header| header.size())) {
            return Err("the disk cannot read the batch".to_owned());
        }
        verify(rest, due, next, epochs)
    };
    let mut at = 0_usize;
    let mut offset = due;
    while offset < upto.min(next) && (at as u64) < STEP {
        match verify_at(at, offset) {
            Ok(header) => {
                at += header.size();
                offset = header.last_offset() + 1;
            }
            Err(reason) => {
                let from = position + at as u64;
                let is_good =
                    |at: u64, due: Offset| usize::try_from(at - position).is_ok_and(|at| verify_at(at, due).is_ok());
                let (end, to) = end_of_corruption(segment, from, (used, next), is_good);
                let corrupt =
                    CorruptRange { segment: segment.base(), from: offset, to, position: from, len: end - from, reason };
                return Ok(CheckResult { next: end, due: to, bytes: at as u64, corrupt: Some(corrupt) });
            }
        }
    }
    Ok(CheckResult { next: position + at as u64, due: offset, bytes: at as u64, corrupt: None })
}

/// Finds the end of the corruption that begins at position `from`. Returns the position and offset of the next good
/// batch that has an index entry, or `end` if there is none.
///
/// Everything up to that batch counts as one corrupt range, even if some batches in it are good. Every repair copies
/// the whole segment, so one large repair is cheaper than several small ones.
fn end_of_corruption(
    segment: &Segment,
    from: u64,
    end: (u64, Offset),
    is_good: impl Fn(u64, Offset) -> bool,
) -> (u64, Offset) {
    let mut at = segment.resume_behind(from, end);
    while at != end && !is_good(at.0, at.1) {
        at = segment.resume_behind(at.0, end);
    }
    at
}
