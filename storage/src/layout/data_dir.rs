//! The open data directory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_types::{DirectoryId, Timestamp, restoration_of};
use rustix::fs::{FlockOperation, flock, fstatvfs};
use thiserror::Error;

use super::identity::{self, Identity, NewIdentity};
use super::joining::{self, Affiliation, JOINING};
use super::names;
use super::restored::{self, Evidence};
use super::set_aside::SET_ASIDE_DIR;
use crate::disk::{Disk, DiskError, OverlayDisk, RESERVE_DIR, RealDisk, Reserve};
use crate::journal::{JournalOptions, flush_ends};
use crate::platform::{self, CopyOnWrite, missing_durability, mount_instance};
use crate::wal::{NewStart, Wal, WalError};

const LOCK: &str = "LOCK";
/// The largest unrelated file that a new data directory may hold.
const NOTE_MAX: u64 = 4 << 10;
/// The largest reserve on a filesystem in memory.
const RESERVE_IN_MEMORY: u64 = 8 << 20;

/// Why a data directory cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DataDirError {
    /// Another process has locked the data directory.
    #[error("{}: the data directory is in use by another process", root.display())]
    Locked {
        /// The directory.
        root: PathBuf,
    },
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// There is no data directory.
    #[error("{}: not a data directory: it has no {file}", root.display())]
    Missing {
        /// The directory.
        root: PathBuf,
        /// The missing file, which every data directory must have.
        file: &'static str,
    },
    /// The directory holds unrelated files and is not a Millrace data directory.
    #[error(
        "{}: holds {found} and is no data directory: name an empty directory, or one that does not exist, such as a \
         new folder inside it",
        root.display()
    )]
    Foreign {
        /// The directory.
        root: PathBuf,
        /// A file that no broker has created.
        found: String,
    },
    /// The directory holds data, but the file that identifies the directory and its cluster is missing.
    #[error(
        "{file} is missing, but there are {held}: {file} names the cluster and the directory they belong to. Put it back \
         from a copy of this directory, or start on an empty directory; nothing was changed here"
    )]
    LostIdentity {
        /// The file.
        file: &'static str,
        /// Describes the data found in the directory.
        held: &'static str,
    },
    /// A file was written by a later version of this program.
    #[error("{file}: format version {found} is unknown; this program knows version {known}")]
    UnknownVersion {
        /// The file.
        file: &'static str,
        /// The file's format version.
        found: u64,
        /// The format version that this program reads and writes.
        known: u64,
    },
    /// A file is malformed.
    #[error("{file}: {reason}")]
    Malformed {
        /// The file.
        file: &'static str,
        /// Description of the error.
        reason: String,
    },
}

/// An open data directory. It is locked as long as this value exists.
#[derive(Debug)]
pub struct DataDir {
    disk: Arc<dyn Disk>,
    identity: Identity,
    boot_id: String,
    clean: bool,
    fresh: bool,
    /// `None` for a simulated directory.
    _lock: Option<Lock>,
}

/// A locked directory that may belong to no cluster yet. The functions of [`super::joining`] work on its disk.
#[derive(Debug)]
pub struct LockedDir {
    root: PathBuf,
    disk: Arc<dyn Disk>,
    boot_id: String,
    lock: Lock,
}

impl LockedDir {
    /// Locks the directory `root`, which is created if it does not exist.
    ///
    /// # Errors
    /// [`DataDirError`].
    pub fn lock(root: &Path) -> Result<Self, DataDirError> {
        let failed = |operation| move |error| DiskError::io(root, operation, error);
        if let Some(found) = foreign(root).map_err(failed("list"))? {
            return Err(DataDirError::Foreign { root: root.to_owned(), found });
        }
        let missing: Vec<&Path> =
            root.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
        fs::create_dir_all(root).map_err(failed("mkdir"))?;
        for made in missing {
            let made = made.canonicalize().map_err(failed("resolve"))?;
            let parent = fs::File::open(made.parent().unwrap_or(&made)).map_err(failed("open"))?;
            platform::sync_directory(&parent).map_err(failed("fsync"))?;
        }
        let lock = fs::File::options().write(true).create(true).truncate(false).open(root.join(LOCK));
        let lock = Lock::take(lock.map_err(failed("open"))?, root, FlockOperation::NonBlockingLockExclusive)?;
        let boot_id = boot_id(&lock.0, root).map_err(failed("read the boot id of"))?;
        let lasts = !platform::is_temporary();
        if lasts && let Some(cause) = missing_durability(root) {
            tracing::warn!(
                directory = %root.display(), cause,
                "flushes do not reach a disk, so a power failure can lose acknowledged records"
            );
        }
        let real = RealDisk::open(root)?;
        if lasts && let Some(filesystem) = real.copy_on_write() {
            tracing::warn!(
                directory = %root.display(), ?filesystem, has_emergency_reserve = filesystem != CopyOnWrite::Zfs,
                "the filesystem copies on write, so a full disk can need free space from outside and a restart; \
                 prefer ext4 or XFS"
            );
        }
        let most = match real.copy_on_write() {
            // Its files would hold no space.
            Some(CopyOnWrite::Zfs) => 0,
            _ if !lasts => 0,
            _ if platform::is_in_memory(root) => RESERVE_IN_MEMORY,
            _ => u64::MAX,
        };
        let disk = Reserve::guard(Arc::new(real), most);
        Ok(Self { root: root.to_owned(), disk, boot_id, lock })
    }

    /// Takes a shared lock on the existing data directory `root`, which keeps brokers out. All writes to its disk stay
    /// in memory.
    ///
    /// # Errors
    /// [`DataDirError`].
    pub fn inspect(root: &Path) -> Result<Self, DataDirError> {
        let file = identity::IDENTITY;
        let missing = || DataDirError::Missing { root: root.to_owned(), file };
        let real = if root.is_dir() { RealDisk::open_read_only(root)? } else { return Err(missing()) };
        let has_run = [LOCK, names::WAL_DIR].iter().any(|name| root.join(name).exists());
        if !root.join(file).exists() && (!has_run || names::held(&real)?.is_none()) {
            return Err(missing());
        }
        let failed = |operation| move |error| DiskError::io(root, operation, error);
        // If the LOCK file is missing, no broker is running, so lock the folder instead.
        let lock = fs::File::open(root.join(LOCK)).or_else(|_| fs::File::open(root));
        let lock = Lock::take(lock.map_err(failed("open"))?, root, FlockOperation::NonBlockingLockShared)?;
        let boot_id = boot_id(&lock.0, root).map_err(failed("read the boot id of"))?;
        Ok(Self { root: root.to_owned(), disk: Arc::new(OverlayDisk::new(Arc::new(real))), boot_id, lock })
    }

    /// The directory as a disk.
    #[must_use]
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Opens the directory on `disk`, which is its own or an overlay of that. The lock stays with `self`.
    ///
    /// # Errors
    /// [`DataDirError`], also if the directory belongs to no cluster.
    pub fn open_existing(&self, disk: Arc<dyn Disk>) -> Result<DataDir, DataDirError> {
        let (Affiliation::Bound(identity) | Affiliation::Removed(identity)) = joining::affiliation(&*disk)? else {
            return Err(DataDirError::Missing { root: self.root.clone(), file: identity::IDENTITY });
        };
        let same = NewIdentity { directory_id: identity.directory_id, cluster_id: identity.cluster_id };
        DataDir::open_on(disk, same, self.boot_id.clone())
    }

    /// Marks the directory `directory_id` as restored if its files are copies. A write to them would hide that.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn notice_copy(&self, directory_id: DirectoryId) -> Result<(), DiskError> {
        restored::notice_copy(&self.root, &*self.disk, directory_id)
    }

    /// Opens the directory. If it belongs to no cluster yet, it gets the identity `new`. If its files are copies, it is
    /// marked as restored.
    ///
    /// # Errors
    /// [`DataDirError`].
    pub fn open(self, new: NewIdentity) -> Result<DataDir, DataDirError> {
        let opened = DataDir::open_on(self.disk, new, self.boot_id)?;
        restored::notice_copy(&self.root, &*opened.disk, opened.identity.directory_id)?;
        Ok(DataDir { _lock: Some(self.lock), ..opened })
    }
}

impl DataDir {
    /// Opens and locks the data directory `root`. If the directory does not exist, creates it with the identity `new`.
    ///
    /// # Errors
    /// [`DataDirError`].
    pub fn open(root: &Path, new: NewIdentity) -> Result<Self, DataDirError> {
        LockedDir::lock(root)?.open(new)
    }

    /// Opens the existing data directory `root` for inspection; all writes stay in memory. The returned value holds a
    /// shared lock, which keeps brokers out but allows other inspections.
    ///
    /// # Errors
    /// [`DataDirError`].
    pub fn inspect(root: &Path) -> Result<Self, DataDirError> {
        let locked = LockedDir::inspect(root)?;
        let opened = locked.open_existing(Arc::clone(&locked.disk))?;
        Ok(Self { _lock: Some(locked.lock), ..opened })
    }

    /// Opens `disk` as a data directory, without a lock, for simulations. `boot_id` identifies the current boot of the
    /// simulated machine.
    ///
    /// # Errors
    /// [`DataDirError`].
    pub fn open_on(disk: Arc<dyn Disk>, new: NewIdentity, boot_id: String) -> Result<Self, DataDirError> {
        let (identity, created) = super::joining::load_or_create(&*disk, new)?;
        let clean = identity::consume_clean_marker(&*disk, &identity)?;
        let fresh = created || names::held(&*disk)?.is_none();
        Ok(Self { disk, identity, boot_id, clean, fresh, _lock: None })
    }

    /// The directory as a disk.
    #[must_use]
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// The identity of the directory.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether the previous process stopped cleanly, having flushed everything.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        self.clean
    }

    /// Identifies the current boot of the operating system, the filesystem and its mount.
    ///
    /// If this value is the same as in the previous broker process, the page cache has survived the restart. All writes
    /// of that process are then still in the page cache or on the disk.
    #[must_use]
    pub fn boot_id(&self) -> &str {
        &self.boot_id
    }

    /// Whether the directory holds no state yet, so that a write-ahead log may be created in it. If the directory does
    /// hold state, a missing WAL has been lost and must not be replaced by an empty one.
    #[must_use]
    pub fn is_fresh(&self) -> bool {
        self.fresh
    }

    /// The reason why the directory is marked as restored, if it is.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn restored(&self) -> Result<Option<Evidence>, DiskError> {
        restored::marked(&*self.disk)
    }

    /// Opens the write-ahead log, and records this process start in it. `nonce` is a random number.
    ///
    /// A directory that is marked as restored begins a new restoration, and loses the mark. The copy cannot know of
    /// restorations after it was taken, so the new one is numbered by the wall clock, `now`.
    ///
    /// # Errors
    /// [`WalError`].
    pub fn open_wal(&self, options: JournalOptions, nonce: u64, now: Timestamp) -> Result<Wal, WalError> {
        let known = |evidence| if let Evidence::Refused(known) = evidence { restoration_of(known) } else { 0 };
        let least = self.restored()?.map(|evidence| u64::try_from(now).unwrap_or(0).max(known(evidence) + 1));
        self.open_wal_in(least, options, nonce, now)
    }

    /// Like [`DataDir::open_wal`], for the only broker of a cluster. It has nobody to catch up with, so it begins no
    /// restoration.
    ///
    /// # Errors
    /// [`WalError`].
    pub fn open_wal_alone(&self, options: JournalOptions, nonce: u64, now: Timestamp) -> Result<Wal, WalError> {
        self.open_wal_in(None, options, nonce, now)
    }

    fn open_wal_in(
        &self,
        restoration: Option<u64>,
        options: JournalOptions,
        nonce: u64,
        now: Timestamp,
    ) -> Result<Wal, WalError> {
        let directory = self.identity.directory_id;
        let boot_id = self.boot_id.clone();
        let start = NewStart { directory, boot_id, nonce: nonce << u32::BITS };
        let mut wal = Wal::open_restored(&self.disk, Path::new(names::WAL_DIR), options, start, restoration)?;
        wal.note_ends(super::journals::wal_note(directory));
        if let Some(evidence) = self.restored()? {
            if evidence == Evidence::CorruptJournal {
                self.recall_flushes(&mut wal)?;
            }
            wal.skip_forgotten_epochs(now, evidence == Evidence::DamagedJournal)?;
            restored::unmark(&*self.disk)?;
        }
        Ok(wal)
    }

    /// Checks that the filesystem of the data directory `disk` still takes writes, without writing anything.
    ///
    /// # Errors
    /// It is shut down, read-only or gone.
    pub fn probe(disk: &dyn Disk) -> Result<(), DiskError> {
        match disk.open(Path::new(identity::IDENTITY), 0) {
            Ok(_) | Err(DiskError::NoDescriptor { .. }) => Ok(()),
            Err(DiskError::Io { source, .. }) if source.kind() == io::ErrorKind::PermissionDenied => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Records durably that everything is flushed, as the last step of a clean stop or of a repair. Only a stop has a
    /// time.
    ///
    /// # Errors
    /// [`DiskError`]; the next startup then recovers as after a crash.
    pub fn mark_clean(&self, stopped_at: Option<Timestamp>) -> Result<(), DiskError> {
        flush_ends(&*self.disk);
        identity::write_clean_marker(&*self.disk, &self.identity, stopped_at)
    }
}

/// Returns the name of an unrelated file in `root`, if `root` is not a data directory yet. Files left by an interrupted
/// startup, by a new filesystem, for Git or by the Finder do not count.
///
/// Nor does a small plain file: start scripts keep notes such as a cluster id there, which Kafka ignores too. A home
/// directory still shows by its folders and hidden files, and Kafka's data by `meta.properties`.
fn foreign(root: &Path) -> io::Result<Option<String>> {
    let own = [identity::IDENTITY, JOINING, names::WAL_DIR, names::METADATA_DIR, names::TOPICS_DIR];
    if !root.exists() || own.iter().any(|name| root.join(name).exists()) {
        return Ok(None);
    }
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_small = entry.metadata().is_ok_and(|file| file.is_file() && file.len() <= NOTE_MAX);
        let is_note = is_small && !name.starts_with('.') && name != "meta.properties";
        let is_temporary =
            [identity::IDENTITY, JOINING, restored::ORIGIN, SET_ASIDE_DIR].iter().any(|file| name.starts_with(file));
        let harmless = [LOCK, RESERVE_DIR, "lost+found", ".gitkeep", ".keep", ".gitignore", ".DS_Store"];
        if !harmless.contains(&name.as_str()) && !is_temporary && !is_note {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// A locked file.
#[derive(Debug)]
struct Lock(fs::File);

impl Lock {
    /// Takes the lock without waiting.
    fn take(file: fs::File, root: &Path, operation: FlockOperation) -> Result<Self, DataDirError> {
        match flock(&file, operation) {
            Ok(()) => Ok(Self(file)),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(DataDirError::Locked { root: root.to_owned() }),
            Err(error) => Err(DiskError::io(root, "flock", error.into()).into()),
        }
    }
}

impl Drop for Lock {
    /// Closing the file is not enough: a child process of any thread has a copy of the descriptor until its `exec`.
    fn drop(&mut self) {
        // After an error, the lock ends with the last copy.
        flock(&self.0, FlockOperation::Unlock).ok();
    }
}

/// Returns the kernel's random boot id combined with the id of the filesystem that holds `file`. The filesystem id is
/// included because a copy of the directory on another filesystem does not share the page cache. The mount follows
/// after a space, since a filesystem that is mounted again has lost its page cache too.
fn boot_id(file: &fs::File, root: &Path) -> io::Result<String> {
    let boot = platform::boot()?;
    Ok(format!("{}/{:x} {}", boot.trim(), fstatvfs(file)?.f_fsid, mount_instance(root)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let root = tempfile::tempdir().expect("a directory");
        let first = LockedDir::lock(root.path()).expect("free");
        let _of_a_child = first.lock.0.try_clone().expect("a descriptor");
        assert!(matches!(LockedDir::lock(root.path()), Err(DataDirError::Locked { .. })));
        drop(first);
        LockedDir::lock(root.path()).expect("free again");
    }
}
