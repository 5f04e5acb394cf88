//! Opens the shared journal: writes its entries to their segments again, flushes these, and removes its files (rule F5).
//!
//! It does so after a crash of the process too. The page cache then has the bytes, but after a failed write-back it may
//! call them clean.

use std::collections::{BTreeMap, btree_map};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{Offset, TopicPartition};
use parking_lot::Mutex;

use super::checkpoint::{Spare, flush_segments};
use super::entry::Entry;
use super::{Inner, JOURNAL_DIR, SharedJournal, SharedJournalOptions, Surroundings};
use crate::disk::{Disk, DiskError, FileRef};
use crate::journal::{JournalError, read_reused};

/// The result of a replay.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replayed {
    /// The bytes that were written to segments again.
    pub bytes: u64,
    /// The file and position of corrupt records. If a segment lacks their bytes, the recovery of its log reports that.
    pub corrupt: Vec<(PathBuf, u64)>,
}

/// The files of the segments that have entries; `None` for a segment that was deleted.
type Opened = BTreeMap<(TopicPartition, Offset), Option<FileRef>>;

impl SharedJournal {
    pub(crate) fn replay(
        disk: &Arc<dyn Disk>,
        options: SharedJournalOptions,
        random: u64,
        around: Surroundings,
    ) -> Result<(Self, Replayed), JournalError> {
        let inner = Inner {
            disk: Arc::clone(disk),
            options,
            around,
            spare: Mutex::new(Spare::new(random)),
            current: Mutex::default(),
            held: Mutex::default(),
            bytes: 0.into(),
            checkpoints: 0.into(),
        };
        let (dir, mut replayed) = (Path::new(JOURNAL_DIR), Replayed::default());
        match disk.list(dir) {
            Err(error) if error.is_not_found() => {}
            files => {
                let files = files?;
                let named = |suffix| files.iter().filter(move |file| file.name.ends_with(suffix));
                named(".tmp").try_for_each(|file| disk.remove_file(&dir.join(&file.name)))?;
                named(".journal").try_for_each(|file| inner.replay(&dir.join(&file.name), &mut replayed))?;
                // The previous process may have ended between the removal of a file and this step.
                disk.sync_dir(dir)?;
            }
        }
        Ok((Self(Some(Arc::new(inner))), replayed))
    }
}

impl Inner {
    fn replay(&self, path: &Path, replayed: &mut Replayed) -> Result<(), JournalError> {
        let (file, mut opened, mut failed) = (self.disk.open(path, 0)?, Opened::new(), BTreeMap::new());
        let corrupt = read_reused(&file, |record| {
            for entry in Entry::all(record) {
                match self.write(entry, &mut opened) {
                    Ok(()) => replayed.bytes += entry.bytes.len() as u64,
                    Err(error) => drop(failed.entry(entry.partition).or_insert(error)),
                }
            }
        })?;
        if let Some(position) = corrupt {
            tracing::error!(file = %path.display(), position, "a record of the shared journal is corrupt; the others are replayed");
            replayed.corrupt.push((path.to_owned(), position));
        }
        let files: Vec<_> = opened.into_iter().filter_map(|((partition, _), file)| Some((partition, file?))).collect();
        failed.extend(flush_segments(&files));
        self.held.lock().failed.extend(failed);
        if !self.held.lock().failed.is_empty() {
            self.keep_failed(&file, &mut self.spare.lock())?;
        }
        Ok(self.disk.remove_file(path)?)
    }

    #[mutation(NoReplay => Ok(()))]
    fn write(&self, entry: Entry<'_>, opened: &mut Opened) -> Result<(), DiskError> {
        let key = (entry.partition, entry.base);
        if let btree_map::Entry::Vacant(place) = opened.entry(key) {
            // A segment's name is durable before its first entry, so a missing file was removed.
            let file = match self.disk.open(&(self.around.segment_path)(key.0, key.1), 0) {
                Err(error) if error.is_not_found() => None,
                file => Some(file?),
            };
            place.insert(file.inspect(|file| file.allow_closing()));
        }
        let Some(Some(file)) = opened.get(&key) else { return Ok(()) };
        file.allocate(entry.position + entry.bytes.len() as u64)?;
        file.write_at(entry.position, &[entry.bytes])
    }
}
