//! The real disk: files of one data directory, written by `pwritev` and read through shared mappings.

use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use rustix::fs as sys;

use super::descriptors::{self, Descriptor, Descriptors};
use super::real_file::{RealFile, retry};
use super::{DirEntry, Disk, DiskError, FileRef, Space, mmap};
use crate::platform::{self, CopyOnWrite};

/// A directory of the operating system's filesystem as a [`Disk`].
#[derive(Debug)]
pub struct RealDisk {
    root: PathBuf,
    /// The root directory. It stays open, so that [`Disk::space`] and [`Disk::sync_dir`] need no new descriptor.
    root_dir: fs::File,
    descriptors: Arc<Descriptors>,
    /// Whether files are opened read-only.
    read_only: bool,
    copy_on_write: Option<CopyOnWrite>,
}

impl RealDisk {
    /// Opens the existing directory `root`. Also installs a SIGBUS handler, once per process: if a mapped page cannot
    /// be read, the handler prints the file's name and exits.
    ///
    /// # Errors
    /// [`DiskError::NotFound`], or [`DiskError::Io`] when `root` cannot be opened or the handler not installed.
    pub fn open(root: &Path) -> Result<Self, DiskError> {
        let open = || fs::File::open(root).map_err(|error| DiskError::io(root, "open", error));
        let root_dir = open()?;
        let descriptors = Descriptors::new(open()?);
        mmap::install_fault_handler().map_err(|error| DiskError::io(root, "sigaction", error))?;
        let copy_on_write = platform::copy_on_write(&root_dir);
        Ok(Self { root: root.to_owned(), root_dir, descriptors, read_only: false, copy_on_write })
    }

    /// See [`platform::copy_on_write`].
    pub(crate) const fn copy_on_write(&self) -> Option<CopyOnWrite> {
        self.copy_on_write
    }

    /// Like [`RealDisk::open`], but opens files read-only, so it needs no write permission and writes fail. Renames and
    /// removals still take effect; wrap the disk in an [`OverlayDisk`](super::OverlayDisk) to prevent them.
    ///
    /// # Errors
    /// As [`RealDisk::open`].
    pub fn open_read_only(root: &Path) -> Result<Self, DiskError> {
        Ok(Self { read_only: true, ..Self::open(root)? })
    }

    /// Joins `path` to the root. Rejects paths that could escape the root, such as absolute paths or paths with `..`.
    fn full(&self, path: &Path) -> Result<PathBuf, DiskError> {
        if path.components().all(|part| matches!(part, Component::Normal(_))) {
            return Ok(self.root.join(path));
        }
        let error = io::Error::new(io::ErrorKind::InvalidInput, "the path leaves the data directory");
        Err(DiskError::io(path, "resolve", error))
    }
}

impl Disk for RealDisk {
    fn create(&self, path: &Path, len: u64, map_len: u64) -> Result<FileRef, DiskError> {
        let full = self.full(path)?;
        let create = || fs::File::options().read(true).write(true).create_new(true).open(&full);
        let handle = self.descriptors.with_room(create).map_err(|error| DiskError::io(path, "create", error))?;
        let descriptor = Descriptor::new(full.clone(), false, handle, &self.descriptors);
        let file = RealFile::new(path, descriptor, 0, map_len);
        if let Err(error) = super::File::allocate(&file, len) {
            // Remove the file: without its allocated bytes, the next startup would report it as corrupt.
            let _ = fs::remove_file(&full);
            return Err(error);
        }
        Ok(Arc::new(file))
    }

    fn open(&self, path: &Path, map_len: u64) -> Result<FileRef, DiskError> {
        let full = self.full(path)?;
        let read_only = self.read_only;
        let open = || descriptors::open(&full, read_only);
        let handle = self.descriptors.with_room(open).map_err(|error| DiskError::io(path, "open", error))?;
        let len = handle.metadata().map_err(|error| DiskError::io(path, "stat", error))?.len();
        let descriptor = Descriptor::new(full, read_only, handle, &self.descriptors);
        Ok(Arc::new(RealFile::new(path, descriptor, len, map_len)))
    }

    fn list(&self, dir: &Path) -> Result<Vec<DirEntry>, DiskError> {
        let failed = |error| DiskError::io(dir, "list", error);
        let mut entries = Vec::new();
        let full = self.full(dir)?;
        for entry in self.descriptors.with_room(|| fs::read_dir(&full)).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let Ok(name) = entry.file_name().into_string() else { continue };
            let metadata = match entry.metadata() {
                Ok(metadata) => metadata,
                // Another thread removed the entry during the listing.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(failed(error)),
            };
            let is_dir = metadata.is_dir();
            entries.push(DirEntry { name, is_dir, len: if is_dir { 0 } else { metadata.len() } });
        }
        entries.sort_unstable();
        Ok(entries)
    }

    fn create_dir(&self, dir: &Path) -> Result<(), DiskError> {
        fs::create_dir_all(self.full(dir)?).map_err(|error| DiskError::io(dir, "mkdir", error))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), DiskError> {
        fs::rename(self.full(from)?, self.full(to)?).map_err(|error| DiskError::io(from, "rename", error))
    }

    fn remove_file(&self, path: &Path) -> Result<(), DiskError> {
        fs::remove_file(self.full(path)?).map_err(|error| DiskError::io(path, "remove", error))
    }

    fn remove_dir_all(&self, dir: &Path) -> Result<(), DiskError> {
        if dir.as_os_str().is_empty() {
            let error = io::Error::new(io::ErrorKind::InvalidInput, "the root itself is not removed");
            return Err(DiskError::io(dir, "remove", error));
        }
        fs::remove_dir_all(self.full(dir)?).map_err(|error| DiskError::io(dir, "remove", error))
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), DiskError> {
        let path = self.full(dir)?;
        let synced = self.descriptors.sync_dir(&path);
        #[cfg(target_os = "linux")]
        let synced = synced.or_else(|error| descriptors::sync_filesystem(&self.root_dir, &path, error));
        synced.map_err(|error| DiskError::io(dir, "fsync", error))
    }

    fn set_open_files(&self, most: usize) {
        self.descriptors.set_capacity(most);
    }

    fn is_copy_on_write(&self) -> bool {
        // Temporary files have no space ahead either, so a log gains nothing by large steps or a spare file.
        self.copy_on_write.is_some() || platform::is_temporary()
    }

    fn space(&self) -> Result<Space, DiskError> {
        let stat =
            retry(|| sys::fstatvfs(&self.root_dir)).map_err(|error| DiskError::io(Path::new(""), "statvfs", error))?;
        Ok(Space {
            total: stat.f_blocks.saturating_mul(stat.f_frsize),
            free: stat.f_bavail.saturating_mul(stat.f_frsize),
        })
    }
}
