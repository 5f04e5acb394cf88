//! Reads a whole segment and compares it with its index file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_protocol::HEADER_LEN;
use millrace_types::Offset;

use super::aborted::AbortMarkers;
use crate::disk::{Disk, DiskError, ReadAhead};
use crate::index::{Index, Summary, decode_index_file};
use crate::recovery::{Epochs, InvalidBytes, ScanParameters, scan};
use crate::segment::{Content, FileKind, file_name, read_whole};

/// The result of reading a segment.
#[derive(Debug)]
pub(super) struct SegmentScan {
    /// The file.
    pub(super) file: PathBuf,
    pub(super) base: Offset,
    /// The base offset of the next segment.
    pub(super) following: Option<Offset>,
    /// Position after the last good batch.
    pub(super) position: u64,
    /// The offset after the last good batch.
    pub(super) next: Offset,
    /// The invalid bytes after the last good batch, if any.
    pub(super) bad: Option<InvalidBytes>,
    pub(super) index_file: IndexFileState,
}

/// The state of the index file of a segment.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum IndexFileState {
    /// The index file matches the segment.
    Good,
    /// The segment has no index file.
    Missing,
    /// The index file ends at another offset than its complete segment.
    Outdated,
    /// The index file cannot be read.
    Unreadable(String),
    /// The index file is readable but contradicts the segment.
    Wrong(String),
}

/// Compares a segment's index file with the segment's batches, one batch at a time.
struct Comparison {
    summary: Summary,
    index: Index,
    /// Number of the index file's index entries that have matched a batch so far.
    matched: usize,
    content: Content,
}

impl Comparison {
    /// Compares the segment's next batch, which starts at `base_offset`, with the next index entry of the index file.
    fn compare(&mut self, base_offset: Offset) {
        let Some(entry) = self.index.entries().get(self.matched) else { return };
        let here = u64::from(entry.position) == self.content.used()
            && i64::from(entry.relative) == base_offset - self.content.base()
            && (entry.max_before == self.content.max_timestamp() || self.leaves_out_times());
        self.matched += usize::from(here);
    }

    /// Whether the segment has batches without a max timestamp in their header, but its index file does not record
    /// that. Earlier versions of Millrace wrote such index files.
    fn leaves_out_times(&self) -> bool {
        self.content.is_estimated() && !self.summary.estimated
    }

    fn verdict(mut self, markers: AbortMarkers) -> IndexFileState {
        let aborted = std::mem::take(&mut self.summary.aborted);
        let found = self.content.summary();
        if self.leaves_out_times() {
            self.summary.max_timestamp = found.max_timestamp;
            self.summary.estimated = found.estimated;
        }
        if self.summary != found {
            let of = |summary: &Summary| {
                let Summary { base, next, used, max_timestamp, epochs, .. } = summary;
                format!("offsets {base} to {next}, {used} bytes, max timestamp {max_timestamp}, epochs {epochs:?}")
            };
            return IndexFileState::Wrong(format!(
                "the index has {}; the segment has {}",
                of(&self.summary),
                of(&found)
            ));
        }
        match self.index.entries().get(self.matched) {
            Some(entry) => IndexFileState::Wrong(format!("no such batch begins at position {}", entry.position)),
            None => markers.contradiction(&aborted).map_or(IndexFileState::Good, IndexFileState::Wrong),
        }
    }
}

/// Scans the segment with base offset `base` and compares it with its index file. `following` is the base offset of the
/// next segment, or `None` for the last segment.
pub(super) fn scan_segment(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    base: Offset,
    following: Option<Offset>,
    has_index_file: bool,
) -> Result<SegmentScan, DiskError> {
    let path = dir.join(file_name(base, FileKind::Log));
    // A copy would take as much memory as the segment has, with the space that is allocated ahead.
    let file = disk.open(&path, 0)?;
    let bytes = file.read(0, usize::try_from(file.len()).unwrap_or(usize::MAX))?;
    let ahead = ReadAhead::new(file);
    let mut content = Content::new(base, u32::MAX);
    let mut comparison = None;
    let mut index_file = IndexFileState::Missing;
    if has_index_file {
        match decode_index_file(&read_whole(disk, &dir.join(file_name(base, FileKind::Index)))?) {
            Ok((summary, index)) => {
                comparison = Some(Comparison { summary, index, matched: 0, content: Content::new(base, u32::MAX) });
            }
            Err(error) => index_file = IndexFileState::Unreadable(error.to_string()),
        }
    }
    let epochs = Epochs::default();
    let expected = ScanParameters {
        offset: base,
        epoch: 0,
        epochs,
        trusted_below: base,
        whole_tail: false,
        upto: Offset::MAX,
        why: "",
        file: Some(&ahead),
    };
    let mut markers = AbortMarkers::default();
    let found = scan(&bytes, expected, |header| {
        let position = usize::try_from(content.used()).unwrap_or(0);
        markers.add(header, bytes.get(position + HEADER_LEN..position + header.size()).unwrap_or_default());
        content.add(header);
        if let Some(comparison) = &mut comparison {
            comparison.compare(header.base_offset);
            comparison.content.add(header);
        }
    });
    // A corrupt segment cannot show whether its index file is right, so the file then counts as good.
    if let Some(comparison) = comparison {
        // A repair appends to a sealed segment if the active one was lost. A start uses no index that ends elsewhere.
        let is_outdated = following == Some(content.next()) && comparison.summary.next != content.next();
        index_file = if found.bad.is_some() {
            IndexFileState::Good
        } else if is_outdated {
            IndexFileState::Outdated
        } else {
            comparison.verdict(markers)
        };
    }
    let position = content.used();
    let next = content.next();
    Ok(SegmentScan { file: path, base, following, position, next, bad: found.bad, index_file })
}
