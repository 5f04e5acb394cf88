//! Derives a corrupt or lost swap note from the files of its log.
//!
//! The note has existed, so the new files were complete. Each new segment ends where the next one begins, or where the
//! replaced offsets end. So the obsolete segments are exactly those that begin inside another one.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::Offset;

use super::note::{Note, parse_staged};
use crate::disk::{DiskError, read_around_errors};
use crate::segment::{FileKind, SegmentDirectory, file_name, index_file_head, intact_prefix, parse_file_name};
use crate::wal::CompactionState;

/// Finishes a swap of a compacted log whose note was lost after its first rename. Returns whether there was one.
/// `start` is the local start.
///
/// # Errors
/// The disk fails.
pub(super) fn finish_without_note(
    home: &SegmentDirectory,
    compacted: CompactionState,
    start: Offset,
) -> Result<bool, DiskError> {
    if compacted == CompactionState::default() || !has_renamed(home, start)? {
        return Ok(false);
    }
    derive(home)?.map_or(Ok(false), |note| note.finish(home).map(|()| true))
}

/// Whether an intact segment above `start` overlaps the next one, or fits only to a staged file.
fn has_renamed(home: &SegmentDirectory, start: Offset) -> Result<bool, DiskError> {
    let entries = match home.disk.list(&home.dir) {
        Err(error) if error.is_not_found() => return Ok(false),
        entries => entries?,
    };
    let staged: BTreeSet<_> = entries.iter().filter_map(|entry| Some(parse_staged(&entry.name)?.0)).collect();
    let named = entries.iter().filter_map(|entry| Some((parse_file_name(&entry.name)?, entry.len)));
    let segments: Vec<_> = named.filter(|((_, kind), _)| *kind == FileKind::Log).collect();
    for &[((base, _), len), ((next, _), _)] in segments.array_windows() {
        let indexed = index_file_head(&home.disk, &home.dir, base).map(|head| (head.summary.next, head.summary.used));
        // A file stays longer than its batches after a truncation. A renamed one would have its staged index beside it.
        let is_unchanged = |(end, used)| end == next && (used == len || (used < len && staged.is_empty()));
        if next <= start || indexed.is_some_and(is_unchanged) {
            continue;
        }
        let file = home.disk.open(&home.dir.join(file_name(base, FileKind::Log)), 0)?;
        let (intact, end) = intact_prefix(&read_around_errors(&file, 0..u64::MAX)?, base);
        let has = |base, kind| staged.contains(&(base, kind));
        let has_old_index = indexed.is_some() && end == next && has(base, FileKind::Index);
        let fits_staged = !has(base, FileKind::Log) && (has_old_index || (end < next && has(end, FileKind::Log)));
        if intact as u64 == len && (end > next || fits_staged) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns a note that has the effect of the corrupt one, or `None` if the files do not show it.
pub(super) fn derive(home: &SegmentDirectory) -> Result<Option<Note>, DiskError> {
    let mut segments = BTreeMap::new();
    let mut staged = BTreeMap::new();
    let mut ids = BTreeSet::new();
    for entry in home.disk.list(&home.dir)? {
        let of_swap = parse_staged(&entry.name);
        ids.extend(of_swap.map(|(_, id)| id));
        match (of_swap, parse_file_name(&entry.name)) {
            (Some(((base, FileKind::Log), _)), _) => drop(staged.insert(base, entry.name)),
            (_, Some((base, FileKind::Log))) => drop(segments.insert(base, entry.name)),
            _ => {}
        }
    }
    segments.extend(staged.clone());
    let mut bases = Vec::new();
    let mut next = Offset::MIN;
    for (&base, name) in &segments {
        if base < next {
            continue;
        }
        let bytes = read_around_errors(&home.disk.open(&home.dir.join(name), 0)?, 0..u64::MAX)?;
        let (len, end) = intact_prefix(&bytes, base);
        let replaces = staged.contains_key(&base) || segments.range(base + 1..).next().is_some_and(|(it, _)| *it < end);
        // The active segment has no file until its first append.
        let is_continued = segments.range(end..).next().is_none_or(|(it, _)| *it == end);
        if replaces && (len < bytes.len() || end <= base || !is_continued) {
            return Ok(None);
        }
        bases.push(base);
        next = end;
    }
    let offsets = bases.first().copied().unwrap_or(0)..next;
    Ok((ids.len() <= 1).then(|| Note { id: ids.first().copied().unwrap_or(0), offsets, bases }))
}
