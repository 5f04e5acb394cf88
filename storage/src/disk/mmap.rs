//! Read-only shared mappings of files, and the handler that logs the name of the file when a mapped page cannot be
//! read.
//!
//! This is the only file with `unsafe`. A mapping returns byte slices that `pwrite` calls of other threads could
//! change. The slices are sound nevertheless, because of the contract of [`super::File::read`]: bytes are only read
//! when no thread writes to them any more, and the file is never truncated below bytes that a reader holds.
//!
//! A page that the device cannot read raises SIGBUS in the reading thread. A load cannot return an error, so the
//! handler writes the name of the file to standard error and ends the process. It finds the name in a static table of
//! mapped ranges. It only loads atomics and calls `write(2)`, which is async-signal-safe.

#![allow(unsafe_code)]

use std::fs;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicPtr, AtomicUsize, Ordering};
use std::sync::{Arc, Once, OnceLock, Weak};

use bytes::Bytes;
use memmap2::{MmapOptions, MmapRaw};
use parking_lot::Mutex;

use super::send::{self, MappedFile};
use super::touched::Touched;
use crate::platform::is_linux;

/// Number of mappings in the table: more than the default limit of Linux, 65,530 per process.
const SLOTS: usize = 1 << 16;
/// Maximum bytes of a file name in the mapping table. A longer path keeps only its end.
const NAME_BYTES: usize = 256;
/// Exit status after a read fault: the one that a shell shows for a process killed by SIGBUS.
const EXIT_STATUS: i32 = 128 + libc::SIGBUS;

/// A file path in a fixed buffer, which the SIGBUS handler can print.
struct Name {
    bytes: [u8; NAME_BYTES],
    len: usize,
}

/// A mapped range of addresses and the name of its file. `start == 0` means that the slot is free.
struct Slot {
    start: AtomicUsize,
    end: AtomicUsize,
    name: AtomicPtr<Name>,
}

static TABLE: [Slot; SLOTS] = [const {
    Slot { start: AtomicUsize::new(0), end: AtomicUsize::new(0), name: AtomicPtr::new(std::ptr::null_mut()) }
}; SLOTS];
/// Slots at or above this index were never used, so the SIGBUS handler stops its search here.
static USED: AtomicUsize = AtomicUsize::new(0);
/// Indexes of released slots in the mapping table, ready for reuse.
static FREE: Mutex<Vec<usize>> = Mutex::new(Vec::new());
/// Number of mappings, including those that did not fit into the table.
static MAPPED: AtomicUsize = AtomicUsize::new(0);
/// The previous action for SIGBUS: usually the handler of the standard library.
static PREVIOUS: OnceLock<libc::sigaction> = OnceLock::new();
static INSTALL: Once = Once::new();

/// Number of files mapped by this process; Linux allows 65,530 mappings by default (`vm.max_map_count`).
#[must_use]
pub fn mapped_count() -> usize {
    MAPPED.load(Ordering::Relaxed)
}

/// Records `range` and its file name for the SIGBUS handler. Returns the slot, or `None` if the table is full; the
/// handler then cannot name this file.
fn register(range: Range<usize>, path: &Path) -> Option<usize> {
    let slot = FREE.lock().pop().or_else(|| {
        USED.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |used| (used < SLOTS).then_some(used + 1)).ok()
    })?;
    let text = path.as_os_str().as_encoded_bytes();
    let kept = &text[text.len().saturating_sub(NAME_BYTES)..];
    let mut name = Box::new(Name { bytes: [0; NAME_BYTES], len: kept.len() });
    name.bytes[..kept.len()].copy_from_slice(kept);
    TABLE[slot].name.store(Box::into_raw(name), Ordering::Relaxed);
    TABLE[slot].end.store(range.end, Ordering::Relaxed);
    TABLE[slot].start.store(range.start, Ordering::Release);
    Some(slot)
}

/// Frees a mapping's slot in the table. Call this before unmapping, while no new mapping can reuse the address range.
fn release(slot: usize) {
    TABLE[slot].start.store(0, Ordering::Release);
    TABLE[slot].end.store(0, Ordering::Release);
    let name = TABLE[slot].name.swap(std::ptr::null_mut(), Ordering::AcqRel);
    if !name.is_null() {
        // SAFETY: the pointer came from `Box::into_raw` in `register` and the swap took it out exactly once. The SIGBUS
        // handler reads this name only while a thread reads from this slot's mapping. No thread does that now, because
        // this function runs only when the mapping is dropped.
        drop(unsafe { Box::from_raw(name) });
    }
    FREE.lock().push(slot);
}

/// A file mapped for reading. Dropping it unmaps.
#[derive(Debug)]
pub(crate) struct Mapping {
    raw: MmapRaw,
    slot: Option<usize>,
    touched: Touched,
}

impl Mapping {
    /// Maps the first `len` bytes of `file`. `len` may exceed the file's length, but bytes past the end of the file
    /// must not be read. `owner` supplies the file when mapped bytes are sent to a socket.
    pub(super) fn new(file: &fs::File, owner: Weak<dyn MappedFile>, len: usize, path: &Path) -> io::Result<Arc<Self>> {
        let raw = MmapOptions::new().len(len).map_raw_read_only(file)?;
        let start = raw.as_ptr() as usize;
        let slot = register(start..start + raw.len(), path);
        send::mapped(start, raw.len(), owner);
        MAPPED.fetch_add(1, Ordering::Relaxed);
        Ok(Arc::new(Self { raw, slot, touched: Touched::new(len) }))
    }

    pub(super) const fn touched(&self) -> &Touched {
        &self.touched
    }

    /// Takes the pages out of the process's page tables. They stay in the page cache, where the next read finds them.
    pub(super) fn drop_pages(&self) {
        // SAFETY: the mapping is shared and read-only, so it has no private copies to lose. A reader that holds bytes
        // of it gets the same bytes from the file again.
        let _they_stay_mapped = unsafe { self.raw.unchecked_advise(memmap2::UncheckedAdvice::DontNeed) };
    }

    /// Length of the mapping, which may be more than that of the file.
    pub(crate) fn len(&self) -> usize {
        self.raw.len()
    }

    /// Returns the bytes in `range`, or `None` if the range exceeds the mapping. The result keeps the mapping alive.
    /// The caller must have checked that the range lies within the file.
    pub(crate) fn bytes(self: &Arc<Self>, range: Range<usize>) -> Option<Bytes> {
        if range.start > range.end || range.end > self.raw.len() {
            return None;
        }
        Some(Bytes::from_owner(MappedSlice { mapping: Arc::clone(self), range }))
    }

    /// Loads the pages of `range` into memory. An unreadable page returns an error instead of raising SIGBUS.
    pub(crate) fn populate(&self, range: Range<usize>) -> io::Result<()> {
        match range {
            #[cfg(target_os = "linux")]
            range if is_linux() => self.raw.advise_range(memmap2::Advice::PopulateRead, range.start, range.len()),
            _ => Err(rustix::io::Errno::INVAL.into()),
        }
    }

    /// Whether every page of `range` is in memory.
    pub(crate) fn is_resident(&self, range: Range<usize>) -> io::Result<bool> {
        const CHUNK_PAGES: usize = 256;
        // rustix reads the size from the auxiliary vector itself, and gives 0 under an emulator or an explicit loader.
        // SAFETY: the call takes no pointer and changes nothing.
        let page = usize::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).map_err(io::Error::other)?;
        let mut at = range.start / page * page;
        let end = range.end.min(self.raw.len());
        let mut pages = [0_u8; CHUNK_PAGES];
        while at < end {
            let len = (end - at).min(CHUNK_PAGES * page);
            // SAFETY: `at` is page aligned and `at + len` is inside the mapping, which `self` keeps alive; the vector
            // has a byte for each of the at most CHUNK_PAGES pages of `len` bytes.
            let result = unsafe { libc::mincore(self.raw.as_mut_ptr().add(at).cast(), len, pages.as_mut_ptr().cast()) };
            if result != 0 {
                return Err(io::Error::last_os_error());
            }
            if pages[..len.div_ceil(page)].iter().any(|state| state & 1 == 0) {
                return Ok(false);
            }
            at += len;
        }
        Ok(true)
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        if let Some(slot) = self.slot {
            release(slot);
        }
        send::unmapped(self.raw.as_ptr() as usize);
        MAPPED.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Keeps an open file description alive after its descriptor was closed. The kernel tracks per description which
/// write-back errors it has reported.
#[derive(Debug)]
pub(super) struct OldDescription(MmapRaw);

impl OldDescription {
    /// Keeps the open file description of `file` alive. `file` must be open for writing. Only on Linux does `msync`
    /// make data durable, so elsewhere a dirty file stays open.
    pub(super) fn of(file: &fs::File) -> io::Result<Self> {
        if !is_linux() {
            return Err(io::ErrorKind::Unsupported.into());
        }
        MmapOptions::new().len(1).map_raw_read_only(file).map(Self)
    }

    /// Flushes the first `len` bytes of the file through the old description. The kernel runs `msync` as an `fdatasync`
    /// of the mapped range. It reports any write-back error since the description was opened or last flushed.
    #[cfg_attr(not(target_os = "linux"), allow(unused_mut))]
    pub(super) fn flush(mut self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len.max(1)).map_err(io::Error::other)?;
        #[cfg(target_os = "linux")]
        // SAFETY: no code reads this mapping or holds its address, so it may move and reach beyond the file.
        unsafe { self.0.remap(len, memmap2::RemapOptions::new().may_move(true)) }?;
        self.0.flush_range(0, len)
    }
}

/// Asks the kernel to begin writing the dirty pages of `range`, without waiting for them. The next flush reports a
/// failure.
#[cfg(target_os = "linux")]
pub(super) fn write_back(file: &fs::File, range: &Range<u64>) {
    use std::os::fd::AsRawFd;
    if !is_linux() {
        return;
    }
    let offset = |at: u64| libc::off64_t::try_from(at).unwrap_or(libc::off64_t::MAX);
    let from = offset(range.start);
    let len = offset(range.end.saturating_sub(range.start));
    // SAFETY: the call takes no pointer, and the descriptor is open for as long as `file` is borrowed.
    let _reported_by_a_flush =
        unsafe { libc::sync_file_range(file.as_raw_fd(), from, len, libc::SYNC_FILE_RANGE_WRITE) };
}

#[cfg(not(target_os = "linux"))]
pub(super) fn write_back(_: &fs::File, _: &Range<u64>) {}

/// Owner of the bytes handed out by [`Mapping::bytes`].
struct MappedSlice {
    mapping: Arc<Mapping>,
    range: Range<usize>,
}

impl AsRef<[u8]> for MappedSlice {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: `Mapping::bytes` checked that the range is inside the mapping, and the `Arc` keeps it mapped. By the
        // contract of `File::read` nobody writes to these bytes any more and the file is not truncated below them.
        unsafe { std::slice::from_raw_parts(self.mapping.raw.as_ptr().add(self.range.start), self.range.len()) }
    }
}

/// Installs the handler for read faults, once per process; later calls do nothing.
pub(crate) fn install_fault_handler() -> io::Result<()> {
    let mut outcome = Ok(());
    INSTALL.call_once(|| {
        // SAFETY: both structures are plain data for which zero is a valid value; `on_fault` has the signature that
        // SA_SIGINFO demands and calls only async-signal-safe functions. The first `sigaction` call only queries the
        // old action, so `PREVIOUS` is set before `on_fault` is installed and can need it.
        unsafe {
            let mut previous: libc::sigaction = std::mem::zeroed();
            if libc::sigaction(libc::SIGBUS, std::ptr::null(), &raw mut previous) != 0 {
                outcome = Err(io::Error::last_os_error());
                return;
            }
            let _ = PREVIOUS.set(previous);
            let mut action: libc::sigaction = std::mem::zeroed();
            let handler: extern "C" fn(libc::c_int, *mut libc::siginfo_t, *mut libc::c_void) = on_fault;
            action.sa_sigaction = handler as libc::sighandler_t;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            libc::sigemptyset(&raw mut action.sa_mask);
            if libc::sigaction(libc::SIGBUS, &raw const action, std::ptr::null_mut()) != 0 {
                outcome = Err(io::Error::last_os_error());
            }
        }
    });
    outcome
}

/// Maximum time that the SIGBUS handler waits for standard error to become writable (it may be a full pipe), in
/// milliseconds.
const TIMEOUT: libc::c_int = 1000;

/// Writes `text` to standard error, ignoring failures. Gives up if standard error stays blocked, so that a stuck reader
/// of the pipe cannot keep the process from exiting.
fn write_stderr(text: &[u8]) {
    let mut room = libc::pollfd { fd: libc::STDERR_FILENO, events: libc::POLLOUT, revents: 0 };
    // SAFETY: `poll` and `write` are async-signal-safe; `poll` is given one valid entry, and `write` reads `text.len()`
    // bytes from a valid slice.
    unsafe {
        if libc::poll(&raw mut room, 1, TIMEOUT) == 1 {
            libc::write(libc::STDERR_FILENO, text.as_ptr().cast(), text.len());
        }
    }
}

/// The SIGBUS handler. If the address is in a mapping, it writes the name of the file and ends the process. Otherwise
/// it runs the previous action.
extern "C" fn on_fault(signal: libc::c_int, info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    // SAFETY: with SA_SIGINFO the kernel passes a valid siginfo, and SIGBUS carries an address.
    let address = unsafe { (*info).si_addr() } as usize;
    for slot in &TABLE[..USED.load(Ordering::Relaxed).min(SLOTS)] {
        let start = slot.start.load(Ordering::Acquire);
        if start == 0 || address < start || address >= slot.end.load(Ordering::Relaxed) {
            continue;
        }
        // SAFETY: the faulting thread is reading from this mapping, so the mapping is alive and `release` has not run
        // for its slot. The name is therefore valid: `register` stores it before it publishes `start`.
        if let Some(name) = unsafe { slot.name.load(Ordering::Acquire).as_ref() } {
            write_stderr(b"millrace: read fault (SIGBUS) in ");
            write_stderr(&name.bytes[..name.len]);
            write_stderr(
                b": the disk did not deliver a mapped page, or another program truncated the file; stopping\n",
            );
            // SAFETY: `_exit` is async-signal-safe and does not return.
            unsafe { libc::_exit(EXIT_STATUS) };
        }
    }
    resume_previous(signal, info, context);
}

/// Runs the action that was installed before this handler.
fn resume_previous(signal: libc::c_int, info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    let previous = PREVIOUS.get();
    match previous {
        Some(action)
            if action.sa_flags & libc::SA_SIGINFO != 0
                && action.sa_sigaction != libc::SIG_DFL
                && action.sa_sigaction != libc::SIG_IGN =>
        {
            // SAFETY: with SA_SIGINFO set the stored address is a handler of this signature.
            let handler: extern "C" fn(libc::c_int, *mut libc::siginfo_t, *mut libc::c_void) =
                unsafe { std::mem::transmute(action.sa_sigaction) };
            handler(signal, info, context);
        }
        _ => {
            // SAFETY: both calls are async-signal-safe. With the default action the faulting instruction raises the
            // signal again on return and the kernel ends the process.
            unsafe { libc::signal(signal, libc::SIG_DFL) };
        }
    }
}
