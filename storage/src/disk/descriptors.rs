//! A bounded cache of file descriptors for segments. A broker can have more partitions than its limit of open files.
//!
//! An evicted file is closed, possibly with dirty pages, and reopened on its next use. The kernel reports a failed
//! write-back once to each open file description that existed at the time, so the reopened file could miss the error.
//! Before it closes a dirty file, the cache therefore maps one page of it. The mapping needs no descriptor, but keeps
//! the old description alive. The next flush goes through that description, and so needs no descriptor either.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use super::WriteGuarantee;
use super::mmap::OldDescription;
use super::send::MappedFile;

/// An eviction pass examines at most `max(2 * files to close, CHECKS_MIN)` files. This limit keeps opening a file cheap
/// even when many cached files are in use and cannot be closed.
const CHECKS_MIN: usize = 64;
/// Number of files to close at once when the process runs out of file descriptors.
const GIVE_UP: usize = 16;
/// Segments may use `1 / PART` of the process's file descriptors, until the broker sets an explicit capacity.
const PART: u64 = 4;
/// How often to close cached files and retry an `open` that failed for lack of descriptors. Once may not be enough,
/// since other threads can take the freed descriptors.
const TRIES: usize = 8;
/// Minimum capacity of the cache, even if the process has a very low limit of open files.
const CAPACITY_MIN: usize = 16;

/// Syncs the whole filesystem of `open`, if `error` says that no descriptor is left for the directory `path` in it.
/// Another thread can take the place of the spare descriptor.
#[cfg(target_os = "linux")]
pub(super) fn sync_filesystem(open: &fs::File, path: &Path, error: io::Error) -> io::Result<()> {
    if !lacks_descriptors(&error) || fs::metadata(path)?.dev() != open.metadata()?.dev() {
        return Err(error);
    }
    Ok(rustix::fs::syncfs(open)?)
}

/// The cache of open files that may be closed to free their descriptors.
#[derive(Debug)]
pub(super) struct Descriptors {
    capacity: AtomicUsize,
    /// The cached files, in the order in which they were opened. Some may be closed already.
    open: Mutex<VecDeque<Weak<Descriptor>>>,
    /// Number of open files.
    count: AtomicUsize,
    /// A descriptor that is held only to be closed when the sync of a directory finds no other.
    spare: Mutex<Option<fs::File>>,
    /// Whether the lack of descriptors was logged.
    reported: AtomicBool,
    /// Each [`WriteGuarantee`] has a clone. `None` if the filesystem may need space for a write into an allocated range.
    guarantees: Option<Arc<()>>,
}

impl Descriptors {
    /// Creates a cache whose capacity is `1 / PART` of the process's limit of open files. `spare` is any open file.
    pub(super) fn new(spare: fs::File) -> Arc<Self> {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let capacity = AtomicUsize::new(usize::try_from(limit / PART).unwrap_or(usize::MAX).max(CAPACITY_MIN));
        Arc::new(Self {
            capacity,
            open: Mutex::default(),
            count: AtomicUsize::new(0),
            guarantees: crate::platform::writes_in_place(&spare).then(Arc::default),
            spare: Mutex::new(Some(spare)),
            reported: AtomicBool::new(false),
        })
    }

    /// Sets how many files may be open, and closes idle files over the new limit.
    pub(super) fn set_capacity(&self, capacity: usize) {
        self.capacity.store(capacity.max(CAPACITY_MIN), Ordering::Relaxed);
        self.trim();
    }

    /// Calls `open`. If the process is out of file descriptors, closes some segment files and retries.
    pub(super) fn with_room<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        for _ in 0..TRIES {
            match open() {
                Err(error) if lacks_descriptors(&error) && self.close(GIVE_UP, usize::MAX) > 0 => {}
                result => return result.inspect_err(|error| self.report(error)),
            }
        }
        open().inspect_err(|error| self.report(error))
    }

    /// Makes the names in the directory `path` durable.
    ///
    /// A lack of descriptors loses no data, so it should not count as a failed flush: that stops all writes to the log
    /// until a restart. The call then uses the place of the spare descriptor.
    pub(super) fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let open = || self.with_room(|| fs::File::open(path));
        // The first attempt holds the lock too. It could otherwise take the place that another thread has just freed.
        let mut spare = self.spare.lock();
        match open() {
            Err(error) if lacks_descriptors(&error) => {}
            opened => {
                drop(spare);
                let dir = opened?;
                let synced = crate::platform::sync_directory(&dir);
                // A connection or a segment may have taken the place of the spare descriptor at its last use.
                self.spare.lock().get_or_insert(dir);
                return synced;
            }
        }
        // The lock is held to the end, so that the flush threads take turns at the one place.
        *spare = None;
        let dir = spare.insert(open()?);
        crate::platform::sync_directory(dir)
    }

    /// Logs advice for the operator the first time that `error` shows that the process is out of descriptors.
    fn report(&self, error: &io::Error) {
        if !lacks_descriptors(error) || self.reported.swap(true, Ordering::Relaxed) {
            return;
        }
        let limit = getrlimit(Resource::Nofile).current;
        tracing::error!(
            %error, ?limit,
            "cannot open files, so appends are refused: the process has reached its limit of open files and connections. \
             Raise the limit (ulimit -n, LimitNOFILE= of systemd, --ulimit nofile= of a container) or close connections"
        );
    }

    /// Registers the newly opened `file`, and closes other files if the cache is over capacity.
    fn opened(&self, file: &Arc<Descriptor>) {
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        {
            let mut open = self.open.lock();
            open.push_back(Arc::downgrade(file));
            if open.len() > count.saturating_mul(2).max(CHECKS_MIN) {
                open.retain(|file| file.strong_count() > 0);
            }
        }
        self.trim();
    }

    /// Closes idle files if the cache is over capacity.
    fn trim(&self) {
        let surplus = self.count.load(Ordering::Relaxed).saturating_sub(self.capacity.load(Ordering::Relaxed));
        if surplus > 0 {
            self.close(surplus, surplus.saturating_mul(2).max(CHECKS_MIN));
        }
    }

    /// Closes up to `most` files that are not in use, beginning with those that were not used recently. Checks no more
    /// than `checks` files. Returns how many were closed.
    fn close(&self, most: usize, checks: usize) -> usize {
        let mut open = self.open.lock();
        let mut closed = 0;
        // Clock eviction, at most two passes: the first clears the `touched` flags, the second finds untouched files.
        for _ in 0..(open.len() * 2).min(checks) {
            if closed >= most {
                break;
            }
            let Some(weak) = open.pop_front() else { break };
            match weak.upgrade() {
                Some(file) if file.close_if_idle() => closed += 1,
                Some(_) => open.push_back(weak),
                None => {}
            }
        }
        closed
    }
}

/// Whether the process or the system has reached its limit of open files.
pub(super) fn lacks_descriptors(error: &io::Error) -> bool {
    [Errno::MFILE, Errno::NFILE].iter().any(|lacking| error.raw_os_error() == Some(lacking.raw_os_error()))
}

/// A file descriptor that is reopened on demand. It is open during an operation. Between two operations it may be
/// closed, if that was [allowed](Self::allow_closing).
#[derive(Debug)]
pub(super) struct Descriptor {
    /// The full path of the file, including the disk's root directory.
    path: PathBuf,
    read_only: bool,
    all: Arc<Descriptors>,
    closable: AtomicBool,
    slot: Mutex<Slot>,
    /// Whether the file was used since the last eviction pass of the descriptor cache.
    touched: AtomicBool,
    /// Whether the file may have dirty bytes that this handle has not flushed.
    changed: AtomicBool,
    /// The error of a failed flush, which every later flush repeats. Each flush holds this lock.
    ///
    /// The kernel reports a failed write-back once. Of two threads that flush the file, one would otherwise succeed.
    failure: Mutex<Option<Errno>>,
}

#[derive(Debug)]
struct Slot {
    file: Option<Arc<fs::File>>,
    /// Device and inode number of the file, recorded when it is closed. Reopening compares them, so that it never uses
    /// another file that has taken the same name.
    identity: Option<(u64, u64)>,
    /// Set the first time since the last flush that the cache closes the file while it is dirty.
    ///
    /// It keeps the closed descriptor's open file description alive, so that the next flush still sees its write-back
    /// errors.
    old: Option<OldDescription>,
}

impl Descriptor {
    pub(super) fn new(path: PathBuf, read_only: bool, file: fs::File, all: &Arc<Descriptors>) -> Arc<Self> {
        let slot = Slot { file: Some(Arc::new(file)), identity: None, old: None };
        Arc::new(Self {
            path,
            read_only,
            all: Arc::clone(all),
            closable: AtomicBool::new(false),
            slot: Mutex::new(slot),
            touched: AtomicBool::new(true),
            // Start as dirty: an earlier process may have written to the file without flushing it.
            changed: AtomicBool::new(true),
            failure: Mutex::default(),
        })
    }

    /// Lets the cache close the file between operations.
    pub(super) fn allow_closing(self: &Arc<Self>) {
        if !self.closable.swap(true, Ordering::Relaxed) {
            self.all.opened(self);
        }
    }

    /// Keeps the file open while the result lives. At most half of the cache is kept so.
    pub(super) fn keep_open(self: &Arc<Self>) -> Option<WriteGuarantee> {
        let most = self.all.capacity.load(Ordering::Relaxed) / 2;
        let counted = Arc::clone(self.all.guarantees.as_ref().filter(|all| Arc::strong_count(all) <= most)?);
        Some(Box::new((counted, self.file().ok()?)))
    }

    /// Returns the open file, reopening it if the cache has closed it.
    pub(super) fn file(self: &Arc<Self>) -> io::Result<Arc<fs::File>> {
        self.touched.store(true, Ordering::Relaxed);
        let mut slot = self.slot.lock();
        if let Some(file) = &slot.file {
            return Ok(Arc::clone(file));
        }
        let open = || open(&self.path, self.read_only);
        let file = Arc::new(self.all.with_room(open)?);
        if slot.identity != Some(identity(&file)?) {
            return Err(io::Error::new(io::ErrorKind::NotFound, "another file has its name"));
        }
        slot.file = Some(Arc::clone(&file));
        drop(slot);
        self.all.opened(self);
        Ok(file)
    }

    /// Runs `operation`, which modifies the file, and marks the file as dirty.
    pub(super) fn change<T>(self: &Arc<Self>, operation: impl FnOnce(&fs::File) -> io::Result<T>) -> io::Result<T> {
        let file = self.file()?;
        let result = operation(&file);
        // Set `changed` only after the operation. If it were set before, a concurrent flush could clear it although
        // that flush covered only a part of the change. `file` is still held here, so the cache cannot close the file
        // before the flag is set.
        self.changed.store(true, Ordering::Release);
        result
    }

    /// Makes everything written durable. `len` is the length of the file.
    pub(super) fn flush(&self, len: u64) -> io::Result<()> {
        let mut failure = self.failure.lock();
        if let Some(errno) = *failure {
            return Err(errno.into());
        }
        // A dirty file is open or has an old description, since `close_if_idle` decides under the same lock.
        let (file, old) = {
            let mut slot = self.slot.lock();
            self.changed.store(false, Ordering::Release);
            (slot.file.clone(), slot.old.take())
        };
        if crate::platform::is_temporary() {
            return Ok(());
        }
        // This is `fdatasync` on Linux, and `F_FULLFSYNC` on macOS, whose `fsync` leaves data in the disk's cache.
        let flushed = file.map_or(Ok(()), |file| file.sync_data());
        let flushed = flushed.and_then(|()| old.map_or(Ok(()), |old| old.flush(len)));
        flushed.inspect_err(|error| *failure = Some(Errno::from_io_error(error).unwrap_or(Errno::IO)))
    }

    /// Closes the file, unless it was used recently or an operation is under way. Returns whether it was closed.
    fn close_if_idle(&self) -> bool {
        if self.touched.swap(false, Ordering::Relaxed) {
            return false;
        }
        // Use `try_lock`: this very thread may hold the lock, if it is freeing a descriptor in order to open this file.
        let Some(mut slot) = self.slot.try_lock() else { return false };
        let Slot { file, identity: known, old } = &mut *slot;
        // A reference count of 1 means that no operation uses the file. No operation can start meanwhile, because it
        // must lock the slot to get a reference.
        let Some(open) = file.as_ref().filter(|open| Arc::strong_count(open) == 1) else { return false };
        if self.changed.load(Ordering::Acquire) && old.is_none() {
            *old = OldDescription::of(open).ok();
            if old.is_none() {
                return false;
            }
        }
        *known = known.or_else(|| identity(open).ok());
        if known.is_none() {
            return false;
        }
        *file = None;
        self.all.count.fetch_sub(1, Ordering::Relaxed);
        true
    }
}

impl MappedFile for Descriptor {
    fn open_file(&self) -> Option<Arc<fs::File>> {
        self.slot.try_lock()?.file.clone()
    }
}

impl Drop for Descriptor {
    fn drop(&mut self) {
        if *self.closable.get_mut() && self.slot.get_mut().file.is_some() {
            self.all.count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Opens a file for reading and, unless `read_only`, for writing.
pub(super) fn open(path: &Path, read_only: bool) -> io::Result<fs::File> {
    fs::File::options().read(true).write(!read_only).open(path)
}

fn identity(file: &fs::File) -> io::Result<(u64, u64)> {
    let metadata = file.metadata()?;
    Ok((metadata.dev(), metadata.ino()))
}
