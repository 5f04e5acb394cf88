//! A disk that passes every allocation through its reserve, and forwards all other calls.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::Reserve;
use crate::disk::{CacheStamp, DirEntry, Disk, DiskError, File, FileRef, Space};

/// The space that a new directory counts for.
const DIRECTORY_BYTES: u64 = 4 << 10;

#[derive(Debug)]
struct GuardedDisk(Arc<Reserve>);

#[derive(Debug)]
struct GuardedFile {
    file: FileRef,
    reserve: Arc<Reserve>,
}

impl Reserve {
    /// Returns `disk` with a reserve of at most `most` bytes. This creates nothing: [`Reserve::refill`] does.
    #[must_use]
    pub fn guard(disk: Arc<dyn Disk>, most: u64) -> Arc<dyn Disk> {
        Arc::new(GuardedDisk(Arc::new(Self::found_on(disk, most))))
    }
}

impl GuardedDisk {
    fn wrap(&self, file: FileRef) -> FileRef {
        Arc::new(GuardedFile { file, reserve: Arc::clone(&self.0) })
    }
}

impl Disk for GuardedDisk {
    fn create(&self, path: &Path, len: u64, map_len: u64) -> Result<FileRef, DiskError> {
        self.0.create(path, len, map_len).map(|file| self.wrap(file))
    }

    fn open(&self, path: &Path, map_len: u64) -> Result<FileRef, DiskError> {
        self.0.disk.open(path, map_len).map(|file| self.wrap(file))
    }

    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        self.0.disk.list(dir)
    }

    fn create_dir(&self, dir: &Path) -> Result<(), DiskError> {
        match self.0.allocate(dir, DIRECTORY_BYTES, || self.0.disk.create_dir(dir)) {
            Err(error) if error.is_full() && self.list(dir).is_ok() => Ok(()),
            created => created,
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        self.0.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        self.0.disk.remove_file(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> Result<(), DiskError> {
        self.0.disk.remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        self.0.disk.sync_dir(dir)
    }

    fn set_open_files(&self, most: usize) {
        self.0.disk.set_open_files(most);
    }

    fn space(&self) -> Result<Space, DiskError> {
        self.0.space()
    }

    fn is_copy_on_write(&self) -> bool {
        self.0.disk.is_copy_on_write()
    }

    fn reserve(&self) -> Option<&Reserve> {
        Some(&self.0)
    }
}

impl File for GuardedFile {
    fn path(&self) -> &Path {
        self.file.path()
    }

    fn len(&self) -> u64 {
        self.file.len()
    }

    fn is_sparse(&self) -> bool {
        self.file.is_sparse()
    }

    fn allocate(&self, len: u64) -> Result<(), DiskError> {
        match len.saturating_sub(self.len()) {
            0 => Ok(()),
            bytes => self.reserve.allocate(self.path(), bytes, || self.file.allocate(len)),
        }
    }

    fn write_at(&self, pos: u64, parts: &[&[u8]]) -> Result<(), DiskError> {
        let write = || self.file.write_at(pos, parts);
        write().or_else(|error| self.reserve.write_again(self.path(), error, write))
    }

    fn write_blocks(&self, pos: u64, blocks: &[u8]) -> Result<(), DiskError> {
        let write = || self.file.write_blocks(pos, blocks);
        write().or_else(|error| self.reserve.write_again(self.path(), error, write))
    }

    fn read(&self, pos: u64, len: usize) -> Result<Bytes, DiskError> {
        self.file.read(pos, len)
    }

    fn copy(&self, range: Range<u64>) -> Result<Bytes, DiskError> {
        self.file.copy(range)
    }

    fn zero(&self, range: Range<u64>) -> Result<(), DiskError> {
        let zero = || self.file.zero(range.clone());
        zero().or_else(|error| self.reserve.write_again(self.path(), error, zero))
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        self.file.truncate(len)
    }

    fn flush(&self) -> Result<(), DiskError> {
        self.file.flush()
    }

    fn guarantee_writes(&self) -> Option<crate::disk::WriteGuarantee> {
        self.file.guarantee_writes()
    }

    fn allow_closing(&self) {
        self.file.allow_closing();
    }

    fn write_back(&self, range: Range<u64>) {
        self.file.write_back(range);
    }

    fn warm(&self, range: Range<u64>) -> Result<(), DiskError> {
        self.file.warm(range)
    }

    fn is_resident(&self, range: Range<u64>) -> bool {
        self.file.is_resident(range)
    }

    fn cache_stamp(&self) -> Option<CacheStamp> {
        self.file.cache_stamp()
    }
}
