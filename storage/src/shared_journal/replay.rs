//! Opens the shared journal: writes its entries to their segments again, flushes these, and removes its files (rule F5).
//!
//! It does so after a crash of the process too. The page cache then has the bytes, but after a failed write-back it may
//! call them clean.
//!
//! If a record has more than one wrong bit, the directory counts as restored, since the write-ahead log may lack the
//! latest acknowledgements. The start raises the flushed offsets in the write-ahead log as far as the journal's
//! entries, or the intact batches of a later segment, prove that records were flushed. A bad last record may be a torn
//! write.
//!
//! If the replay cannot open a segment, the segment's entries move to a journal file of their own. The logs with
//! entries in that file open when the cause is gone, and all others at once.
//!
//! If a crash tears the header of a file that is being emptied, the file counts as empty, or is replayed once more. If
//! a header otherwise has more than one wrong bit, the intact batches are written where their segments have zeros, the
//! file is set aside, and the directory counts as restored. In a cluster of one broker, only `millrace repair` takes
//! these steps.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::TopicPartition;
use parking_lot::Mutex;

use super::checkpoint::SpareFile;
use super::entry::Entry;
use super::segments::Opened;
use super::unfinished::{Unfinished, Unopened};
use super::{Inner, JOURNAL_DIR, JournalContext, SharedJournal, SharedJournalOptions};
use crate::disk::Disk;
use crate::journal::{JournalError, Soundness, read_reused};
use crate::write_behind::WriteBuffers;

/// The result of a replay.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replayed {
    /// The bytes that were written to segments again.
    pub bytes: u64,
    /// The file and position of corrupt records. If a segment lacks their bytes, the recovery of its log reports that.
    pub corrupt: Vec<(PathBuf, u64)>,
    /// The file and position of records in which one wrong bit was corrected.
    pub corrected: Vec<(PathBuf, u64)>,
}

/// Tells whether a batch from a corrupt record, which may be the last one, belongs into the log of its partition.
type IsInLog<'a> = &'a dyn Fn(TopicPartition, &[u8], &BatchHeader, bool) -> bool;

impl SharedJournal {
    pub(crate) fn replay(
        disk: &Arc<dyn Disk>,
        options: SharedJournalOptions,
        random: u64,
        around: JournalContext,
        is_in_log: IsInLog<'_>,
    ) -> Result<(Self, Replayed), JournalError> {
        let inner = Inner {
            disk: Arc::clone(disk),
            options,
            around,
            unfinished: Mutex::default(),
            spare: Mutex::new(SpareFile::new(random)),
            current: Mutex::default(),
            held: Mutex::default(),
            bytes: 0.into(),
            checkpoints: 0.into(),
            max_entry: options.max_entry.into(),
            buffers: WriteBuffers::new(options.buffers),
        };
        let dir = Path::new(JOURNAL_DIR);
        let mut replayed = Replayed::default();
        match disk.list(dir) {
            Err(error) if error.is_not_found() => {}
            files => {
                let files = files?;
                let named = |suffix| files.iter().filter(move |file| file.name.ends_with(suffix));
                named(".tmp").try_for_each(|file| disk.remove_file(&dir.join(&file.name)))?;
                named(".journal").try_for_each(|file| inner.replay(&dir.join(&file.name), is_in_log, &mut replayed))?;
                // The previous process may have ended between the removal of a file and this step.
                disk.sync_dir(dir)?;
            }
        }
        Ok((Self(Some(Arc::new(inner))), replayed))
    }
}

impl Inner {
    fn replay(&self, path: &Path, is_in_log: IsInLog<'_>, replayed: &mut Replayed) -> Result<(), JournalError> {
        let file = self.disk.open(path, 0)?;
        let mut opened = Opened::new();
        let mut failed = BTreeMap::new();
        let mut rest = Unfinished::new(Arc::clone(&file));
        let mut unopened = Unopened::default();
        read_reused(&file, |position, record, soundness| {
            if soundness == Soundness::Corrupt {
                tracing::error!(file = %path.display(), position, "a record of the shared journal is corrupt; its intact batches are replayed");
                replayed.corrupt.push((path.to_owned(), position));
            } else if soundness == Soundness::Corrected {
                tracing::warn!(file = %path.display(), position, "one bit of the shared journal was corrupt, and is corrected; check the disk");
                replayed.corrected.push((path.to_owned(), position));
            }
            let is_intact = soundness == Soundness::Intact;
            for entry in if is_intact { Entry::all(record).collect() } else { salvaged(record, soundness, is_in_log) } {
                rest.logs.insert(entry.partition);
                match self.write(entry, is_intact, &mut opened) {
                    Ok(bytes) => replayed.bytes += bytes,
                    Err(error) if error.is_full() || error.is_shortage() => rest.postpone(entry, is_intact),
                    Err(error) if is_intact && !opened.contains_key(&(entry.partition, entry.base)) => {
                        unopened.add(entry, error);
                    }
                    Err(error) => drop(failed.entry(entry.partition).or_insert(error)),
                }
            }
        })?;
        self.held.lock().failed.extend(failed);
        self.flush_replayed(opened);
        self.wait_apart(unopened);
        Ok(self.finish_or_wait(rest)?)
    }
}

/// Returns the batches to replay from a record that is not intact (rule F7).
#[mutation(DropCorruptRecord => Vec::new())]
fn salvaged<'a>(record: &'a [u8], soundness: Soundness, is_in_log: IsInLog<'_>) -> Vec<Entry<'a>> {
    let is_due = |(entry, header): &(Entry<'_>, BatchHeader)| {
        is_in_log(entry.partition, entry.bytes, header, soundness == Soundness::Last)
    };
    Entry::salvage(record).into_iter().filter(is_due).map(|(entry, _)| entry).collect()
}
