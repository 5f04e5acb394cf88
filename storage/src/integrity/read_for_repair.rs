//! Reads intact batches for a repair. Even one within a corrupt range may be the last good copy for another replica.

use bytes::Bytes;
use millrace_protocol::{BatchHeader, HEADER_LEN};
use millrace_types::Offset;

use super::check::verify;
use crate::corruption::possible_batches;
use crate::disk::read_around_errors;
use crate::view::{LogView, Slice};

/// Maximum bytes to read at once for another replica that is repairing its copy. A single larger batch is still
/// returned whole.
pub(crate) const REPAIR_READ: usize = 1 << 20;
/// Maximum attempts to load a range into memory. Its pages may be evicted again before they are read.
const MAX_WARM_ROUNDS: usize = 2;

/// Reads about 1 MiB of intact batches.
pub(super) fn read_intact(view: &LogView, from: Offset, upto: Offset) -> Bytes {
    for _ in 0..=MAX_WARM_ROUNDS {
        match view.read_kept(from, upto, REPAIR_READ, true) {
            Ok(Slice { cold: Some(job), .. }) => job.run(),
            // The first batch may begin below `from`, if the requesting replica's log start offset lies inside that
            // batch. Below this log's own start offset, a batch without records is not sent. It may be a placeholder
            // that an earlier repair wrote in place of deleted records.
            Ok(slice)
                if slice.first <= from
                    && BatchHeader::parse(&slice.bytes)
                        .is_ok_and(|first| first.records > 0 || from >= view.local_start()) =>
            {
                return slice.bytes;
            }
            Ok(_) => return Bytes::new(),
            Err(error) => {
                tracing::warn!(from, %error, "cannot read records for the repair of another replica");
                return Bytes::new();
            }
        }
    }
    Bytes::new()
}

/// Returns the batch that begins at offset `from` and ends below `upto`.
///
/// The headers before it may be corrupt, so the bytes between two index entries are searched. No checksum covers a base
/// offset. So the batch must be the only one that claims `from`, and the next header must not contradict it.
pub(super) fn find_intact(view: &LogView, from: Offset, upto: Offset) -> Option<Bytes> {
    let segment = view.segments().into_iter().rfind(|segment| segment.base() <= from)?;
    segment.load_index().ok()?;
    let (start, _) = segment.floor_of(from);
    let (end, _) = segment.resume_behind(start, (segment.used(), segment.next()));
    let bytes = read_around_errors(&segment.file().ok()?, start..end + HEADER_LEN as u64).ok()?;
    let epochs = view.epochs();
    let intact = |at: usize| {
        BatchHeader::parse(&bytes[at..]).ok().filter(|header| header.base_offset == from && header.records > 0)?;
        let header = verify(&bytes[at..], from, upto, &epochs).ok()?;
        let following = BatchHeader::parse(&bytes[at + header.size()..]);
        let is_contradicted = following.is_ok_and(|next| next.base_offset != header.last_offset() + 1);
        (!is_contradicted).then(|| bytes.slice(at..at + header.size()))
    };
    let mut found = possible_batches(&bytes).filter_map(intact);
    let first = found.next()?;
    found.next().is_none().then_some(first)
}

/// Whether `offset` is in a corrupt range that is repaired batch by batch. Compacted records are rebuilt instead.
pub(super) fn is_quarantined(view: &LogView, offset: Offset) -> bool {
    offset >= view.published.compared() && view.quarantined().iter().any(|range| range.contains(&offset))
}
