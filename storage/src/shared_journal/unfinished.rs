//! A replay that has found no space, not even in the reserve (rule H7), or that cannot open a segment (R28).
//!
//! The broker starts all the same, so that a topic can be deleted. The journal's file stays, and the next start would
//! replay all of it. So each log with entries in it stays closed until the replay is finished (rule F3).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use millrace_mutation::mutation;
use millrace_types::TopicPartition;

use super::entry::Entry;
use super::segments::Opened;
use super::{Inner, JOURNAL_DIR};
use crate::disk::{DiskError, FileRef};

/// A file of the journal whose replay has begun.
#[derive(Debug)]
pub(super) struct Unfinished {
    file: FileRef,
    /// The logs that have entries in the file.
    pub(super) logs: BTreeSet<TopicPartition>,
    /// The encoded entries that were not written, each with whether its record was intact. The file bounds their size.
    entries: Vec<(Vec<u8>, bool)>,
}

impl Unfinished {
    pub(super) const fn new(file: FileRef) -> Self {
        Self { file, logs: BTreeSet::new(), entries: Vec::new() }
    }

    pub(super) fn postpone(&mut self, entry: Entry<'_>, is_intact: bool) {
        let mut encoded = Vec::new();
        entry.encode(&mut encoded);
        self.entries.push((encoded, is_intact));
    }
}

/// The entries of one file whose segments cannot be opened, as without a permission.
#[derive(Debug, Default)]
pub(super) struct Unopened {
    errors: BTreeMap<TopicPartition, DiskError>,
    encoded: Vec<u8>,
}

impl Unopened {
    pub(super) fn add(&mut self, entry: Entry<'_>, error: DiskError) {
        self.errors.entry(entry.partition).or_insert(error);
        entry.encode(&mut self.encoded);
    }
}

impl Inner {
    /// Lets these entries wait in a file of their own, so that the other logs can open. Without that file, their logs
    /// fail until the next start.
    pub(super) fn wait_apart(&self, Unopened { errors, encoded }: Unopened) {
        if errors.is_empty() {
            return;
        }
        let kept = self.keep(&encoded, &mut self.spare.lock());
        if let Ok(file) = kept {
            let rest = Unfinished { file, logs: errors.into_keys().collect(), entries: vec![(encoded, true)] };
            self.unfinished.lock().push(rest);
        } else {
            self.held.lock().failed.extend(errors);
        }
    }

    /// Finishes the replay of a file, or keeps it for [`Inner::resume_replay`] if it lacks space or descriptors.
    pub(super) fn finish_or_wait(&self, rest: Unfinished) -> Result<(), DiskError> {
        match self.finish_replay(&rest) {
            Err(error) if error.is_full() || error.is_shortage() => {
                let partitions = rest.logs.len();
                tracing::error!(%error, partitions, "the replay of the shared journal waits; remove the cause. For space, delete a topic or enlarge the disk");
                self.unfinished.lock().push(rest);
                Ok(())
            }
            finished => finished,
        }
    }

    /// Finishes the waiting replays for which `is_needed` holds.
    #[mutation(OpenBeforeReplay => Ok(()))]
    pub(super) fn resume_replay(&self, is_needed: impl Fn(&Unfinished) -> bool) -> Result<(), DiskError> {
        let mut unfinished = self.unfinished.lock();
        while let Some(at) = unfinished.iter().position(&is_needed) {
            self.finish_replay(&unfinished[at])?;
            self.disk.sync_dir(Path::new(JOURNAL_DIR))?;
            unfinished.remove(at);
        }
        Ok(())
    }

    fn finish_replay(&self, rest: &Unfinished) -> Result<(), DiskError> {
        let mut opened = Opened::new();
        for (encoded, is_intact) in &rest.entries {
            Entry::all(encoded).try_for_each(|entry| self.write(entry, *is_intact, &mut opened).map(drop))?;
        }
        self.flush_replayed(opened);
        if !self.held.lock().failed.is_empty() {
            self.keep_failed(&rest.file, &mut self.spare.lock())?;
        }
        self.disk.remove_if_there(rest.file.path())
    }
}
