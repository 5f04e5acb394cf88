//! The calls that only Linux has, each with a portable form for development on macOS.
//!
//! A debug build on Linux uses the portable forms if the variable `PORTABLE_MILLRACE` is set, so that tests run them.
//! Two calls need `unsafe`, and are therefore in `disk/mmap.rs`.

#[cfg(target_os = "linux")]
mod linux;
mod portable;

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Whether the calls of Linux are used.
#[must_use]
pub fn is_linux() -> bool {
    static IS_PORTABLE: LazyLock<bool> = LazyLock::new(|| std::env::var_os("PORTABLE_MILLRACE").is_some());
    cfg!(target_os = "linux") && !(cfg!(debug_assertions) && *IS_PORTABLE)
}

static IS_TEMPORARY: AtomicBool = AtomicBool::new(false);

/// Declares that the data of this process end with it, as those of `millrace dev` do. From now on, a flush only leaves
/// bytes in the page cache, and a file takes no space before it is written.
pub fn make_temporary() {
    IS_TEMPORARY.store(true, Ordering::Relaxed);
}

pub(crate) fn is_temporary() -> bool {
    IS_TEMPORARY.load(Ordering::Relaxed)
}

/// Makes the names in a directory durable.
pub(crate) fn sync_directory(directory: &File) -> io::Result<()> {
    if is_temporary() { Ok(()) } else { directory.sync_all() }
}

/// A filesystem that writes changed blocks to new places. Any write can need space there, even into an allocated range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux tells the type of a filesystem"))]
pub(crate) enum CopyOnWrite {
    /// An allocation holds space for the first write of each block.
    Btrfs,
    /// An allocation holds no space at all.
    Zfs,
}

/// Declares functions that exist in both submodules.
macro_rules! calls {
    ($($(#[$doc:meta])* $visible:vis fn $name:ident($($argument:ident: $kind:ty),*) -> $result:ty;)*) => {$(
        $(#[$doc])*
        $visible fn $name($($argument: $kind),*) -> $result {
            #[cfg(target_os = "linux")]
            if is_linux() {
                return linux::$name($($argument),*);
            }
            portable::$name($($argument),*)
        }
    )*};
}

calls! {
    /// Grows a file that ends at the start of `range`. Fails with `EOPNOTSUPP` where that needs a write.
    pub(crate) fn allocate(file: &File, range: &Range<u64>) -> io::Result<()>;
    /// Returns the filesystem of `file`, if it is known to copy on write.
    pub(crate) fn copy_on_write(file: &File) -> Option<CopyOnWrite>;
    /// Zeroes a range without writing it. Fails with `EOPNOTSUPP` where that is impossible.
    pub(crate) fn zero_range(file: &File, range: &Range<u64>) -> io::Result<()>;
    /// Returns a text that changes whenever the machine starts.
    pub(crate) fn boot() -> io::Result<String>;
    /// Returns a text that changes when the filesystem of `root` is mounted anew, and so loses its page cache.
    pub(crate) fn mount_instance(root: &Path) -> String;
    /// Returns why flushes below `root` make nothing durable, if its mount shows a reason.
    pub(crate) fn missing_durability(root: &Path) -> Option<&'static str>;
    /// Returns whether the files below `root` take memory instead of a disk.
    pub(crate) fn is_in_memory(root: &Path) -> bool;
    /// Returns whether the filesystem of `file` is known to need no space for a write into an allocated range.
    pub(crate) fn writes_in_place(file: &File) -> bool;
    /// Opens `file` again, for writes that bypass the page cache, if its filesystem is known to suit them.
    pub(crate) fn open_direct(file: &File) -> Option<File>;
    /// Opens a file below `/proc`.
    pub fn open_proc(path: &str) -> io::Result<File>;
    /// Returns for each socket whether the other end has closed it. The portable form may miss a close behind unread bytes.
    pub fn closed(sockets: &[BorrowedFd<'_>]) -> Vec<bool>;
    /// Ends a TCP connection whose data stay unacknowledged for `time`.
    pub fn set_user_timeout(socket: BorrowedFd<'_>, time: Duration) -> io::Result<()>;
    /// Makes this process the parent of all orphans among its descendants.
    pub fn adopt_orphans() -> io::Result<()>;
    /// Reads the address of a Unix socket: a path, or `@` and an abstract name.
    pub fn unix_address(text: &OsStr) -> io::Result<SocketAddr>;
}

/// Reads a file below `/proc`.
pub fn read_proc(path: &str) -> io::Result<String> {
    let mut bytes = Vec::new();
    io::Read::read_to_end(&mut open_proc(path)?, &mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn both_forms_tell_a_closed_socket_from_a_silent_and_a_busy_one() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let pair = || (TcpStream::connect(listener.local_addr().unwrap()).unwrap(), listener.accept().unwrap().0);
        let (_open, silent) = pair();
        let (mut writer, busy) = pair();
        let (gone, left) = pair();
        writer.write_all(b"x").unwrap();
        gone.shutdown(std::net::Shutdown::Both).unwrap();
        assert_eq!([&busy, &left].map(|socket| socket.peek(&mut [0]).unwrap()), [1, 0]);
        for form in [closed, portable::closed] {
            assert_eq!(form(&[silent.as_fd(), busy.as_fd(), left.as_fd()]), [false, false, true]);
        }
    }
}
