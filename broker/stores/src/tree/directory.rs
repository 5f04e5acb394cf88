//! A directory as a store. The first put creates it.

use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use millrace_storage::{DirEntry, Disk, DiskError, RealDisk};
use millrace_tier::{Outcome, Request, StoreError};

use super::objects::{Files, Objects, STAGING, parents};
use crate::options::StoreOptions;
use crate::policy::{RateLimiter, confirmation};
use crate::progress;
use crate::store::{MAX_GET, RemoteStore, not_found, or_missing, refused, too_large, unavailable};

/// The most bytes between two reports of progress, and between two flushes.
const STEP_BYTES: usize = 1 << 20;
const MAX_UNFLUSHED_BYTES: u64 = 8 << 20;

/// The data directory of a broker. A store inside it creates its files there, so that uploads leave the emergency
/// reserve alone, and deletions can use it.
#[derive(Debug, Clone)]
pub struct DataDisk {
    /// The absolute path.
    pub root: PathBuf,
    /// The directory as a disk.
    pub disk: Arc<dyn Disk>,
}

pub(crate) struct Directory {
    root: PathBuf,
    data: Option<DataDisk>,
    timeout: Duration,
    upload: RateLimiter,
    download: RateLimiter,
    objects: Objects,
    /// Whether [`STAGING`] has been seen. If it is missing afterwards, the filesystem is no longer mounted. The empty
    /// mount point must then neither pass for an empty store nor receive uploads.
    was_seen: AtomicBool,
}

impl Directory {
    pub(crate) fn new(root: PathBuf, options: &StoreOptions, data: Option<&DataDisk>) -> Self {
        let upload = RateLimiter::new(options.upload_rate);
        let download = RateLimiter::new(options.download_rate);
        Self {
            root,
            data: data.cloned(),
            timeout: options.timeout,
            upload,
            download,
            objects: Objects::default(),
            was_seen: AtomicBool::new(false),
        }
    }

    /// Whether the store has been created. It is an error if it has vanished.
    fn exists(&self) -> Result<bool, StoreError> {
        let was_seen = self.was_seen.load(Ordering::Acquire);
        let exists = self.root.join(STAGING).try_exists().map_err(|error| unusable(&error))?;
        if was_seen && !exists {
            return Err(unavailable("the store is unreachable: its directory was unmounted or removed"));
        }
        self.was_seen.fetch_or(exists, Ordering::Release);
        Ok(exists)
    }

    fn create(&self) -> io::Result<()> {
        let missing = self.root.ancestors().take_while(|folder| !folder.exists()).count();
        fs::create_dir_all(self.root.join(STAGING))?;
        self.root.ancestors().take(missing + 1).try_for_each(|folder| fs::File::open(folder)?.sync_all())
    }

    /// The disk is opened for each operation, since an open root would prevent unmounting.
    fn on_disk<T>(&self, work: impl FnOnce(&dyn Disk) -> Result<T, DiskError>) -> Result<T, StoreError> {
        progress::expect(self.timeout);
        RealDisk::open(&self.root).and_then(|disk| work(&disk)).map_err(failed)
    }

    /// The disk of the data directory and the store's folder in it, unless the store is elsewhere or a mount of its own.
    fn in_data_dir(&self) -> Option<(&dyn Disk, &Path)> {
        let data = self.data.as_ref()?;
        let folder = self.root.strip_prefix(&data.root).ok().filter(|folder| folder.iter().all(|part| part != ".."))?;
        let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
        (device(&self.root)? == device(&data.root)?).then_some((&*data.disk, folder))
    }

    /// Makes the names in `folder` durable, unless a deletion has removed it since.
    fn sync(&self, folder: &str) -> Result<(), StoreError> {
        or_missing(self.on_disk(|disk| disk.sync_dir(Path::new(folder))))
    }
}

impl RemoteStore for Directory {
    fn call(&self, request: &Request) -> Outcome {
        if !self.exists()? && matches!(request, Request::Put(..)) {
            self.create().map_err(|error| unusable(&error))?;
        }
        let outcome = self.objects.call(self, request);
        self.exists().and(outcome)
    }
}

impl Files for Directory {
    fn write(&self, path: &str, parts: &[Bytes]) -> Result<(), StoreError> {
        self.on_disk(|disk| {
            let (disk, folder) = self.in_data_dir().unwrap_or_else(|| (disk, Path::new("")));
            let file = disk.create(&folder.join(path), parts.iter().map(|part| part.len() as u64).sum(), 0)?;
            let mut written = 0;
            let mut flushed = 0;
            for step in parts.iter().flat_map(|part| part.chunks(STEP_BYTES)) {
                self.upload.pass(step.len());
                progress::expect(confirmation(self.timeout, written - flushed + step.len() as u64, Duration::ZERO));
                file.write_at(written, &[step])?;
                written += step.len() as u64;
                if written - flushed >= MAX_UNFLUSHED_BYTES {
                    flushed = file.flush().map(|()| written)?;
                }
            }
            file.flush()
        })
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StoreError> {
        self.on_disk(|disk| disk.rename(Path::new(from), Path::new(to)))?;
        // Another put may have created any of these folders without having synced it yet.
        parents(to).chain([""]).try_for_each(|folder| self.sync(folder))
    }

    fn read(&self, path: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        let file = RealDisk::open_read_only(&self.root).and_then(|disk| disk.open(Path::new(path), 0));
        let file = file.map_err(failed)?;
        let range = range.start.min(file.len())..range.end.min(file.len());
        if range.end.saturating_sub(range.start) > MAX_GET {
            return Err(too_large());
        }
        let len = range.end.saturating_sub(range.start);
        self.download.pass(usize::try_from(len).unwrap_or(0));
        progress::expect(confirmation(self.timeout, len, Duration::from_secs(len >> 20)));
        // With a mapping, an error of a network filesystem would end the process.
        file.copy(range).map_err(failed)
    }

    fn remove(&self, path: &str) -> Result<(), StoreError> {
        self.on_disk(|disk| disk.remove_file(Path::new(path)))?;
        self.sync(parents(path).next().unwrap_or(""))
    }

    fn entries(&self, folder: &str) -> Result<Vec<DirEntry>, StoreError> {
        self.on_disk(|disk| disk.list(Path::new(folder)))
    }

    fn create_folder(&self, folder: &str) -> Result<(), StoreError> {
        self.exists()?;
        self.on_disk(|disk| match disk.create_dir(Path::new(folder)) {
            // Others have created and removed the folder meanwhile. The rename notices that.
            Err(DiskError::Exists { .. }) => Ok(()),
            created => created,
        })
    }

    fn remove_folder(&self, folder: &str) -> bool {
        fs::remove_dir(self.root.join(folder)).is_ok()
    }
}

fn failed(error: DiskError) -> StoreError {
    match error {
        DiskError::NotFound { .. } => not_found(),
        DiskError::Io { source, .. } => unusable(&source),
        error => unavailable(format!("the store's directory is unusable: {error}")),
    }
}

fn unusable(error: &io::Error) -> StoreError {
    use io::ErrorKind::{NotADirectory, PermissionDenied, ReadOnlyFilesystem};
    let cause = format!("the store's directory is unusable: {error}");
    if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem | NotADirectory) {
        refused(cause)
    } else {
        unavailable(cause)
    }
}
