//! Notices that a data directory is a copy, and marks it as restored until the next start has dealt with that.
//!
//! A copy may be older than the last promise of its broker. The broker then counts for no majority until it has caught
//! up (`docs/design/damage.md#restored-data-directories`). That is safe for any directory, so a false alarm only costs
//! time.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use millrace_types::{DirectoryId, Incarnation, Timestamp};
use serde::{Deserialize, Serialize};

use super::identity::{self, IDENTITY, RESTORED, VERSION};
use super::{joining, names};
use crate::disk::{Disk, DiskError};

pub(super) const ORIGIN: &str = "origin.json";

/// The reason to take a data directory for a restored one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Evidence {
    /// Its files are not the ones that the broker has written.
    Copied,
    /// An operator has said so.
    Declared,
    /// Another broker knows a later state of the directory, from the process with this incarnation.
    Refused(Incarnation),
    /// A record of the shared journal is corrupt, so it may lack acknowledged records.
    CorruptJournal,
    /// Its write-ahead log or its metadata journal has lost records, and other brokers have them.
    DamagedJournal,
}

impl std::fmt::Display for Evidence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Copied => "its files were copied",
            Self::Declared => "an operator has declared it",
            Self::Refused(_) => "another broker knows a later state of it",
            Self::CorruptJournal => "a record of its shared journal is corrupt",
            Self::DamagedJournal => "its write-ahead log or its metadata journal has lost records",
        })
    }
}

#[derive(Serialize, Deserialize)]
struct Mark {
    format_version: u64,
    evidence: Evidence,
}

/// Identifies the file `directory.json` in its filesystem. A reboot, a rename and another device number change nothing.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    format_version: u64,
    pub(super) directory_id: DirectoryId,
    inode: u64,
    /// `None` if the filesystem has no birth times.
    born: Option<Duration>,
    /// The incarnation of the last start that the only broker is known to have registered in its metadata.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) registered: Option<Incarnation>,
    /// The number that the metadata gave that start, from which it derived its producer ids.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) start_number: Option<u64>,
}

/// Durably marks the directory as restored.
///
/// # Errors
/// [`DiskError`].
pub fn mark(disk: &dyn Disk, evidence: Evidence) -> Result<(), DiskError> {
    identity::write(disk, RESTORED, &Mark { format_version: VERSION, evidence })
}

/// Durably removes the mark.
///
/// # Errors
/// [`DiskError`].
pub fn unmark(disk: &dyn Disk) -> Result<(), DiskError> {
    joining::remove(disk, RESTORED)
}

/// Returns the time of the clean stop, before a start has opened the directory. A repair and releases up to 0.1.4 note
/// none.
#[must_use]
pub fn clean_stop(disk: &dyn Disk) -> Option<Timestamp> {
    identity::stopped_at(disk)
}

/// Reads the mark. Any file with its name is one, so a script can declare a directory with `touch`.
pub(super) fn marked(disk: &dyn Disk) -> Result<Option<Evidence>, DiskError> {
    if disk.list(Path::new(""))?.iter().all(|entry| entry.name != RESTORED) {
        return Ok(None);
    }
    let mark: Option<Mark> = identity::load(disk, RESTORED, VERSION).unwrap_or_default();
    Ok(Some(mark.map_or(Evidence::Declared, |mark| mark.evidence)))
}

/// Marks the directory `root` as restored if its files are copies, and notes their origin for the next start. It must
/// run before the write-ahead log is opened.
pub(super) fn notice_copy(root: &Path, disk: &dyn Disk, directory_id: DirectoryId) -> Result<(), DiskError> {
    let file = fs::metadata(root.join(IDENTITY)).map_err(|error| DiskError::io(Path::new(IDENTITY), "stat", error))?;
    let born = file.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    let noted: Option<Origin> = identity::load(disk, ORIGIN, VERSION).unwrap_or_default();
    let own = noted.as_ref().filter(|noted| noted.directory_id == directory_id);
    let (registered, start_number) = own.map_or((None, None), |own| (own.registered, own.start_number));
    let found = Origin { format_version: VERSION, directory_id, inode: file.ino(), born, registered, start_number };
    let is_other = noted.as_ref().is_some_and(|noted| noted.directory_id == directory_id && !noted.is_file_of(&found));
    if (is_other || has_copied_journal(root)) && marked(disk)?.is_none() {
        mark(disk, Evidence::Copied)?;
    }
    // A broker must start on a full disk. It notes the origin at a later start then.
    match noted.filter(|noted| *noted == found).map_or_else(|| identity::write(disk, ORIGIN, &found), |_| Ok(())) {
        Err(error) if error.is_full() => Ok(()),
        result => result,
    }
}

impl Origin {
    /// The birth time decides where there is one: a copy may get the inode number of its removed original, and some
    /// filesystems number their files anew at each mount.
    fn is_file_of(&self, other: &Self) -> bool {
        self.born.zip(other.born).map_or(self.inode == other.inode, |(one, other)| one == other)
    }
}

/// Whether the newest file of the write-ahead log was born after its last write, as a copy that keeps the times is.
///
/// This finds a copied directory of a release that noted no origin, and `rsync` into the old directory, which replaces
/// only the files that have changed.
fn has_copied_journal(root: &Path) -> bool {
    let files = fs::read_dir(root.join(names::WAL_DIR)).into_iter().flatten().flatten();
    let times = files.filter_map(|file| {
        let file = file.metadata().ok()?;
        Some((file.modified().ok()?, file.created().ok()?))
    });
    times.max().is_some_and(|(written, born)| written < born)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use millrace_types::{TopicId, TopicPartition, restoration_of};

    use super::*;
    use crate::journal::JournalOptions;
    use crate::layout::{DataDir, NewIdentity};
    use crate::mutation::{Mutation, assert_noticed};
    use crate::wal::Record;

    const PARTITION: TopicPartition = TopicPartition::new(TopicId(uuid::Uuid::from_u128(7)), 0);

    /// Starts on `root` as a broker does, and votes. Returns the evidence, the restoration, and whether the partition
    /// is recovering.
    fn start(root: &Path) -> (Option<Evidence>, u64, bool) {
        let new = NewIdentity { directory_id: DirectoryId::from_u128(1), cluster_id: "c".to_owned() };
        let dir = DataDir::open(root, new).expect("opens");
        let evidence = dir.restored().expect("readable");
        let options = JournalOptions { create: dir.is_fresh(), ..JournalOptions::default() };
        let mut wal = dir.open_wal(options, 5, 1_000).expect("opens");
        let is_recovering = wal.partition(PARTITION).is_some_and(|state| state.recovering);
        wal.write(&[Record::Vote { tp: PARTITION, epoch: 1, voted_for: None }]).expect("written");
        wal.flush().expect("flushed");
        (evidence, restoration_of(wal.starts().current.incarnation), is_recovering)
    }

    fn shell(folder: &Path, script: &str) {
        assert!(Command::new("sh").args(["-c", script]).current_dir(folder).status().expect("runs").success());
    }

    #[test]
    fn a_copy_is_noticed_once_and_a_renamed_directory_is_not() {
        let folder = tempfile::tempdir().expect("a directory");
        let at = |name: &str| folder.path().join(name);
        assert_eq!(start(&at("a")), (None, 0, false));
        shell(folder.path(), "mv a b && chmod -R g+r b && rm b/LOCK");
        assert_eq!(start(&at("b")), (None, 0, false));
        shell(folder.path(), "rm b/origin.json");
        assert_eq!(start(&at("b")), (None, 0, false), "as a directory of an earlier release");
        shell(folder.path(), "cp -r b plain && cp -a b kept && mkdir packed && tar -C b -c . | tar -C packed -x");
        for copy in ["plain", "kept", "packed"] {
            assert_eq!(start(&at(copy)), (Some(Evidence::Copied), 1_000, true), "{copy}");
            assert_eq!(start(&at(copy)), (None, 1_000, true), "{copy}");
        }
    }

    #[test]
    fn a_higher_format_version_is_no_copy() {
        let folder = tempfile::tempdir().expect("a directory");
        start(folder.path());
        let disk = crate::RealDisk::open(folder.path()).expect("opens");
        crate::layout::identity::mark_journaled(&disk).expect("marks");
        assert_eq!(start(folder.path()), (None, 0, false));
    }

    #[test]
    fn a_journal_that_is_put_back_alone_is_noticed() {
        let folder = tempfile::tempdir().expect("a directory");
        let root = folder.path().join("a");
        start(&root);
        if fs::metadata(&root).and_then(|root| root.created()).is_err() {
            return millrace_support::skip("the filesystem has no times of creation");
        }
        shell(&root, "tar -cf ../backup qstate && rm -r qstate && tar -xf ../backup");
        assert_eq!(start(&root).0, Some(Evidence::Copied));
    }

    #[test]
    fn restored_replicas_that_count_are_noticed() {
        let broken = [
            (Mutation::RestoredReplicasCount, each_restoration_is_later_than_all_that_are_known as fn()),
            (Mutation::RepeatRestoredEpoch, the_only_voter_of_a_copy_leads_no_epoch_again),
        ];
        assert_noticed("restored_replicas_that_count_are_noticed", &broken);
    }

    #[test]
    fn the_only_voter_of_a_copy_leads_no_epoch_again() {
        let folder = tempfile::tempdir().expect("a directory");
        let epoch = |name: &str, now| {
            let new = NewIdentity { directory_id: DirectoryId::from_u128(1), cluster_id: "c".to_owned() };
            let dir = DataDir::open(&folder.path().join(name), new).expect("opens");
            let options = JournalOptions { create: dir.is_fresh(), ..JournalOptions::default() };
            let mut wal = dir.open_wal_alone(options, 5, now).expect("opens");
            if wal.partition(PARTITION).is_none() {
                let vote = Record::Vote { tp: PARTITION, epoch: 1, voted_for: None };
                wal.write(&[vote, Record::Epoch { tp: PARTITION, epoch: 1, start: 0 }]).expect("written");
                wal.flush().expect("flushed");
            }
            wal.partition(PARTITION).expect("known").epoch
        };
        assert_eq!([epoch("a", 0), epoch("a", 0)], [1, 1]);
        shell(folder.path(), "cp -a a b && cp -a a c");
        assert_eq!([epoch("b", 0), epoch("b", 9_000), epoch("c", 9_000)], [1_025, 1_025, 1_034]);
    }

    #[test]
    fn each_restoration_is_later_than_all_that_are_known() {
        let folder = tempfile::tempdir().expect("a directory");
        let root = folder.path();
        start(root);
        for restoration in [1_000, 1_001] {
            shell(root, "touch restored.json");
            assert_eq!(start(root), (Some(Evidence::Declared), restoration, true));
        }
        let refused = Evidence::Refused(5_000 << millrace_types::START_BITS);
        mark(&crate::disk::RealDisk::open(root).expect("opens"), refused).expect("marked");
        assert_eq!(start(root), (Some(refused), 5_001, true));
    }
}
