//! Reads for consumers, which skip the batches that compaction has left without records.

use millrace_mutation::mutation;
use millrace_types::Offset;

use super::{LogView, ReadError, Slice};
use crate::segment::Walk;

/// Maximum number of reads by which one call skips batches without records.
const MAX_SKIPS: usize = 256;

impl LogView {
    /// As [`LogView::read`], but begins with the first batch at or after `from` that has records. Several clients
    /// repeat a fetch for ever if its response holds no record (compaction K5).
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
            let Some((len, next)) = leading_empty(&slice.bytes) else { break };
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

/// Returns the size and the end offset of the batches without records at the start of `batches`, if there are any. A
/// batch with a wrong checksum does not count, because its record count may be the corrupt part.
fn leading_empty(batches: &[u8]) -> Option<(usize, Offset)> {
    let empty = Walk::new(batches).take_while(|walked| {
        walked.header.records == 0 && walked.header.is_checksum_valid(&batches[walked.position..walked.end()])
    });
    empty.last().map(|last| (last.end(), last.header.last_offset() + 1))
}
