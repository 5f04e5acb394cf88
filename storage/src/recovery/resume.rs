//! Scans a segment from its recovery point on, instead of from its start (rule W13).
//!
//! `log/recovery_point.rs` writes the point. It is a hint: if any check fails here, the caller scans the whole segment.

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_protocol::HEADER_LEN;
use millrace_types::Offset;

use super::ends::{Ends, both_ends};
use super::epochs::Epochs;
use super::open::{Checksums, OpeningLog};
use super::scan::{Scan, ScanParameters, is_zero, scan_from};
use crate::disk::{DiskError, FileRef, load_short_end};
use crate::index::{Index, Summary, decode_index_file};
use crate::producer_state::read_snapshot;
use crate::segment::{Content, FileKind, Segment, file_name, read_whole};

impl OpeningLog<'_> {
    /// Fills the empty `segment` from its recovery point and the batches behind that. `whole` has the parameters for a
    /// scan of all of its file. Returns `None`, and leaves the segment empty, if that scan is needed.
    pub(super) fn resume(
        &mut self,
        segment: &Arc<Segment>,
        whole: ScanParameters<'_>,
        following: Option<Offset>,
    ) -> Result<Option<Scan>, DiskError> {
        let file = segment.file()?;
        let Some(content) = self.read_point(segment.base(), &file, whole.upto.min(following.unwrap_or(Offset::MAX)))
        else {
            return Ok(None);
        };
        let point = content.next();
        let empty = std::mem::replace(&mut *segment.content().write(), content);
        segment.count_index();
        let scan = self.scan_rest(segment, &file, whole)?;
        let has_passed = scan.next >= point && scan.position as u64 == segment.used();
        // The repair of a corrupt range begins at the first bad batch, which may lie below the point.
        if has_passed && (following == Some(scan.next) || !self.lacks_flushed(scan.next)) {
            self.point = Some((segment.base(), point));
            return Ok(Some(scan));
        }
        *segment.content().write() = empty;
        segment.count_index();
        Ok(None)
    }

    /// Returns the content of the segment `base` up to its recovery point, if that is valid and at most at `upto`.
    #[mutation(IgnoreRecoveryPoint => None)]
    fn read_point(&self, base: Offset, file: &FileRef, upto: Offset) -> Option<Content> {
        if self.checksums == Checksums::All || !self.indexes.contains(&base) {
            return None;
        }
        let bytes = read_whole(&self.home.disk, &self.home.dir.join(file_name(base, FileKind::Index))).ok()?;
        let (summary, index) = decode_index_file(&bytes).ok()?;
        if summary.base != base || summary.next > upto || summary.used > file.len() {
            return None;
        }
        let ends = self.matching_ends(file, &summary, &index)?;
        self.has_producers(summary.next)
            .then(|| Content::resumed(summary, index, self.config.index_interval_bytes, &ends.first))
    }

    /// Returns the ends of the batches that `summary` describes, if the file still has those batches. Two logs that
    /// have a batch with the same offset and leader epoch also have the same batches before it.
    #[mutation(TrustRecoveryPoint => both_ends(file, summary, index.entries().last().copied()).ok()?)]
    fn matching_ends(&self, file: &FileRef, summary: &Summary, index: &Index) -> Option<Ends> {
        let ends = both_ends(file, summary, index.entries().last().copied()).ok()??;
        let known = Epochs::new(self.known);
        let has_known_epochs = summary.epochs.iter().all(|&(epoch, start)| known.allow(start, epoch))
            && known.allow(ends.last.base_offset, ends.last.leader_epoch);
        let has_last_epoch = summary.epochs.last()?.0 == ends.last.leader_epoch;
        let follows = ends.first.leader_epoch >= self.epoch;
        (has_known_epochs && has_last_epoch && follows && ends.uncounted.is_none()).then_some(ends)
    }

    /// Whether the producer state at `point` is saved. A replay would rely on headers that no scan has checked.
    #[mutation(PointWithoutProducers => true)]
    fn has_producers(&self, point: Offset) -> bool {
        let markers_from = self.known.compacted.markers_from(self.known.log_start.unwrap_or(0));
        point >= markers_from && read_snapshot(self.home, point).is_some()
    }

    /// Prefers the batches that were just scanned in `segment` to the producer snapshots among them. A snapshot names no
    /// leader epoch, so without an index file nothing shows that it is of these batches, and not of truncated ones.
    #[mutation(TrustLoneSnapshot)]
    pub(super) fn doubt_snapshots(&mut self, segment: &Segment) {
        let from = segment.content().read().added_from();
        let can_replay = || from == 0 || self.point == Some((segment.base(), from)) || self.has_producers(from);
        if segment.next() > from && segment.used() >= self.config.least_point_bytes() && can_replay() {
            self.replayed.push(from + 1..=segment.next());
        }
    }

    /// Scans the batches behind those that `segment` has. The flushed offset in the write-ahead log lags, so this
    /// begins earlier if that offset is lower.
    fn scan_rest(&self, segment: &Arc<Segment>, file: &FileRef, whole: ScanParameters<'_>) -> Result<Scan, DiskError> {
        let point = segment.next();
        let is_flushed = point <= self.flushed();
        let (position, offset) = if is_flushed { (segment.used(), point) } else { segment.floor_of(self.flushed()) };
        let position = usize::try_from(position).unwrap_or(usize::MAX);
        let epoch = segment.content().read().epoch_at(offset);
        let may_end = is_flushed && point < whole.upto;
        let ends_here = Scan { position, next: point, epoch, scanned: 0, bad: None };
        if may_end && !whole.whole_tail && has_no_header(file, segment.used()) {
            return Ok(ends_here);
        }
        if load_short_end(file, position as u64).is_some_and(|rest| may_end && is_zero(&rest)) {
            return Ok(ends_here);
        }
        let bytes = file.read(0, usize::try_from(file.len()).unwrap_or(usize::MAX))?;
        Ok(scan_from(&bytes, position, ScanParameters { offset, epoch, ..whole }, |header| {
            if header.base_offset >= point {
                segment.add_batch(header);
            }
        }))
    }
}

/// Whether the file has zeros in place of a batch's header at `position`.
fn has_no_header(file: &FileRef, position: u64) -> bool {
    file.copy(position..file.len().min(position + HEADER_LEN as u64)).is_ok_and(|bytes| is_zero(&bytes))
}
