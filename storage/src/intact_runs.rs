//! Finds the intact batches behind corrupt bytes.
//!
//! A record can hold bytes that look like a batch, and only the header of its own batch tells them apart. So this search
//! serves only where no replica has the corrupt records any more.

use std::ops::Range;

use millrace_protocol::BatchHeader;
use millrace_types::Offset;

use crate::corruption::possible_batches;

/// Consecutive intact batches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) positions: Range<usize>,
    pub(crate) offsets: Range<Offset>,
}

/// Returns the runs of intact batches in `bytes`, which begin with the place of the batch at offset `next`. Bad bytes
/// from offset `end` on end the search.
///
/// `intact` returns the header at the start of some bytes, if they hold an intact batch that begins at an offset.
pub(crate) fn intact_runs(
    bytes: &[u8],
    mut next: Offset,
    end: Offset,
    intact: impl Fn(&[u8], Offset) -> Option<BatchHeader>,
) -> Vec<Run> {
    let batch_at = |at: usize, offset: Offset| intact(bytes.get(at..)?, offset);
    let mut runs = Vec::<Run>::new();
    let mut at = 0;
    loop {
        while let Some(header) = batch_at(at, next) {
            let end = at + header.size();
            let after = header.last_offset() + 1;
            match runs.last_mut().filter(|run| run.positions.end == at) {
                Some(run) => {
                    run.positions.end = end;
                    run.offsets.end = after;
                }
                None => runs.push(Run { positions: at..end, offsets: next..after }),
            }
            at = end;
            next = after;
        }
        let Some(place) = (next < end).then(|| resume(bytes, at, next..end, batch_at)).flatten() else { return runs };
        (at, next) = place;
    }
}

/// Returns the position and offset at which the search goes on behind the corrupt batch at `at`, the first of `rest`.
fn resume(
    bytes: &[u8],
    at: usize,
    rest: Range<Offset>,
    batch_at: impl Fn(usize, Offset) -> Option<BatchHeader>,
) -> Option<(usize, Offset)> {
    let next = rest.start;
    let header_at = |at: usize| BatchHeader::parse(bytes.get(at..)?).ok();
    let claimed = header_at(at).filter(|header| header.last_offset_delta >= 0);
    let claimed = claimed.map(|header| (at + header.size(), next + i64::from(header.last_offset_delta) + 1));
    let is_confirmed = |(end, after): &(usize, Offset)| match header_at(*end) {
        Some(following) => following.base_offset == *after,
        None => *after == rest.end,
    };
    claimed.filter(is_confirmed).or_else(|| {
        let possible = possible_batches(bytes.get(at + 1..)?).map(|skipped| at + 1 + skipped);
        let mut later = possible.filter_map(|at| Some((at, header_at(at)?.base_offset)));
        let last = next.saturating_add(i32::MAX.into());
        later.find(|(at, offset)| (next + 1..=last).contains(offset) && batch_at(*at, *offset).is_some())
    })
}

/// Whether the corrupt `bytes` begin with a header that claims exactly `offsets`, and cannot be that of a marker.
pub(crate) fn is_one_data_batch(bytes: &[u8], offsets: &Range<Offset>) -> bool {
    /// The sizes of a marker without and with its header `decided.at`.
    const MARKER_LENS: [usize; 2] = [78, 98];
    BatchHeader::parse(bytes).is_ok_and(|header| {
        let is_exact = header.base_offset == offsets.start && header.last_offset() + 1 == offsets.end;
        is_exact && !header.is_control() && !MARKER_LENS.contains(&header.size())
    })
}
