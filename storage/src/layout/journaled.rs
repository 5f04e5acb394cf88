//! Opens the shared journal in its data directory.

use std::sync::Arc;

use super::identity::mark_journaled;
use super::partition_dir;
use crate::disk::Disk;
use crate::journal::JournalError;
use crate::segment::{FileKind, file_name};
use crate::shared_journal::{Replayed, SharedJournal, SharedJournalOptions, Surroundings};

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
        let segment_path = |partition, base| partition_dir(partition).join(file_name(base, FileKind::Log));
        Self::replay(disk, options, random, Surroundings { segment_path, before_file: mark_journaled })
    }
}
