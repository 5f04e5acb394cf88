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
            if let Some(first) = Walk::new(&slice.bytes).find(|walked| walked.header.records > 0) {
                if first.position > 0 {
                    (slice.bytes, slice.first) = (slice.bytes.slice(first.position..), first.header.base_offset);
                }
                break;
            }
            if slice.bytes.is_empty() || slice.next >= upto.min(self.log_end()) {
                break;
            }
            slice = self.read(slice.next, upto, max_bytes, at_least_one)?;
        }
        Ok(slice)
    }
}
