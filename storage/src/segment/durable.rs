//! Wraps a new file so that flushing it also makes its directory entry durable.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::{CacheStamp, Disk, DiskError, File, FileRef};

/// A wrapper for a new file. Its `flush` also syncs the file's directory and all ancestors; other calls are just
/// forwarded.
#[derive(Debug)]
pub(crate) struct DurableName {
    file: FileRef,
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl DurableName {
    /// Wraps `file`. Its directory `dir` may be newly created too.
    pub(crate) fn wrap(file: FileRef, disk: Arc<dyn Disk>, dir: PathBuf) -> FileRef {
        Arc::new(Self { file, disk, dir })
    }
}

impl File for DurableName {
    fn path(&self) -> &Path {
        self.file.path()
    }

    fn len(&self) -> u64 {
        self.file.len()
    }

    fn allocate(&self, len: u64) -> Result<(), DiskError> {
        self.file.allocate(len)
    }

    fn write_at(&self, pos: u64, parts: &[&[u8]]) -> Result<(), DiskError> {
        self.file.write_at(pos, parts)
    }

    fn read(&self, pos: u64, len: usize) -> Result<Bytes, DiskError> {
        self.file.read(pos, len)
    }

    fn copy(&self, range: Range<u64>) -> Result<Bytes, DiskError> {
        self.file.copy(range)
    }

    fn zero(&self, range: Range<u64>) -> Result<(), DiskError> {
        self.file.zero(range)
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        self.file.truncate(len)
    }

    fn flush(&self) -> Result<(), DiskError> {
        self.file.flush()?;
        self.dir.ancestors().try_for_each(|dir| self.disk.sync_dir(dir))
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
