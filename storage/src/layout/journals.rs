//! The write-ahead log and the metadata journal as files of a data directory: opens them with the notes of their ends,
//! and replaces them if they are damaged (rule W10).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_types::{DirectoryId, Incarnation, LeaderEpoch, Offset, TopicPartition};

use super::DataDir;
use super::names::{METADATA_DIR, WAL_DIR, list_logs};
use super::rebuilt::{self, PartitionFacts};
use super::set_aside::SET_ASIDE_DIR;
use crate::disk::{Disk, DiskError, read_around_errors};
use crate::journal::{Journal, JournalError, JournalOptions, JournalRemains, JournalReport, NotePlace, search_copy};
use crate::shared_journal::{SharedJournal, SharedJournalOptions};
use crate::wal::{self, SalvagedWal, WalError};

const METADATA: &str = "metadata";

/// Votes and truncations wait for the write-ahead log, so its note costs no flush.
pub(super) const fn wal_note(directory: DirectoryId) -> NotePlace {
    NotePlace { sector: 0, directory, flushes: false }
}

const fn metadata_note(directory: DirectoryId) -> NotePlace {
    NotePlace { sector: 1, directory, flushes: true }
}

/// Reads what is left of the metadata journal of the data directory `directory` on `disk`. Changes nothing.
///
/// # Errors
/// The disk fails, or a later version has written the journal.
pub fn metadata_remains(disk: &dyn Disk, directory: DirectoryId) -> Result<JournalRemains, JournalError> {
    JournalRemains::read(disk, Path::new(METADATA_DIR), METADATA, metadata_note(directory))
}

impl DataDir {
    /// Opens the metadata journal, and returns it with its records.
    ///
    /// # Errors
    /// As [`Journal::open`].
    pub fn open_metadata(&self, options: JournalOptions) -> Result<(Journal, Vec<Bytes>, JournalReport), JournalError> {
        let disk = self.disk();
        let dir = Path::new(METADATA_DIR);
        disk.create_dir(dir)?;
        disk.sync_dir(Path::new(""))?;
        let (mut journal, records, report) = Journal::open(disk, dir, METADATA, options)?;
        journal.note_ends(metadata_note(self.identity().directory_id));
        Ok((journal, records, report))
    }

    /// Reads what is left of the write-ahead log. Changes nothing.
    ///
    /// # Errors
    /// The disk fails, or a later version has written the log.
    pub fn wal_remains(&self) -> Result<JournalRemains, JournalError> {
        JournalRemains::read(&**self.disk(), Path::new(WAL_DIR), wal::NAME, wal_note(self.identity().directory_id))
    }

    /// Returns the leader epoch of the last batch in the active segment of a log, if that has any at or above `from`.
    ///
    /// # Errors
    /// The disk fails.
    pub fn last_epoch(&self, tp: TopicPartition, from: Offset) -> Result<Option<LeaderEpoch>, DiskError> {
        rebuilt::last_epoch(self.disk(), tp, from)
    }

    /// Returns the records of a write-ahead log that has what is left in `wal`, and agrees with the segments. Its next
    /// start is above `incarnation`. This replays the shared journal, and flushes all segments.
    ///
    /// # Errors
    /// The disk fails, or a file of the shared journal cannot be read.
    pub fn rebuild_wal(
        &self,
        wal: &SalvagedWal,
        incarnation: Incarnation,
        facts: &dyn Fn(TopicPartition) -> Option<PartitionFacts>,
    ) -> Result<Vec<Bytes>, WalError> {
        let disk = self.disk();
        let me = self.identity().directory_id;
        // A replay that waits for space would leave the segments incomplete.
        SharedJournal::open(disk, SharedJournalOptions::default(), 0)?.0.close()?;
        let all: BTreeSet<TopicPartition> = wal.partitions().chain(list_logs(&**disk)?).collect();
        let mut records = Vec::new();
        for tp in all {
            records.extend(rebuilt::rebuild(disk, me, tp, wal, facts(tp))?);
        }
        super::names::sync_removals(&**disk)?;
        wal.encode(me, incarnation, records)
    }

    /// Returns the records that give `logs` a state by their segments. A recovery could otherwise truncate a log that
    /// the write-ahead log does not know.
    ///
    /// # Errors
    /// The disk fails.
    pub fn states_of(&self, logs: &[TopicPartition]) -> Result<Vec<wal::Record>, WalError> {
        let wal = SalvagedWal::of(&self.wal_remains()?)?;
        let me = self.identity().directory_id;
        let mut records = Vec::new();
        for tp in logs {
            records.extend(rebuilt::rebuild(self.disk(), me, *tp, &wal, None)?);
        }
        Ok(records)
    }

    /// Calls `each` with the bytes and the intact records of every file of the metadata journal that was set aside, from
    /// the oldest on.
    ///
    /// # Errors
    /// The disk fails.
    pub fn earlier_metadata(&self, mut each: impl FnMut(&[u8], &[Bytes])) -> Result<(), DiskError> {
        let disk = self.disk();
        let folder = Path::new(SET_ASIDE_DIR).join(METADATA_DIR);
        let mut files = Vec::new();
        let entries = match disk.list(&folder) {
            Err(error) if error.is_not_found() => Vec::new(),
            entries => entries?,
        };
        for entry in entries.iter().filter(|entry| entry.name.starts_with(METADATA) && !entry.is_dir) {
            let bytes = read_around_errors(&disk.open(&folder.join(&entry.name), 0)?, 0..u64::MAX)?;
            files.push((search_copy(&entry.name, &bytes), bytes));
        }
        files.sort_by_key(|((generation, _), _)| *generation);
        for ((_, records), bytes) in files.iter() {
            each(bytes, records);
        }
        Ok(())
    }

    /// Copies the files of a journal to `set-aside/`, and durably replaces it by `records`. Returns the copies.
    ///
    /// # Errors
    /// The disk fails or is full. The journal is then the old or the new one.
    pub fn replace_journal(
        &self,
        remains: &JournalRemains,
        records: &[Bytes],
        options: &JournalOptions,
    ) -> Result<Vec<PathBuf>, JournalError> {
        let aside = Path::new(SET_ASIDE_DIR).join(remains.file.parent().unwrap_or_else(|| Path::new("")));
        remains.replace(&**self.disk(), &aside, records, options)
    }
}
