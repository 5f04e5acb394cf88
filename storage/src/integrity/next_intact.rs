//! Finds the next intact batches of a log, past corrupt ones, while an operator gives corrupt records up.

use bytes::Bytes;
use millrace_protocol::HEADER_LEN;
use millrace_types::Offset;

use super::check::verify;
use super::read_for_repair::{REPAIR_READ, read_intact};
use crate::disk::{DiskError, read_around_errors};
use crate::intact_runs::intact_runs;
use crate::segment::Walk;
use crate::view::LogView;

/// The result of [`next_intact`].
#[derive(Debug, Default)]
pub(super) struct NextIntact {
    /// About 1 MiB of consecutive intact batches; empty if there is none.
    pub(super) records: Bytes,
    /// The first bytes of the corrupt batch at the requested offset, if its place is known.
    pub(super) corrupt_header: Bytes,
}

/// Returns the batches from the first intact one that reaches `from`. The search ends with the segment of `upto - 1`.
///
/// # Errors
/// A file cannot be opened or mapped, so it may have intact batches.
pub(super) fn next_intact(view: &LogView, from: Offset, upto: Offset) -> Result<NextIntact, DiskError> {
    let mut found = NextIntact::default();
    let mut next = from;
    let epochs = view.epochs();
    while next < upto {
        let corrupt_end = view.published.readable(next, upto).err().map(|range| range.end);
        if corrupt_end.is_none() {
            found.records = read_intact(view, next, upto);
        }
        if !found.records.is_empty() {
            break;
        }
        let segment = view.segments().into_iter().rfind(|segment| segment.base() <= next && next < segment.next());
        let Some(segment) = segment else { break };
        let end = corrupt_end.unwrap_or(Offset::MAX).min(segment.next());
        let (bytes, first) = match segment.load_index().and_then(|()| segment.file()) {
            Err(error) if error.is_not_found() => (Bytes::new(), next),
            file => {
                let (start, first) = segment.floor_of(next);
                let (behind, _) = segment.resume_behind(segment.floor_of(end - 1).0, (segment.used(), segment.next()));
                (read_around_errors(&file?, start..behind)?, first)
            }
        };
        let runs = intact_runs(&bytes, first, end, |bytes, offset| verify(bytes, offset, segment.next(), &epochs).ok());
        if next == from {
            let before = runs.iter().find(|run| run.offsets.end == from).map(|run| run.positions.end);
            let at = before.or_else(|| (first == from).then_some(0)).unwrap_or(bytes.len());
            found.corrupt_header = bytes.slice(at..bytes.len().min(at + HEADER_LEN));
        }
        if let Some(run) = runs.into_iter().find(|run| run.offsets.end > next) {
            let run = bytes.slice(run.positions);
            let start = Walk::new(&run).find(|one| one.header.last_offset() >= next).map_or(0, |one| one.position);
            let fitting = Walk::new(&run).take_while(|one| one.position < start + REPAIR_READ);
            found.records = run.slice(start..fitting.last().map_or(start, |one| one.end()));
            break;
        }
        next = end;
    }
    Ok(found)
}
