//! Opens the shared journal in its data directory.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{Incarnation, Offset, TopicPartition};

use super::identity::mark_journaled;
use super::restored::{self, Evidence};
use super::{DataDir, WAL_DIR, move_aside, partition_dir};
use crate::disk::{Disk, DiskError, read_around_errors};
use crate::journal::JournalError;
use crate::recovery::{RecoveryInput, is_in_log, salvage};
use crate::segment::{FileKind, file_name, intact_prefix, parse_file_name};
use crate::shared_journal::{JOURNAL_DIR, JournalContext, Replayed, SharedJournal, SharedJournalOptions};
use crate::shared_journal::{examine, rescue};
use crate::wal::{Record, Wal};

fn segment_path(partition: TopicPartition, base: Offset) -> PathBuf {
    partition_dir(partition).join(file_name(base, FileKind::Log))
}

impl SharedJournal {
    /// Replays the journal of the data directory `disk`, and returns it empty. `random` must be new for each start.
    ///
    /// A log whose files cannot be written keeps its entries, and cannot be opened in this process.
    ///
    /// # Errors
    /// A file of the journal cannot be read or removed.
    pub fn open(
        disk: &Arc<dyn Disk>,
        options: SharedJournalOptions,
        random: u64,
    ) -> Result<(Self, Replayed), JournalError> {
        Self::open_as(disk, options, random, 0, &|_| RecoveryInput::default())
    }

    pub(crate) fn open_as(
        disk: &Arc<dyn Disk>,
        options: SharedJournalOptions,
        random: u64,
        incarnation: Incarnation,
        known: &dyn Fn(TopicPartition) -> RecoveryInput,
    ) -> Result<(Self, Replayed), JournalError> {
        let around = JournalContext { segment_path, before_file: mark_journaled, incarnation };
        Self::replay(disk, options, random, around, &|tp, batch, header, is_last| {
            is_in_log(batch, header, &known(tp), is_last)
        })
    }
}

impl DataDir {
    /// Replays the intact batches of each file of the shared journal whose header is corrupt, moves the file to
    /// `set-aside/`, and marks the directory as restored. Returns the faults, and adds the copies to `originals`.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub fn rescue_journal(&self, originals: &mut Vec<PathBuf>) -> Result<Vec<JournalError>, JournalError> {
        let disk = &**self.disk();
        let mut faults = Vec::new();
        for path in examine::files(disk)? {
            let Err(fault @ JournalError::Corrupt { .. }) = examine::is_corrupt(disk, &path) else { continue };
            let wal = Wal::inspect(disk, Path::new(WAL_DIR)).ok();
            if wal.as_ref().is_some_and(|wal| examine::is_foreign(&path, &wal.starts)) {
                continue;
            }
            if self.restored()?.is_none() {
                restored::mark(disk, Evidence::CorruptJournal)?;
            }
            rescue(disk, &path, segment_path, |tp, batch, header| {
                let Some(state) = wal.as_ref().and_then(|wal| wal.partitions.get(&tp)) else { return false };
                // Only a follower truncates batches that it has flushed, and its leader supplies the missing ones.
                let has_others = state.configuration.as_ref().is_some_and(|known| known.voters.len() > 1);
                let may_be_old = has_others || Some(header.base_offset) < state.flushed;
                is_in_log(batch, header, &RecoveryInput::from_state(state, false), may_be_old)
            })?;
            originals.extend(move_aside(disk, &path, JOURNAL_DIR)?);
            faults.push(fault);
        }
        Ok(faults)
    }

    /// Checks the shared journal before the write-ahead log is opened. A corrupt record marks the directory as restored,
    /// because the write-ahead log may not know yet that the record was acknowledged.
    ///
    /// # Errors
    /// A file cannot be read, or it belongs to other segments than those of this directory.
    pub fn examine_journal(&self) -> Result<(), JournalError> {
        let disk = &**self.disk();
        let files = examine::files(disk)?;
        if files.is_empty() {
            return Ok(());
        }
        // The start reports a write-ahead log that it cannot read.
        let Ok(wal) = Wal::inspect(disk, Path::new(WAL_DIR)) else { return Ok(()) };
        for path in files {
            if examine::is_foreign(&path, &wal.starts) {
                return Err(JournalError::Foreign { path });
            }
            if examine::is_corrupt(disk, &path)? && self.restored()?.is_none() {
                restored::mark(disk, Evidence::CorruptJournal)?;
            }
        }
        Ok(())
    }

    /// Records in `wal` how far the logs were flushed by the word of a corrupt journal (rule F7). A recovery would
    /// otherwise take a lost batch for a torn write, and truncate the intact ones behind it.
    #[mutation(ForgetJournaledFlushes => Ok(()))]
    pub(super) fn recall_flushes(&self, wal: &mut Wal) -> Result<(), JournalError> {
        let is_changed = |(tp, upto): &(_, _)| wal.partition(*tp).is_some_and(|state| state.flushed < Some(*upto));
        let mut ends = examine::flushed_offsets(&**self.disk(), |batches| intact_prefix(batches, 0).1)?;
        for (tp, state) in wal.partitions() {
            if let Some(end) = self.flush_later_segments(tp, &RecoveryInput::from_state(state, false))? {
                ends.entry(tp).and_modify(|known| *known = end.max(*known)).or_insert(end);
            }
        }
        let records: Vec<Record> =
            ends.into_iter().filter(is_changed).map(|(tp, upto)| Record::Flushed { tp, upto }).collect();
        Ok(wal.write(&records).and_then(|()| wal.flush())?)
    }

    /// Flushes a log that has intact batches in a segment above its flushed offset, and returns their end. That segment
    /// may have been flushed by itself, while only the journal had the end of the one before it.
    fn flush_later_segments(&self, tp: TopicPartition, known: &RecoveryInput) -> Result<Option<Offset>, DiskError> {
        let disk = self.disk();
        let dir = partition_dir(tp);
        let flushed = known.flushed.unwrap_or(0);
        let entries = match disk.list(&dir) {
            Err(error) if error.is_not_found() => return Ok(None),
            entries => entries?,
        };
        let names = entries.iter().filter_map(|entry| parse_file_name(&entry.name));
        let bases: BTreeSet<Offset> = names.filter(|(_, kind)| *kind == FileKind::Log).map(|(base, _)| base).collect();
        let open = |base| disk.open(&dir.join(file_name(base, FileKind::Log)), 0);
        if known.suspect || known.truncating.is_some() {
            return Ok(None);
        }
        let mut end = None;
        // The epoch of a flushed batch is always in the write-ahead log.
        let as_flushed = RecoveryInput { flushed: Some(Offset::MAX), ..known.clone() };
        for base in bases.range(flushed + 1..) {
            let bytes = read_around_errors(&open(*base)?, 0..u64::MAX)?;
            end = salvage(&bytes, *base, &as_flushed).last().map(|run| run.offsets.end).or(end);
        }
        let Some(end) = end else { return Ok(None) };
        let first = bases.range(..=flushed).next_back().copied().unwrap_or(flushed);
        for base in bases.range(first..) {
            open(*base)?.flush()?;
        }
        disk.sync_dir(&dir)?;
        Ok(Some(end))
    }

    /// Opens and replays the shared journal. It must be opened after `wal`, and before any log is read or removed.
    ///
    /// # Errors
    /// As [`SharedJournal::open`].
    pub fn open_journal(
        &self,
        options: SharedJournalOptions,
        wal: &Wal,
    ) -> Result<(SharedJournal, Replayed), JournalError> {
        let start = &wal.starts().current;
        let known = |tp| wal.partition(tp).map(|state| RecoveryInput::from_state(state, false)).unwrap_or_default();
        SharedJournal::open_as(self.disk(), options, start.nonce, start.incarnation, &known)
    }
}
