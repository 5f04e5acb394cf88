//! Derives a corrupt swap note from the files of its log.
//!
//! The note exists, so the new files were complete. Each new segment ends where the next one begins, or where the
//! replaced offsets end. So the obsolete segments are exactly those that begin inside another one.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::Offset;

use super::note::Note;
use crate::disk::{DiskError, read_around_errors};
use crate::segment::{FileKind, SegmentDirectory, intact_prefix, parse_file_name};

/// Returns a note that has the effect of the corrupt one, or `None` if the files do not show it.
pub(super) fn derive(home: &SegmentDirectory) -> Result<Option<Note>, DiskError> {
    let (mut segments, mut staged, mut ids) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
    for entry in home.disk.list(&home.dir)? {
        let parts = entry.name.strip_suffix(".tmp").and_then(|name| name.rsplit_once('.'));
        let of_swap = parts.and_then(|(name, id)| Some((parse_file_name(name)?, id.parse::<u64>().ok()?)));
        ids.extend(of_swap.map(|(_, id)| id));
        match (of_swap, parse_file_name(&entry.name)) {
            (Some(((base, FileKind::Log), _)), _) => drop(staged.insert(base, entry.name)),
            (_, Some((base, FileKind::Log))) => drop(segments.insert(base, entry.name)),
            _ => {}
        }
    }
    segments.extend(staged.clone());
    let (mut bases, mut next) = (Vec::new(), Offset::MIN);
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
