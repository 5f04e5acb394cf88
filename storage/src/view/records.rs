//! Reads for consumers, which skip the batches that compaction has left without records.

use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, RawRecord};
use millrace_types::Offset;

use super::{LogView, ReadError, Slice};
use crate::segment::Walk;

/// Maximum number of reads by which one call skips batches without records.
const MAX_SKIPS: usize = 256;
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
    #[mutation(ServeFillersAlone => self.read(from, upto, max_bytes, at_least_one))]
    pub fn read_records(
        &self,
        from: Offset,
        upto: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Slice, ReadError> {
        let mut slice = self.read(from, upto, max_bytes, at_least_one)?;
        for _ in 0..MAX_SKIPS {
            let Some((len, next)) = leading_empty(&slice.bytes, from) else { break };
            if len < slice.bytes.len() {
                (slice.bytes, slice.first) = (slice.bytes.slice(len..), next);
                break;
            }
            if slice.next >= upto.min(self.log_end()) {
                break;
            }
            slice = self.read(slice.next, upto, max_bytes, at_least_one)?;
        }
        Ok(slice)
    }
}

/// Returns the size and the end offset of the batches at the start of `batches` that have no records for a reader at
/// `from`. A batch with a wrong checksum does not count, because its record count may be the corrupt part.
fn leading_empty(batches: &[u8], from: Offset) -> Option<(usize, Offset)> {
    let empty = Walk::new(batches).take_while(|walked| {
        let (header, (batch, later)) = (&walked.header, batches[walked.position..].split_at(walked.header.size()));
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
