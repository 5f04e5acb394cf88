//! The traits of a disk and its files. `tests/disk_contract.rs` tests every implementation against them.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::{DiskError, Reserve};

/// A shared handle of an open file. The file is closed and its mapping removed when the last handle and the last
/// [`Bytes`] read from it are dropped.
pub type FileRef = Arc<dyn File>;

/// The result of [`File::guarantee_writes`].
pub type WriteGuarantee = Box<dyn std::fmt::Debug + Send + Sync>;

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// Name of the entry.
    pub name: String,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Allocated length in bytes; 0 for a directory.
    pub len: u64,
}

/// Space on the filesystem of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Size in bytes.
    pub total: u64,
    /// Bytes that an unprivileged process can still allocate.
    pub free: u64,
}

/// A directory tree. Paths are relative to its root and contain neither `..` nor a leading `/`.
pub trait Disk: Send + Sync + std::fmt::Debug {
    /// Creates the file `path` with `len` allocated zero bytes, never sparse. Its memory mapping will have the length
    /// `map_len`, so that the file can grow to that length without being remapped.
    ///
    /// # Errors
    /// [`DiskError::Exists`]; [`DiskError::Full`], which leaves no file behind; [`DiskError::NotFound`] if the parent
    /// directory is missing.
    fn create(&self, path: &Path, len: u64, map_len: u64) -> Result<FileRef, DiskError>;

    /// Opens the file `path`. The first read maps the file into memory, with a mapping of at least `map_len` bytes.
    /// With 0, the mapping is as long as the file.
    ///
    /// # Errors
    /// [`DiskError::NotFound`].
    fn open(&self, path: &Path, map_len: u64) -> Result<FileRef, DiskError>;

    /// The entries of `dir`, sorted by name. Names that are not UTF-8 are left out, since the broker creates none.
    ///
    /// # Errors
    /// [`DiskError::NotFound`].
    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError>;

    /// Creates `dir` and its missing parents. No error if it exists.
    ///
    /// # Errors
    /// [`DiskError::Io`], [`DiskError::Full`].
    fn create_dir(&self, dir: &Path) -> Result<(), DiskError>;

    /// Renames a file atomically, and replaces the file `to` if there is one.
    ///
    /// # Errors
    /// [`DiskError::NotFound`].
    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError>;

    /// Removes the name of a file. Open handles stay valid.
    ///
    /// # Errors
    /// [`DiskError::NotFound`].
    fn remove_file(&self, path: &Path) -> Result<(), DiskError>;

    /// Removes a file that may not exist.
    ///
    /// # Errors
    /// When the disk fails.
    fn remove_if_there(&self, path: &Path) -> Result<(), DiskError> {
        match self.remove_file(path) {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Removes a directory with all its contents.
    ///
    /// # Errors
    /// [`DiskError::NotFound`].
    fn remove_dir_all(&self, dir: &Path) -> Result<(), DiskError>;

    /// Makes the names in `dir` durable; the empty path is the root.
    ///
    /// # Errors
    /// [`DiskError::NotFound`], [`DiskError::Io`].
    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError>;

    /// Limits how many [closable](File::allow_closing) files are open at a time. Files over the limit are closed and
    /// reopened on their next use.
    fn set_open_files(&self, _most: usize) {}

    /// The space on the filesystem.
    ///
    /// # Errors
    /// [`DiskError::Io`].
    fn space(&self) -> Result<Space, DiskError>;

    /// Whether the filesystem writes changed blocks to new places, as btrfs and ZFS do. A write into an allocated range
    /// can then fail for lack of space, and a truncation may free less than it removes.
    fn is_copy_on_write(&self) -> bool {
        false
    }

    /// The emergency reserve, if the disk keeps one.
    fn reserve(&self) -> Option<&Reserve> {
        None
    }
}

/// An open file. Writes are vectored and must stay within the allocated length. Reads use a shared memory mapping.
pub trait File: Send + Sync + std::fmt::Debug {
    /// The path that the file was opened with, relative to the root of the disk.
    fn path(&self) -> &Path;

    /// The allocated length in bytes.
    fn len(&self) -> u64;

    /// Whether nothing is allocated.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the file lacks blocks for a part of its length, as a copy by another program may.
    fn is_sparse(&self) -> bool {
        false
    }

    /// Grows the file to `len` bytes, filled with zeros. No effect if it is that long already.
    ///
    /// No other handle may change the file's length while this handle is open. This handle remembers the length, and
    /// treats all bytes beyond it as free space.
    ///
    /// # Errors
    /// [`DiskError::Full`]: the file is unchanged, and a later call may succeed.
    fn allocate(&self, len: u64) -> Result<(), DiskError>;

    /// Writes `parts` one after the other, beginning at `pos`.
    ///
    /// # Errors
    /// [`DiskError::OutOfRange`]: nothing was written.
    fn write_at(&self, pos: u64, parts: &[&[u8]]) -> Result<(), DiskError>;

    /// Returns `len` bytes starting at `pos`, without copying on the real disk. The range must no longer be written to,
    /// and the caller must drop the result before [`File::truncate`] removes any part of the range.
    ///
    /// # Errors
    /// [`DiskError::OutOfRange`], [`DiskError::Io`] when the process can create no more mappings.
    fn read(&self, pos: u64, len: usize) -> Result<Bytes, DiskError>;

    /// Copies the bytes in `range` into a new buffer, which may block on disk I/O. The real disk overrides this method
    /// with `pread`, which is cheaper than mapping the file for a small read.
    ///
    /// # Errors
    /// [`DiskError::OutOfRange`], [`DiskError::Io`] if the device cannot read the bytes.
    fn copy(&self, range: Range<u64>) -> Result<Bytes, DiskError> {
        self.warm(range.clone())?;
        let len = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX);
        self.read(range.start, len).map(|bytes| Bytes::copy_from_slice(&bytes))
    }

    /// Overwrites `range` with zeros, keeping it allocated.
    ///
    /// # Errors
    /// [`DiskError::OutOfRange`].
    fn zero(&self, range: Range<u64>) -> Result<(), DiskError>;

    /// Truncates the file to `len` bytes. No effect if it is not longer.
    ///
    /// # Errors
    /// [`DiskError::Io`].
    fn truncate(&self, len: u64) -> Result<(), DiskError>;

    /// Makes contents and length durable (`fdatasync`). After an error, bytes written since the last success may never
    /// become durable, even if a later call succeeds.
    ///
    /// # Errors
    /// [`DiskError::Io`].
    fn flush(&self) -> Result<(), DiskError>;

    /// Allows the disk to close the file between operations to free a descriptor. The disk reopens the file by path, so
    /// the file must not be renamed while this handle is in use.
    fn allow_closing(&self) {}

    /// While the result lives, a write fails only if the device does: it needs neither space nor a new descriptor.
    fn guarantee_writes(&self) -> Option<WriteGuarantee> {
        Some(Box::new(()))
    }

    /// Asks the kernel to begin writing `range` to the device, so that a later flush has less to write. Nothing is
    /// durable after this call. It may block on a busy device, so call it on a storage thread only.
    fn write_back(&self, _range: Range<u64>) {}

    /// Reads `range` into memory. It may block on the device, so call it on a storage thread only.
    ///
    /// # Errors
    /// [`DiskError::Io`] if the device cannot read the bytes.
    fn warm(&self, range: Range<u64>) -> Result<(), DiskError>;

    /// Whether `range` is in memory. On the simulated disk it always is.
    fn is_resident(&self, range: Range<u64>) -> bool;

    /// As [`File::write_at`], for bytes that nobody will read soon. They may bypass the page cache if `pos` and their
    /// address and length are multiples of [`BLOCK`]. The call then waits for the device, and still needs a flush.
    ///
    /// # Errors
    /// As [`File::write_at`].
    fn write_blocks(&self, pos: u64, blocks: &[u8]) -> Result<(), DiskError> {
        self.write_at(pos, &[blocks])
    }

    /// Returns the file's last change and the current time. Without them, a reader cannot rely on what it has seen of
    /// the pages before.
    fn cache_stamp(&self) -> Option<CacheStamp> {
        None
    }
}

/// The unit of [`File::write_blocks`].
pub const BLOCK: usize = 4096;

/// See [`File::cache_stamp`].
#[derive(Debug, Clone, Copy)]
pub struct CacheStamp {
    /// The file's inode, and the seconds and nanoseconds of its last change, by whichever program.
    pub(crate) change: (u64, i64, i64),
    pub(crate) taken: std::time::Instant,
}
