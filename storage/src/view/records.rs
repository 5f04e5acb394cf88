//! Reads for consumers. They get no corrupt batch, and skip those that compaction has left without records.
//!
//! The client kafka-go panics at two batches without records in a row, so a fetch leaves them out. A single empty batch
//! between batches with records stays in the response.
//!
//! - If the read finds empty batches at its start, the response has the batches from the next one with records on.
//! - If the read finds two empty batches in a row, the response has a copy of the batches with records, up to 1 MiB or
//!   two batches.
//! - If the read finds only empty batches, and the log is compacted beyond them, the response has nothing, since
//!   kafka-go would go back to offset 1 after a response without a record.
//! - If the read finds only empty batches otherwise, the response has the last one, so that the consumer moves on. This
//!   case arises only after a forced recovery, or after more than 256 segments or 270,000 batches without a record.

use bytes::BytesMut;
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, RawRecord};
use millrace_types::Offset;

use super::verified::Trust;
use super::{LogView, ReadError, Slice, WarmJob};
use crate::aborted::AbortedTransaction;
use crate::segment::{ReadRange, Walk, WalkedBatch};

/// Maximum number of reads by which one call skips batches without records.
const MAX_SKIPS: usize = 256;
/// Each of these reads may return at least this many bytes, whatever the consumer's limit is.
const MIN_SKIP_BYTES: usize = 64 << 10;
/// A read copies this many bytes to leave out batches without records, or two batches if these are larger.
const MAX_COPIED: usize = 1 << 20;
/// Maximum number of bytes that a read decompresses to find a batch's last record. Other requests wait meanwhile.
const MAX_DECOMPRESSED: usize = 8 << 20;

impl LogView {
    /// As [`LogView::read`], but begins with the first batch that has records. Several clients repeat a fetch for ever
    /// if its response holds no record at or after `from` (compaction K5).
    ///
    /// If there is no such batch below `upto`, or none nearby, returns the last batches without records that it has
    /// seen. A client that understands them then moves past them.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_records(
        &self,
        from: Offset,
        upto: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Slice, ReadError> {
        self.read_past_empty(ReadRange { from, upto, max_bytes, at_least_one }, Trust::Nothing)
    }

    /// The read of a Fetch request: as [`LogView::read_committed`] if `committed_only`, and else as
    /// [`LogView::read_records`]. Batches that have stayed in memory since their append are not verified again.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_for_consumer(
        &self,
        from: Offset,
        upto: Offset,
        max_bytes: usize,
        at_least_one: bool,
        committed_only: bool,
    ) -> Result<(Slice, Vec<AbortedTransaction>), ReadError> {
        let range = ReadRange { from, upto, max_bytes, at_least_one };
        if committed_only {
            return self.read_with_aborted(range, Trust::CachedPages);
        }
        Ok((self.read_past_empty(range, Trust::CachedPages)?, Vec::new()))
    }

    #[mutation(ServeFillersAlone => self.read_range(range, trust))]
    pub(super) fn read_past_empty(&self, range: ReadRange, trust: Trust) -> Result<Slice, ReadError> {
        let ReadRange { from, upto, max_bytes, .. } = range;
        let read = |from, max_bytes| self.read_range(ReadRange { from, max_bytes, ..range }, trust);
        let mut slice = read(from, max_bytes)?;
        for _ in 0..MAX_SKIPS {
            let Some((len, next)) = leading_empty(&slice.bytes, from) else { break };
            if len < slice.bytes.len() {
                slice.bytes = slice.bytes.slice(len..);
                slice.first = next;
                break;
            }
            if slice.next >= upto.min(self.log_end()) {
                break;
            }
            let rest = ReadRange { from: slice.next, max_bytes: max_bytes.max(MIN_SKIP_BYTES), ..range };
            slice = self.read_range(rest, trust)?;
            slice.cold = slice.cold.map(|_| WarmJob::past_empty(self.clone(), rest));
        }
        if slice.first > from && slice.bytes.len() > max_bytes {
            return read(slice.first, max_bytes);
        }
        Ok(slice)
    }

    /// Loads a whole run of batches without records, and the batches behind it. A reader passes the run only while all
    /// of its segments are in memory. With a job for each, the first could be dropped as idle before the last is loaded.
    pub(super) fn warm_past_empty(&self, ReadRange { mut from, upto, max_bytes, .. }: ReadRange) {
        for _ in 0..MAX_SKIPS {
            let Ok(Slice { bytes, .. }) = self.read_blocking(from, upto, max_bytes) else { return };
            match leading_empty(&bytes, from) {
                Some((len, next)) if len == bytes.len() => from = next,
                _ => return,
            }
        }
    }

    /// Turns the result of [`LogView::read_records`] up to `upto` into batches that every client can read. kafka-go
    /// panics at two batches without records in a row (compaction K5).
    ///
    /// If there is such a run, the result has only batches with records, and may end earlier. Batches above the
    /// compacted or copied part of the log are not even looked at.
    #[must_use]
    #[mutation(ServeEmptyRuns => slice)]
    pub fn without_empty_runs(&self, slice: Slice, upto: Offset) -> Slice {
        let compared = self.published.compared();
        // A replica that began at the tail may not know how far the remote records are compacted.
        if slice.first >= compared.max(self.local_start()).max(self.published.copied_end()) {
            return slice;
        }
        let bytes = &slice.bytes;
        let is_empty = |one: &WalkedBatch| {
            one.header.records == 0 && one.header.is_checksum_valid(&bytes[one.position..one.end()])
        };
        // An empty first batch counts as a run, since it may be the only one.
        let mut follows_empty = true;
        let run = Walk::new(bytes).find(|one| std::mem::replace(&mut follows_empty, is_empty(one)) && follows_empty);
        let Some(run) = run else { return slice };
        let full = || Walk::new(bytes).filter(|one| !is_empty(one));
        let mut size = 0;
        let mut end = 0;
        let mut next = slice.next;
        for (count, one) in full().enumerate() {
            // The first batch may have no record at or above the fetch offset, so the second one always stays.
            if count >= 2 && one.position > run.position && size + one.header.size() > MAX_COPIED {
                next = one.header.base_offset;
                break;
            }
            size += one.header.size();
            end = one.end();
        }
        if size == 0 {
            // kafka-go goes back to offset 1 after a response without any record. So the consumer waits if records are
            // known to follow. Otherwise it needs one empty batch in order to move on.
            let is_early = slice.next >= upto && upto < compared;
            let last = if is_early { None } else { Walk::new(bytes).last() };
            let (from, first) = last.map_or((bytes.len(), next), |last| (last.position, last.header.base_offset));
            return Slice { bytes: bytes.slice(from..), first, is_older: slice.is_older && !is_early, ..slice };
        }
        if size == end {
            return Slice { bytes: bytes.slice(..end), next, ..slice };
        }
        let mut copy = BytesMut::with_capacity(size);
        for one in full().take_while(|one| one.end() <= end) {
            copy.extend_from_slice(&bytes[one.position..one.end()]);
        }
        Slice { bytes: copy.freeze(), next, ..slice }
    }
}

/// Returns the size and the end offset of the batches at the start of `batches` that have no records for a reader at
/// `from`. A batch with a wrong checksum does not count, because its record count may be the corrupt part.
#[must_use]
pub fn leading_empty(batches: &[u8], from: Offset) -> Option<(usize, Offset)> {
    let empty = Walk::new(batches).take_while(|walked| {
        let header = &walked.header;
        let (batch, later) = batches[walked.position..].split_at(walked.header.size());
        (header.records == 0 || stalls_reader(header, batch, later, from)) && header.is_checksum_valid(batch)
    });
    empty.last().map(|last| (last.end(), last.header.last_offset() + 1))
}

/// Whether compaction has removed all records of `batch` from offset `from` on, and no batch in `later` has a record
/// either. A batch that has lost no record is never decompressed.
fn stalls_reader(header: &BatchHeader, batch: &[u8], later: &[u8], from: Offset) -> bool {
    let may_stall = header.base_offset < from && header.records <= header.last_offset_delta;
    may_stall
        && Walk::new(later).all(|walked| walked.header.records == 0)
        && header.plain_records(batch, MAX_DECOMPRESSED).is_ok_and(|plain| {
            let mut rest = &*plain;
            (0..header.records).all(|_| RawRecord::take(&mut rest).is_ok_and(|record| header.offset_of(&record) < from))
        })
}
