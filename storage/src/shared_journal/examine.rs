//! Checks the files of the shared journal before a start replays them (rule F6).
//!
//! A file's name says which start has written it: the upper half of its first generation is that of the start's nonce,
//! and the incarnation follows.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use millrace_mutation::mutation;
use millrace_types::{Incarnation, Offset, TopicPartition};

use super::JOURNAL_DIR;
use super::entry::Entry;
use crate::disk::Disk;
use crate::journal::{JournalError, Soundness, read_reused};
use crate::wal::ProcessStart;

pub(super) fn file_path(generation: u64, incarnation: Incarnation) -> PathBuf {
    Path::new(JOURNAL_DIR).join(format!("{generation:016x}-{incarnation}.journal"))
}

/// Returns the files of the journal.
pub(crate) fn files(disk: &dyn Disk) -> Result<Vec<PathBuf>, JournalError> {
    let files = match disk.list(Path::new(JOURNAL_DIR)) {
        Err(error) if error.is_not_found() => Vec::new(),
        files => files?,
    };
    let paths = files.iter().filter(|file| file.name.ends_with(".journal"));
    Ok(paths.map(|file| Path::new(JOURNAL_DIR).join(&file.name)).collect())
}

/// Whether a start that is not among `starts` has written the file. Starts before the first of them are forgotten, and
/// count as known: a start that fails during the replay is recorded too.
#[mutation(ReplayForeignFile => false)]
pub(crate) fn is_foreign(path: &Path, starts: &[ProcessStart]) -> bool {
    let writer = path.file_stem().and_then(|name| {
        let (generation, incarnation) = name.to_str()?.split_once('-')?;
        Some((u64::from_str_radix(generation, 16).ok()? >> u32::BITS, incarnation.parse::<Incarnation>().ok()?))
    });
    writer.is_some_and(|(nonce, incarnation)| {
        let is_forgotten = starts.first().is_some_and(|first| incarnation < first.incarnation);
        !is_forgotten && !starts.iter().any(|it| (it.nonce >> u32::BITS, it.incarnation) == (nonce, incarnation))
    })
}

/// Whether the file has a corrupt record that cannot be corrected.
pub(crate) fn is_corrupt(disk: &dyn Disk, path: &Path) -> Result<bool, JournalError> {
    let mut is_corrupt = false;
    read_reused(&disk.open(path, 0)?, |_, _, soundness| is_corrupt |= soundness == Soundness::Corrupt)?;
    Ok(is_corrupt)
}

/// Returns for each log the offset after its last batch in the journal. All earlier records of the log were flushed too.
/// A bad last record does not count, since it may be torn.
pub(crate) fn flushed_offsets(
    disk: &dyn Disk,
    end_of: fn(&[u8]) -> Offset,
) -> Result<BTreeMap<TopicPartition, Offset>, JournalError> {
    let mut ends = BTreeMap::new();
    for path in files(disk)? {
        read_reused(&disk.open(&path, 0)?, |_, record, soundness| {
            let entries: Vec<Entry<'_>> = match soundness {
                Soundness::Intact | Soundness::Corrected => Entry::all(record).collect(),
                Soundness::Corrupt => Entry::salvage(record).into_iter().map(|(entry, _)| entry).collect(),
                Soundness::Last => Vec::new(),
            };
            for entry in entries {
                let end = ends.entry(entry.partition).or_default();
                *end = end_of(entry.bytes).max(*end);
            }
        })?;
    }
    Ok(ends)
}
