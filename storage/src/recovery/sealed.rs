//! Loads a sealed segment from its index file, without scanning the segment.
//!
//! Only the two ends of the segment file are checked. This catches the typical ways in which disks and filesystems lose
//! whole pages: a shortened file, a zeroed first or last page, or data from another file. Flipped bits in between are
//! found later by the scrub, which reads whole segments in the background.

use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, HEADER_LEN};
use millrace_types::{Offset, Timestamp};

use super::files::Files;
use super::open::OpeningLog;
use crate::corruption::Corruption;
use crate::disk::DiskError;
use crate::index::{Entry, Summary, decode_index_file};
use crate::producer_state::read_snapshot;
use crate::segment::{Content, FileKind, Segment, SegmentDirectory, Walk, file_name, index_file_head, read_whole};

/// The batches at the end of a segment are copied for the check if they take at most this many bytes. Otherwise they
/// are read through a mapping.
const COPY_MAX: u64 = 4 << 20;

impl OpeningLog<'_> {
    /// Loads the next segment from its index file if the segment's own file is missing, and returns whether it did.
    /// `following` is the base offset of the next segment file that exists.
    pub(super) fn accept_missing(&mut self, following: Offset, files: &Files) -> bool {
        let base = if self.segments.is_empty() {
            // Find the index file of the segment that holds the log start offset, unless that segment is `following`.
            files.indexes.range(..=self.next).next_back().copied().filter(|base| *base < following)
        } else {
            files.indexes.get(&self.next).copied()
        };
        let Some(base) = base.filter(|base| *base < following && !files.logs.contains(base)) else { return false };
        let next = files.indexes.range(base + 1..following).next().copied().unwrap_or(following);
        next > self.next && next <= self.flushed() && self.accept_sealed(base, next)
    }

    /// Loads a sealed, fully flushed segment with the offsets `base..next` from its index file, and returns whether it
    /// succeeded.
    ///
    /// A corrupt segment is accepted too, and repaired later, if a producer snapshot exists at `next`. Recovery can
    /// then rebuild the producer state without reading the segment.
    pub(super) fn accept_sealed(&mut self, base: Offset, next: Offset) -> bool {
        let len = self.lens.get(&base).copied().unwrap_or(0);
        let Some(index_file) = index_file_head(&self.home.disk, &self.home.dir, base) else { return false };
        let summary = index_file.summary;
        let epoch_falls = summary.epochs.first().is_some_and(|first| first.0 < self.epoch);
        if summary.base != base || summary.next != next || epoch_falls {
            return false;
        }
        let ends = (summary.used <= len).then(|| both_ends(self.home, &summary, index_file.last)).flatten();
        if ends.is_none() {
            if !self.can_open_without_records_below(next) {
                return false;
            }
            self.corrupt_segments.push(Corruption {
                file: self.home.dir.join(file_name(base, FileKind::Log)),
                position: 0,
                offset: base,
                flushed: next,
                reason: format!("{len} bytes of {}, or other ones than were written", summary.used),
            });
        }
        self.epoch = summary.epochs.last().map_or(self.epoch, |last| last.0);
        self.next = next;
        let uncounted = ends.and_then(|ends| ends.uncounted);
        let content = Content::sealed(summary, self.config.index_interval_bytes, uncounted);
        let segment = Segment::new(self.home, content, self.config.segment_limit(), true, self.now.wall);
        segment.set_sealed(true);
        segment.map_aborted();
        self.segments.push(segment);
        true
    }

    /// Whether a valid producer snapshot exists at `next`, the end of a corrupt sealed segment. With it, recovery needs
    /// none of that segment's records and can continue past it.
    #[mutation(TruncateAtCorruptSegment => false)]
    fn can_open_without_records_below(&self, next: Offset) -> bool {
        read_snapshot(self.home, next).is_some()
    }
}

/// Result of a check of the two ends of a file.
#[derive(Debug, Clone, Copy, Default)]
struct Ends {
    /// The greatest timestamp in the checked batches. Set only if the index file's max timestamp may be too low.
    ///
    /// Earlier versions of Millrace computed the index file's max timestamp without the batches whose headers have no
    /// max timestamp.
    uncounted: Option<Timestamp>,
}

/// Checks both ends of a segment against its summary: the first batch header, and the batches from the last index entry
/// on. Returns `None` on a mismatch or a disk error.
fn both_ends(home: &SegmentDirectory, summary: &Summary, last: Option<Entry>) -> Option<Ends> {
    check(home, summary, last).unwrap_or(None).or_else(|| {
        // The last entry was read without its checksum, so the index file may be at fault instead of the segment.
        let index_file = read_whole(&home.disk, &home.dir.join(file_name(summary.base, FileKind::Index))).ok()?;
        decode_index_file(&index_file).err().and_then(|_| check(home, summary, None).unwrap_or(None))
    })
}

fn check(home: &SegmentDirectory, summary: &Summary, last: Option<Entry>) -> Result<Option<Ends>, DiskError> {
    if summary.used == 0 {
        return Ok(Some(Ends::default()));
    }
    let file = home.disk.open(&home.dir.join(file_name(summary.base, FileKind::Log)), 0)?;
    let front = file.copy(0..summary.used.min(HEADER_LEN as u64))?;
    let epoch = summary.epochs.first().map(|first| first.0);
    let is_first = |first: &BatchHeader| {
        first.base_offset == summary.base && Some(first.leader_epoch) == epoch && first.size() as u64 <= summary.used
    };
    let Some(first) = BatchHeader::parse(&front).ok().filter(is_first) else { return Ok(None) };
    let (mut has_max, mut newest) = (first.has_max_timestamp(), first.latest_timestamp());
    let (position, due) =
        last.map_or((0, summary.base), |last| (u64::from(last.position), summary.base + i64::from(last.relative)));
    let behind = summary.used.min(position)..summary.used;
    let len = behind.end - behind.start;
    let tail = if len <= COPY_MAX {
        file.copy(behind)?
    } else {
        file.warm(behind.clone())?;
        file.read(behind.start, usize::try_from(len).unwrap_or(usize::MAX))?
    };
    let (mut end, mut next) = (0, due);
    for walked in Walk::new(&tail) {
        let batch = tail.get(walked.position..walked.end()).unwrap_or_default();
        // Verify the checksums of these last few batches too. The file's last page may hold only record data, so the
        // headers alone would not show that it was lost.
        let follows = walked.header.base_offset == next && walked.header.last_offset_delta >= 0;
        if !follows || !walked.header.is_checksum_valid(batch) {
            return Ok(None);
        }
        (has_max, newest) =
            (has_max && walked.header.has_max_timestamp(), newest.max(walked.header.latest_timestamp()));
        (end, next) = (walked.end(), walked.header.last_offset() + 1);
    }
    let uncounted = (!has_max && !summary.estimated).then_some(newest);
    let is_whole = position <= summary.used && end == tail.len() && next == summary.next;
    Ok(is_whole.then_some(Ends { uncounted }))
}
