//! Checkpoints. The journal has two files: one takes entries, while the segments of the other are flushed. That one is
//! then emptied, and becomes the spare (rule F2).
//!
//! A file has 256 KiB for each log that uses it, and at least 4 MiB. It has at most half of `storage.journal.max.bytes`
//! and a 32nd of the free space. A checkpoint begins when the current file is three quarters full, or 8,192 segments
//! have entries.
//!
//! A segment can be removed while it has entries, since a replay skips the entries of removed segments. The broker
//! still tries a checkpoint when it removes one. The journal keeps each segment file with entries open, and an open
//! file does not free its disk space.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;

use millrace_mutation::mutation;
use millrace_types::{Offset, TopicPartition};

use super::commit::PAUSE;
use super::entry::Entry;
use super::examine::file_path;
use super::{Inner, JOURNAL_DIR, SharedJournal};
use crate::disk::{DiskError, FileRef};
use crate::flush_helpers::Helpers;
use crate::journal::{ReusedFile, Soundness, read_reused};

/// So many segments are written back together. More would make the flushes of the journal wait longer.
const AT_ONCE: usize = 16;
/// A file takes at most `1 / ROOM_PART` of the free space.
const ROOM_PART: u64 = 32;

/// The file that takes no entries.
#[derive(Debug, Default)]
pub(super) struct SpareFile {
    /// An empty file.
    ready: Option<ReusedFile>,
    /// A file whose checkpoint has not ended, and whether it may be used again.
    closed: Option<(ReusedFile, bool)>,
    /// The last generation that a file has got.
    generation: u64,
}

impl SpareFile {
    pub(super) fn new(generation: u64) -> Self {
        Self { generation, ..Self::default() }
    }

    const fn next_generation(&mut self) -> u64 {
        self.generation = self.generation.wrapping_add(1);
        self.generation
    }
}

impl SharedJournal {
    /// Flushes all segments that have entries, and drops the entries. Groups are committed meanwhile.
    ///
    /// A segment that cannot be flushed poisons its log. That is no error here.
    ///
    /// # Errors
    /// The entries cannot be dropped. A later call tries again.
    pub fn checkpoint(&self) -> Result<(), DiskError> {
        self.checkpoint_with(&Helpers::default())
    }

    /// As [`Self::checkpoint`], with `helpers` for the segments.
    pub(crate) fn checkpoint_with(&self, helpers: &Helpers) -> Result<(), DiskError> {
        self.0.as_ref().map_or(Ok(()), |inner| inner.checkpoint(&mut inner.spare.lock(), true, helpers))
    }

    /// Makes sure that no segment of `partition` that begins below `below` has entries, by a checkpoint if necessary.
    /// No flush of these segments may be under way.
    ///
    /// # Errors
    /// Entries remain, so the files must stay as they are.
    pub fn release(&self, partition: TopicPartition, below: Offset) -> Result<(), DiskError> {
        let Some(inner) = &self.0 else { return Ok(()) };
        inner.resume_replay(|file| file.logs.contains(&partition))?;
        inner.buffers.release(partition, below)?;
        let has_entries = || inner.held.lock().has(partition, below);
        if has_entries() {
            let mut spare = inner.spare.lock();
            // The checkpoint that had the lock may have dropped them.
            if has_entries() {
                inner.checkpoint(&mut spare, true, &Helpers::default())?;
            }
        }
        let kept =
            |error: &DiskError| DiskError::Poisoned { path: error.path().to_owned(), cause: error.clone().into() };
        inner.held.lock().failed.get(&partition).map_or(Ok(()), |error| Err(kept(error)))
    }

    /// Flushes all segments and removes the journal's files, as a step of a clean stop.
    ///
    /// # Errors
    /// Entries remain. The next start replays them.
    pub fn close(&self) -> Result<(), DiskError> {
        let Some(inner) = &self.0 else { return Ok(()) };
        let replayed = inner.resume_replay(|_| true);
        let mut spare = inner.spare.lock();
        inner.checkpoint(&mut spare, false, &Helpers::default())?;
        spare.ready.take().map_or(Ok(()), |empty| inner.remove(empty.file().path()))?;
        inner.held.lock().failed.values().next().map_or(replayed, |error| Err(error.clone()))
    }
}

impl Inner {
    fn checkpoint(&self, spare: &mut SpareFile, goes_on: bool, helpers: &Helpers) -> Result<(), DiskError> {
        let done = self.finish(spare, helpers).and_then(|()| {
            let next = if goes_on { self.next_file(spare) } else { None };
            self.switch(next, spare);
            self.finish(spare, helpers)
        });
        done.inspect_err(|_| self.current.lock().pause = PAUSE)
    }

    /// Returns an empty file: the spare, or a new one if that is missing or much too small.
    fn next_file(&self, spare: &mut SpareFile) -> Option<ReusedFile> {
        let refused = self.current.lock().refused;
        let logs = (self.held.lock().current.len() + refused) as u64;
        let wanted = (logs * self.options.per_log).max(self.options.least).min(self.options.max_bytes / 2);
        let len = wanted.min(self.disk.space().map_or(0, |space| space.free / ROOM_PART));
        let is_worth = spare.ready.as_ref().map_or(self.options.max_entry as u64, |ready| ready.len() * 3 / 2) < len;
        if !is_worth {
            return spare.ready.take();
        }
        match self.create(len, spare) {
            Ok(larger) => {
                // An empty file that stays only wastes space until the next start.
                let _stays = spare.ready.take().map(|smaller| self.remove(smaller.file().path()));
                Some(larger)
            }
            Err(error) => {
                tracing::warn!(%error, "cannot create a file of the shared journal; will retry");
                spare.ready.take()
            }
        }
    }

    fn create(&self, len: u64, spare: &mut SpareFile) -> Result<ReusedFile, DiskError> {
        (self.around.before_file)(&*self.disk)?;
        self.disk.create_dir(Path::new(JOURNAL_DIR))?;
        let generation = spare.next_generation();
        ReusedFile::create(&*self.disk, &file_path(generation, self.around.incarnation), len, generation)
    }

    fn switch(&self, next: Option<ReusedFile>, spare: &mut SpareFile) {
        let mut current = self.current.lock();
        current.refused = 0;
        current.pause = if next.is_some() { 0 } else { PAUSE };
        let is_sound = !std::mem::take(&mut current.is_broken);
        spare.closed = std::mem::replace(&mut current.file, next).map(|file| (file, is_sound));
        let mut held = self.held.lock();
        held.closed = std::mem::take(&mut held.current);
    }

    /// Flushes the segments of the closed file, and empties it.
    fn finish(&self, spare: &mut SpareFile, helpers: &Helpers) -> Result<(), DiskError> {
        let Some((mut closed, is_sound)) = spare.closed.take() else { return Ok(()) };
        let files = self.held.lock().closed.iter().map(|(key, (file, _))| (key.0, file.clone())).collect::<Vec<_>>();
        let failed = flush_segments(&files, helpers);
        let has_failed = {
            let mut held = self.held.lock();
            held.failed.extend(failed);
            let failures = held.closed.iter().filter_map(|(key, (_, poison))| Some((poison, held.failed.get(&key.0)?)));
            failures.map(|(poison, error)| poison.set(error)).count() > 0
        };
        let kept = if has_failed { self.keep_failed(closed.file(), spare) } else { Ok(()) };
        if kept.is_ok() && is_sound && closed.clear(spare.next_generation()).is_ok() {
            let unused = spare.ready.replace(closed);
            let _stays = unused.map(|unused| self.remove(unused.file().path()));
        } else if let Err(error) = kept.clone().and_then(|()| self.remove(closed.file().path())) {
            spare.closed = Some((closed, is_sound && kept.is_err()));
            return Err(error);
        }
        // The files are closed outside of the lock.
        let _segments = std::mem::take(&mut self.held.lock().closed);
        self.checkpoints.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Copies the entries of the failed logs from `file` to a file of their own. They may be the only durable copy of
    /// acknowledged records (rule F4).
    #[mutation(DropFailedEntries => Ok(()))]
    pub(super) fn keep_failed(&self, file: &FileRef, spare: &mut SpareFile) -> Result<(), DiskError> {
        let failed = self.held.lock().failed.clone();
        let mut kept = Vec::new();
        let keep = |_, record: &[u8], soundness| {
            if !matches!(soundness, Soundness::Intact | Soundness::Corrected) {
                return;
            }
            for entry in Entry::all(record).filter(|entry| failed.contains_key(&entry.partition)) {
                entry.encode(&mut kept);
            }
        };
        read_reused(file, keep).map_err(|error| DiskError::io(file.path(), "read", io::Error::other(error)))?;
        if kept.is_empty() {
            return Ok(());
        }
        self.keep(&kept, spare).map(drop)
    }

    /// Durably writes encoded `entries` to a file of their own.
    pub(super) fn keep(&self, entries: &[u8], spare: &mut SpareFile) -> Result<FileRef, DiskError> {
        let mut own = self.create(ReusedFile::len_for(entries.len()), spare)?;
        own.commit(entries.len(), &mut Vec::new(), |out| out.extend_from_slice(entries))?;
        Ok(own.file().clone())
    }

    /// Removes a file of the journal, durably.
    pub(super) fn remove(&self, path: &Path) -> Result<(), DiskError> {
        self.disk.remove_if_there(path)?;
        self.disk.sync_dir(Path::new(JOURNAL_DIR))
    }
}

/// Flushes the files of segments, and returns the logs for which that has failed.
#[mutation(CheckpointWithoutFlush => BTreeMap::new())]
pub(super) fn flush_segments(
    files: &[(TopicPartition, FileRef)],
    helpers: &Helpers,
) -> BTreeMap<TopicPartition, DiskError> {
    let mut failed = BTreeMap::new();
    for some in files.chunks(AT_ONCE) {
        let files = some.iter().map(|(_, file)| file);
        helpers.write_back(files.clone()).wait();
        for ((partition, _), outcome) in some.iter().zip(helpers.flush(files)) {
            if let Err(error) = outcome {
                tracing::error!(%partition, %error, "cannot write a segment back; the shared journal keeps its records");
                failed.insert(*partition, error);
            }
        }
    }
    failed
}
