//! Finds an intact batch within a corrupt range for another replica, for which it may be the last good copy.

use bytes::Bytes;
use millrace_protocol::{BatchHeader, HEADER_LEN};
use millrace_types::Offset;

use super::check::verify;
use crate::corruption::possible_batches;
use crate::disk::read_around_errors;
use crate::view::LogView;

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
