//! One open file of the real disk.

use std::fs;
use std::io;
use std::io::IoSlice;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::io::{Errno, pwritev};
use smallvec::SmallVec;

use super::descriptors::Descriptor;
use super::mapping_slot::MappingSlot;
use super::mmap::{self, Mapping};
use super::{CacheStamp, DiskError, File, WriteGuarantee};

/// Maximum number of slices in one `pwritev` (`UIO_MAXIOV`).
const MAX_PARTS: usize = 1024;
/// The bytes that [`File::read`] counts as touched. A longer read may ask for far more than it uses, and first asks
/// whether its pages are in memory, which counts them.
const READ_TOUCHES: usize = 64 << 10;
/// A buffer of zeros, used to zero small ranges and where the filesystem does not support `fallocate`.
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];

#[derive(Debug)]
pub(super) struct RealFile {
    path: PathBuf,
    descriptor: Arc<Descriptor>,
    len: AtomicU64,
    map_len: u64,
    map: Arc<MappingSlot>,
    /// Serialises changes of the length. Reads and writes do not lock it.
    resize: Mutex<()>,
    /// A second descriptor for [`File::write_blocks`], from its first call on.
    direct: OnceLock<Option<fs::File>>,
}

impl RealFile {
    pub(super) fn new(path: &Path, descriptor: Arc<Descriptor>, len: u64, map_len: u64) -> Self {
        let path = path.to_owned();
        Self {
            path,
            descriptor,
            len: AtomicU64::new(len),
            map_len,
            map: Arc::default(),
            resize: Mutex::default(),
            direct: OnceLock::new(),
        }
    }

    fn failed(&self, operation: &'static str) -> impl Fn(io::Error) -> DiskError + '_ {
        move |error| DiskError::io(&self.path, operation, error)
    }

    fn check_range(&self, pos: u64, len: u64) -> Result<(), DiskError> {
        let file_len = self.len();
        if pos.checked_add(len).is_some_and(|end| end <= file_len) {
            return Ok(());
        }
        Err(DiskError::OutOfRange { path: self.path.clone(), pos, len, file_len })
    }

    fn map(&self) -> Result<Arc<Mapping>, DiskError> {
        let len = usize::try_from(self.map_len.max(self.len()))
            .map_err(|error| self.failed("mmap")(io::Error::new(io::ErrorKind::InvalidInput, error)))?;
        let file = self.descriptor.file().map_err(self.failed("mmap"))?;
        let owner = Arc::downgrade(&self.descriptor);
        let explained = |error: io::Error| match Errno::from_io_error(&error) {
            Some(Errno::NODEV) => io::Error::other(
                "this filesystem cannot map files, as FUSE with direct_io and some shared folders of virtual machines \
                 cannot; put the data directory on a local disk or volume",
            ),
            _ => error,
        };
        Mapping::new(&file, owner, len, &self.path).map_err(explained).map_err(self.failed("mmap"))
    }

    /// Returns a mapping that covers `range`, of which the caller touches at most the first `touches` bytes.
    fn mapped_range(&self, range: &Range<u64>, touches: usize) -> Result<(Arc<Mapping>, Range<usize>), DiskError> {
        self.check_range(range.start, range.end.saturating_sub(range.start))?;
        // An end that does not fit into a `usize` lies in a file that cannot be mapped.
        let within = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
        let range = within(range.start)..within(range.end);
        let touched = range.start..range.end.min(range.start.saturating_add(touches));
        Ok((self.map.get(range.end, &touched, || self.map())?, range))
    }
}

/// Writes `parts` one after the other, beginning at `at`.
fn write_all(file: &fs::File, mut at: u64, parts: &[&[u8]]) -> io::Result<()> {
    for chunk in parts.chunks(MAX_PARTS) {
        let mut slices: SmallVec<[IoSlice<'_>; 8]> = chunk.iter().map(|part| IoSlice::new(part)).collect();
        let mut left = &mut slices[..];
        // Advancing by 0 drops leading empty slices. If all are empty, `pwritev` would return 0, which the loop treats
        // as `WriteZero`.
        IoSlice::advance_slices(&mut left, 0);
        while !left.is_empty() {
            let written = retry(|| pwritev(file, left, at))?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            at += written as u64;
            IoSlice::advance_slices(&mut left, written);
        }
    }
    Ok(())
}

/// Writes zeros to `range`, and grows the file if necessary.
fn write_zeros(file: &fs::File, range: Range<u64>) -> io::Result<()> {
    let mut pos = range.start;
    while pos < range.end {
        let len = usize::try_from(range.end - pos).unwrap_or(usize::MAX).min(ZEROS.len());
        file.write_all_at(&ZEROS[..len], pos)?;
        pos += len as u64;
    }
    Ok(())
}

/// Allocates or zeroes `range` with `fallocate`. If that is unsupported, writes zeros, as posix_fallocate does.
fn or_write_zeros(allocated: io::Result<()>, file: &fs::File, range: Range<u64>) -> io::Result<()> {
    // The two codes differ on macOS.
    match allocated {
        Err(error) if [Some(Errno::OPNOTSUPP), Some(Errno::NOTSUP)].contains(&Errno::from_io_error(&error)) => {
            write_zeros(file, range)
        }
        result => result,
    }
}

impl File for RealFile {
    fn path(&self) -> &Path {
        &self.path
    }

    fn len(&self) -> u64 {
        self.len.load(Ordering::Acquire)
    }

    fn is_sparse(&self) -> bool {
        let metadata = self.descriptor.file().and_then(|file| file.metadata());
        metadata.is_ok_and(|metadata| metadata.blocks().saturating_mul(512) < metadata.len())
    }

    fn allocate(&self, len: u64) -> Result<(), DiskError> {
        let _resize = self.resize.lock();
        let old = self.len();
        if len <= old {
            return Ok(());
        }
        let allocated = self.descriptor.change(|file| {
            if crate::platform::is_temporary() {
                return file.set_len(len);
            }
            let allocated = crate::platform::allocate(file, &(old..len));
            or_write_zeros(allocated, file, old..len).inspect_err(|_| {
                // A failed allocation may have grown the file partway, so shrink it back to free that space. No records
                // are lost: this is the file's only handle, and it never wrote beyond `old`.
                let _ = file.set_len(old);
            })
        });
        allocated.map_err(self.failed("fallocate"))?;
        self.len.store(len, Ordering::Release);
        Ok(())
    }

    fn write_at(&self, pos: u64, parts: &[&[u8]]) -> Result<(), DiskError> {
        let total = parts.iter().map(|part| part.len() as u64).sum();
        self.check_range(pos, total)?;
        // A file that cannot be opened again is unchanged, so that must not look like a failed write.
        let _open = self.descriptor.file().map_err(self.failed("open"))?;
        self.descriptor.change(|file| write_all(file, pos, parts)).map_err(self.failed("pwritev"))
    }

    fn write_blocks(&self, pos: u64, blocks: &[u8]) -> Result<(), DiskError> {
        self.check_range(pos, blocks.len() as u64)?;
        let file = self.descriptor.file().map_err(self.failed("open"))?;
        let Some(direct) = self.direct.get_or_init(|| crate::platform::open_direct(&file)) else {
            return self.write_at(pos, &[blocks]);
        };
        match self.descriptor.change(|_| direct.write_all_at(blocks, pos)) {
            // The bytes are not aligned, or the device has blocks above `BLOCK`.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::INVAL) => self.write_at(pos, &[blocks]),
            written => written.map_err(self.failed("pwrite")),
        }
    }

    fn read(&self, pos: u64, len: usize) -> Result<Bytes, DiskError> {
        self.check_range(pos, len as u64)?;
        if len == 0 {
            return Ok(Bytes::new());
        }
        let (mapping, range) = self.mapped_range(&(pos..pos + len as u64), READ_TOUCHES)?;
        mapping.bytes(range).ok_or_else(|| self.failed("mmap")(io::ErrorKind::InvalidInput.into()))
    }

    fn copy(&self, range: Range<u64>) -> Result<Bytes, DiskError> {
        let len = range.end.saturating_sub(range.start);
        self.check_range(range.start, len)?;
        let mut bytes = vec![0; usize::try_from(len).unwrap_or(usize::MAX)];
        let file = self.descriptor.file().map_err(self.failed("open"))?;
        file.read_exact_at(&mut bytes, range.start).map_err(self.failed("pread"))?;
        Ok(bytes.into())
    }

    fn zero(&self, range: Range<u64>) -> Result<(), DiskError> {
        let len = range.end.saturating_sub(range.start);
        self.check_range(range.start, len)?;
        let zeroed = self.descriptor.change(|file| {
            if len <= ZEROS.len() as u64 {
                return write_zeros(file, range);
            }
            or_write_zeros(crate::platform::zero_range(file, &range), file, range)
        });
        zeroed.map_err(self.failed("fallocate"))
    }

    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        let _resize = self.resize.lock();
        if len >= self.len() {
            return Ok(());
        }
        // Reads are checked against `self.len`. Lower it before shrinking the file, so that a concurrent read cannot
        // touch a removed page and raise SIGBUS.
        let old = self.len.swap(len, Ordering::AcqRel);
        self.descriptor.change(|file| file.set_len(len)).map_err(|error| {
            self.len.store(old, Ordering::Release);
            self.failed("ftruncate")(error)
        })
    }

    fn flush(&self) -> Result<(), DiskError> {
        self.descriptor.flush(self.len()).map_err(self.failed("fdatasync"))
    }

    fn write_back(&self, range: Range<u64>) {
        // Early write-back is only an optimisation, so it is skipped if the file cannot be reopened. The next flush
        // reports any I/O error.
        if !crate::platform::is_temporary()
            && let Ok(file) = self.descriptor.file()
        {
            mmap::write_back(&file, &range);
        }
    }

    fn warm(&self, range: Range<u64>) -> Result<(), DiskError> {
        if range.is_empty() {
            return Ok(());
        }
        let (mapping, mapped) = self.mapped_range(&range, usize::MAX)?;
        let Err(error) = mapping.populate(mapped) else { return Ok(()) };
        if error.raw_os_error() != Some(Errno::INVAL.raw_os_error()) {
            return Err(self.failed("madvise")(error));
        }
        // `EINVAL`: macOS and Linux before 5.14 have no `MADV_POPULATE_READ`. Fill the page cache with `pread` instead.
        let file = self.descriptor.file().map_err(self.failed("open"))?;
        let mut buffer = vec![0; 64 << 10];
        let mut pos = range.start;
        while pos < range.end {
            let len = usize::try_from(range.end - pos).unwrap_or(usize::MAX).min(buffer.len());
            file.read_exact_at(&mut buffer[..len], pos).map_err(self.failed("pread"))?;
            pos += len as u64;
        }
        Ok(())
    }

    fn guarantee_writes(&self) -> Option<WriteGuarantee> {
        self.descriptor.keep_open()
    }

    fn allow_closing(&self) {
        self.descriptor.allow_closing();
    }

    fn is_resident(&self, range: Range<u64>) -> bool {
        if range.is_empty() {
            return true;
        }
        let found = self.mapped_range(&range, usize::MAX);
        found.is_ok_and(|(mapping, mapped)| mapping.is_resident(mapped).unwrap_or(false))
    }

    fn cache_stamp(&self) -> Option<CacheStamp> {
        let metadata = self.descriptor.file().and_then(|file| file.metadata()).ok()?;
        let change = (metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
        Some(CacheStamp { change, taken: std::time::Instant::now() })
    }
}

/// Repeats a system call that was interrupted by a signal.
pub(super) fn retry<T>(mut call: impl FnMut() -> rustix::io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(rustix::io::Errno::INTR) => {}
            result => return result.map_err(io::Error::from),
        }
    }
}
