//! Makes a group of flushes durable: the small ones in the journal, the others in their own files (rule F1).
//!
//! A log bypasses the shared journal, and flushes its own segment file, if:
//!
//! - it has more bytes to flush than the limit, so large appends are written once;
//! - the segment is new, and its name must become durable too;
//! - its topic acknowledges from the page cache;
//! - the journal has no room, has failed, or is off (`storage.journal.max.bytes=0`);
//! - an upgrade from 0.1.0 or 0.1.1 is not finalized yet, since those releases would not replay the journal after a
//!   downgrade.
//!
//! If a write or flush of the journal fails, the group's logs flush their own files, and the next checkpoint replaces
//! the journal's file.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_mutation::mutation;
use millrace_types::{Offset, TopicPartition};

use super::entry::HEAD;
use super::{Inner, SharedJournal};
use crate::disk::{DiskError, FileRef};
use crate::flush_helpers::Helpers;
use crate::flush_work::FlushWork;
use crate::journal::ReusedFile;

/// A checkpoint is due when so many segments have entries in the current file. At twice as many, it takes no further
/// ones. Each of them stays open and mapped, and a process has 65,530 mappings.
const MANY_SEGMENTS: usize = 8_192;
/// The number of groups after which a checkpoint that has failed, or has found no space, is tried again.
pub(super) const PAUSE: u32 = 1_024;
/// The memory that the buffer keeps between groups.
const KEPT_BUFFER: usize = 4 << 20;

type Job<'a> = (TopicPartition, &'a FlushWork);

/// The file that takes entries.
#[derive(Debug, Default)]
pub(super) struct ActiveFile {
    /// `None` before the first small append, and while the disk has no room.
    pub(super) file: Option<ReusedFile>,
    /// Whether a write or flush of `file` has failed.
    pub(super) is_broken: bool,
    /// The most entries of one group that `file` has not taken.
    pub(super) refused: usize,
    /// The number of groups to go before a checkpoint can be due.
    pub(super) pause: u32,
    buffer: Vec<u8>,
}

impl SharedJournal {
    /// Makes the records of `group` durable. `flush` must flush the files that it gets; it is not called without any.
    ///
    /// # Errors
    /// A flush has failed. It counts for the whole group.
    pub fn flush_group(
        &self,
        group: &[Job<'_>],
        flush: impl FnOnce(&[FileRef]) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        self.flush_group_with(&Helpers::default(), group, flush)
    }

    /// As [`Self::flush_group`]. The `helpers` start the write-back of the files while this thread writes the journal.
    pub(crate) fn flush_group_with(
        &self,
        helpers: &Helpers,
        group: &[Job<'_>],
        flush: impl FnOnce(&[FileRef]) -> Result<(), DiskError>,
    ) -> Result<(), DiskError> {
        let own = self.0.as_ref().map_or_else(|| group.to_vec(), |inner| inner.commit(group, helpers));
        let mut files: Vec<FileRef> = own.iter().flat_map(|(_, work)| work.files.iter().cloned()).collect();
        files.dedup_by(|one, other| Arc::ptr_eq(one, other));
        if files.is_empty() {
            return Ok(());
        }
        let flushed = flush(&files);
        self.0.as_ref().map_or_else(|| flushed.clone(), |inner| inner.share_failures(&own, flushed.clone()))
    }

    /// Whether [`SharedJournal::checkpoint`] should run. The last quarter of the file takes the entries meanwhile.
    #[must_use]
    pub fn is_checkpoint_due(&self) -> bool {
        let Some(inner) = &self.0 else { return false };
        let current = inner.current.lock();
        let is_full = current.file.as_ref().is_some_and(|file| file.room() < file.len() / 4);
        let is_crowded = inner.held.lock().current.len() >= MANY_SEGMENTS;
        current.pause == 0 && (is_full || is_crowded || current.is_broken || current.refused > 0)
    }
}

impl Inner {
    /// Writes the entries of `group` that fit, and returns the jobs that must flush their own files.
    fn commit<'a>(&self, group: &[Job<'a>], helpers: &Helpers) -> Vec<Job<'a>> {
        let mut current = self.current.lock();
        let ActiveFile { file, is_broken, refused, pause, buffer } = &mut *current;
        *pause = pause.saturating_sub(1);
        let mut file = if *is_broken { None } else { file.as_mut() };
        let (journaled, own) = self.admit(group, file.as_mut().map_or(0, |file| file.room()));
        let entries = || journaled.iter().filter_map(|(partition, work)| Some((*partition, work.entry.as_ref()?)));
        let len = entries().map(|(_, entry)| HEAD + entry.bytes.len).sum();
        *refused = own.iter().filter(|(_, work)| work.entry.is_some()).count().max(*refused);
        // A file gains from an early write-back only if that overlaps with other writes.
        let overlaps = own.len() > usize::from(len == 0);
        let write_backs = overlaps.then(|| helpers.write_back(own.iter().flat_map(|(_, work)| &work.files)));
        let committed = match file {
            Some(file) if len > 0 => {
                file.commit(len, buffer, |out| entries().for_each(|(partition, entry)| entry.encode(partition, out)))
            }
            _ => Ok(()),
        };
        if let Some(write_backs) = write_backs {
            write_backs.wait();
        }
        self.bytes.fetch_add(len as u64, Ordering::Relaxed);
        buffer.clear();
        buffer.shrink_to(KEPT_BUFFER);
        let Err(error) = committed else { return own };
        // The segments have the same bytes, so no log has to fail.
        tracing::error!(%error, "cannot write the shared journal; logs flush their own files until it is replaced");
        *is_broken = true;
        group.to_vec()
    }

    /// Returns the jobs whose entries fit into `room`, and the others.
    fn admit<'a>(&self, group: &[Job<'a>], room: u64) -> (Vec<Job<'a>>, Vec<Job<'a>>) {
        let mut held = self.held.lock();
        let mut len = 0;
        let admits = |(partition, work): &Job<'_>| {
            let (Some(entry), [file]) = (&work.entry, &work.files[..]) else { return false };
            let fits = (len + HEAD + entry.bytes.len) as u64 <= room.min(u32::MAX.into());
            let has_failed = held.failed.contains_key(partition) || held.unflushed.contains(partition);
            if !fits || held.current.len() >= 2 * MANY_SEGMENTS || has_failed {
                return false;
            }
            held.current.entry((*partition, entry.base)).or_insert_with(|| (Arc::clone(file), entry.poison.clone()));
            len += HEAD + entry.bytes.len;
            true
        };
        group.iter().copied().partition(admits)
    }

    /// The kernel reports a failed write-back once, so a log's own flush and a checkpoint must tell each other.
    #[mutation(KeepFailureToItself => flushed)]
    fn share_failures(&self, jobs: &[Job<'_>], flushed: Result<(), DiskError>) -> Result<(), DiskError> {
        let mut held = self.held.lock();
        if let Err(error) = &flushed {
            for (partition, _) in jobs {
                held.unflushed.insert(*partition);
                if held.has(*partition, Offset::MAX) {
                    held.failed.entry(*partition).or_insert_with(|| error.clone());
                }
            }
        }
        flushed?;
        jobs.iter().find_map(|(partition, _)| held.failed.get(partition)).map_or(Ok(()), |error| Err(error.clone()))
    }
}
