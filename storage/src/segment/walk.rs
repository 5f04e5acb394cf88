//! Walking over the headers of batches that are known to be complete.

use bytes::Bytes;
use millrace_protocol::{BatchHeader, HEADER_LEN};
use millrace_types::Offset;

use crate::disk::{DiskError, ReadAhead};

/// A batch found while iterating over batch headers.
#[derive(Debug, Clone, Copy)]
pub struct WalkedBatch {
    /// The batch's position in the scanned bytes.
    pub position: usize,
    /// The batch's header.
    pub header: BatchHeader,
}

impl WalkedBatch {
    /// Position after the batch.
    #[must_use]
    pub fn end(&self) -> usize {
        self.position + self.header.size()
    }
}

/// Yields one batch after the other, up to the first incomplete one.
#[derive(Debug)]
pub struct Walk<'a> {
    bytes: &'a [u8],
    position: usize,
}

impl<'a> Walk<'a> {
    /// Walks from the start of `bytes`.
    #[must_use]
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, position: 0 }
    }

    /// Walks from `position`, where a batch begins.
    pub(crate) const fn from(bytes: &'a [u8], position: usize) -> Self {
        Self { bytes, position }
    }
}

impl Iterator for Walk<'_> {
    type Item = WalkedBatch;

    fn next(&mut self) -> Option<WalkedBatch> {
        let header = BatchHeader::parse(self.bytes.get(self.position..)?).ok()?;
        let walked = WalkedBatch { position: self.position, header };
        self.position = walked.end();
        (self.position <= self.bytes.len()).then_some(walked)
    }
}

/// Iterates over the batch headers of a mapped file that may not be in memory. An unreadable page causes an error
/// instead of a fatal SIGBUS.
#[derive(Debug)]
pub(crate) struct FileWalk {
    bytes: Bytes,
    ahead: Option<ReadAhead>,
    position: usize,
}

impl FileWalk {
    /// Iterates over `bytes`, which map the beginning of the file that `ahead` reads.
    pub(crate) const fn new(bytes: Bytes, ahead: Option<ReadAhead>) -> Self {
        Self { bytes, ahead, position: 0 }
    }

    /// Continues at `position`, where a batch begins.
    pub(crate) fn at(self, position: u64) -> Self {
        Self { position: usize::try_from(position).unwrap_or(usize::MAX), ..self }
    }

    fn read_in(&self, from: usize, len: usize) -> Result<(), DiskError> {
        let to = from.saturating_add(len).min(self.bytes.len());
        self.ahead.as_ref().map_or(Ok(()), |ahead| ahead.read_in(from as u64..to as u64))
    }

    /// The bytes after the header of a batch.
    ///
    /// # Errors
    /// The device cannot read the payload.
    pub(crate) fn payload(&self, walked: &WalkedBatch) -> Result<&[u8], DiskError> {
        self.read_in(walked.position, walked.header.size())?;
        Ok(self.bytes.get(walked.position + HEADER_LEN..walked.end()).unwrap_or_default())
    }

    /// Whether a batch matches its checksum.
    ///
    /// # Errors
    /// The device cannot read the batch.
    pub(crate) fn is_intact(&self, walked: &WalkedBatch) -> Result<bool, DiskError> {
        self.read_in(walked.position, walked.header.size())?;
        Ok(self.bytes.get(walked.position..walked.end()).is_some_and(|batch| walked.header.is_checksum_valid(batch)))
    }

    /// The next batch.
    ///
    /// # Errors
    /// The device cannot read its header.
    pub(crate) fn next(&mut self) -> Result<Option<WalkedBatch>, DiskError> {
        self.read_in(self.position, HEADER_LEN)?;
        let walked = Walk::from(&self.bytes, self.position).next();
        self.position = walked.map_or(self.position, |walked| walked.end());
        Ok(walked)
    }
}

/// Returns the length in bytes of the valid prefix of `records`, and the offset after that prefix.
///
/// The prefix ends at the first batch that is incomplete, out of sequence, or fails its checksum. If the prefix is
/// empty, the returned offset is `from`.
#[must_use]
pub fn intact_prefix(records: &[u8], from: Offset) -> (usize, Offset) {
    let mut end = 0;
    let mut next = from;
    for walked in Walk::new(records) {
        let batch = records.get(walked.position..walked.end()).unwrap_or_default();
        let follows = end == 0 || walked.header.base_offset == next;
        if !follows || walked.header.last_offset_delta < 0 || !walked.header.is_checksum_valid(batch) {
            break;
        }
        end = walked.end();
        next = walked.header.last_offset() + 1;
    }
    (end, next)
}
