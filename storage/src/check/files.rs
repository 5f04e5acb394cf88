//! Lists a partition's directory for the log check, and reports invalid producer snapshots and leftover `.tmp` files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use millrace_types::Offset;

use super::segment::{SegmentScan, scan_segment};
use super::{Finding, LogCheck, Severity};
use crate::disk::{Disk, DiskError};
use crate::producer_state::{decode_snapshot, is_snapshot, read_start_snapshot};
use crate::segment::{FileKind, START_SNAPSHOT, file_name, parse_file_name, read_whole};

/// The files of a partition directory, grouped by the kind that their names indicate.
#[derive(Debug, Default)]
pub(super) struct Files {
    logs: BTreeSet<Offset>,
    indexes: BTreeSet<Offset>,
    snapshots: BTreeSet<Offset>,
    unfinished: BTreeMap<String, u64>,
}

impl Files {
    /// Lists `dir`. A missing directory counts as empty.
    pub(super) fn list(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Self, DiskError> {
        let mut files = Self::default();
        let entries = match disk.list(dir) {
            Err(error) if error.is_not_found() => return Ok(files),
            entries => entries?,
        };
        for entry in entries.into_iter().filter(|entry| !entry.is_dir) {
            match parse_file_name(&entry.name) {
                Some((offset, FileKind::Log)) => drop(files.logs.insert(offset)),
                Some((offset, FileKind::Index)) => drop(files.indexes.insert(offset)),
                Some((offset, FileKind::Snapshot)) => drop(files.snapshots.insert(offset)),
                None if entry.name.ends_with(".tmp") => drop(files.unfinished.insert(entry.name, entry.len)),
                None => {}
            }
        }
        Ok(files)
    }

    /// Scans every segment, except those that lie entirely below the log start offset `start`.
    pub(super) fn scan(&self, disk: &Arc<dyn Disk>, dir: &Path, start: Offset) -> Result<Vec<SegmentScan>, DiskError> {
        let bases: Vec<Offset> = self.logs.iter().copied().collect();
        let mut scanned = Vec::with_capacity(bases.len());
        for (at, base) in bases.iter().enumerate() {
            let following = bases.get(at + 1).copied();
            if following.is_none_or(|following| following > start) {
                scanned.push(scan_segment(disk, dir, *base, following, self.indexes.contains(base))?);
            }
        }
        Ok(scanned)
    }

    /// Adds a finding for each invalid producer snapshot and each leftover `.tmp` file.
    pub(super) fn judge(&self, disk: &Arc<dyn Disk>, dir: &Path, check: &mut LogCheck) -> Result<(), DiskError> {
        let recovery = |name: &str, what: String, next_start: &str| Finding {
            severity: Severity::Recovery,
            file: dir.join(name),
            position: None,
            offset: None,
            what,
            next_start: next_start.to_owned(),
        };
        let mut has_corrupt = false;
        let mut has_intact = false;
        for snapshot in self.snapshots.range(..=check.end) {
            let name = file_name(*snapshot, FileKind::Snapshot);
            // A listed snapshot may be gone by now. The check has run recovery, which removes the snapshots of records
            // that it truncates.
            let bytes = match read_whole(disk, &dir.join(&name)) {
                Err(error) if error.is_not_found() => continue,
                bytes => bytes?,
            };
            if let Err(error) = decode_snapshot(*snapshot, &bytes) {
                let next_start = "takes the producers from an older snapshot or from the records";
                check.findings.push(recovery(&name, error.to_string(), next_start));
                has_corrupt = true;
            } else {
                has_intact = true;
            }
        }
        check.forgets_producers = has_corrupt && !has_intact && !self.logs.contains(&0);
        for (name, len) in &self.unfinished {
            let what = format!("a file of {len} bytes that was not written to its end");
            check.findings.push(recovery(name, what, "removes it"));
        }
        Ok(())
    }
}

/// Reports damage of one of the two snapshots at the local `start`. It must run before the log opens, which repairs that.
pub(super) fn judge_start_snapshot(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    start: Offset,
) -> Result<Option<Finding>, DiskError> {
    let original = dir.join(file_name(start, FileKind::Snapshot));
    let copy = dir.join(START_SNAPSHOT);
    let is_intact = read_whole(disk, &original).is_ok_and(|bytes| is_snapshot(start, &bytes));
    let damaged = match read_start_snapshot(disk, dir)? {
        Some((offset, _)) => (offset == start && !is_intact).then_some(original),
        // Releases up to 0.1.3 write no copy.
        None => (is_intact && disk.open(&copy, 0).is_ok()).then_some(copy),
    };
    Ok(damaged.map(|file| Finding {
        severity: Severity::Recovery,
        file,
        position: None,
        offset: None,
        what: "one of the two copies of a producer snapshot is corrupt or missing".to_owned(),
        next_start: "writes it again from the other".to_owned(),
    }))
}
