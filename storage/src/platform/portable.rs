//! The forms that need no more than POSIX.

use std::ffi::OsStr;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};

use super::CopyOnWrite;

/// On macOS, rustix adds the whole new length to the blocks that a file has. That is right only for an empty file.
pub(super) fn allocate(file: &File, range: &Range<u64>) -> io::Result<()> {
    if range.start > 0 {
        return Err(Errno::OPNOTSUPP.into());
    }
    Ok(rustix::io::retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, range.end))?)
}

pub(super) fn copy_on_write(_: &File) -> Option<CopyOnWrite> {
    None
}

pub(super) fn zero_range(_: &File, _: &Range<u64>) -> io::Result<()> {
    Err(Errno::OPNOTSUPP.into())
}

/// Without the id of macOS, each process counts as a new boot. The broker then relies only on flushed records.
pub(super) fn boot() -> io::Result<String> {
    static BOOT: LazyLock<String> = LazyLock::new(|| {
        let output = Command::new("/usr/sbin/sysctl").args(["-n", "kern.bootsessionuuid"]).output().ok();
        let id = output.filter(|output| output.status.success()).and_then(|it| String::from_utf8(it.stdout).ok());
        id.filter(|id| !id.trim().is_empty()).unwrap_or_else(|| format!("process-{:x}", RandomState::new().hash_one(0)))
    });
    Ok(BOOT.clone())
}

pub(super) fn mount_instance(_: &Path) -> String {
    String::new()
}

pub(super) fn missing_durability(_: &Path) -> Option<&'static str> {
    None
}

pub(super) fn is_in_memory(_: &Path) -> bool {
    false
}

pub(super) fn open_direct(_: &File) -> Option<File> {
    None
}

pub(super) fn open_proc(_: &str) -> io::Result<File> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux has /proc"))
}

/// Returns the present events of each socket. A poll that fails has none.
pub(super) fn polled(sockets: &[BorrowedFd<'_>], wanted: PollFlags) -> Vec<PollFlags> {
    let mut handles: Vec<PollFd<'_>> = sockets.iter().map(|socket| PollFd::new(socket, wanted)).collect();
    let is_polled = poll(&mut handles, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })).is_ok();
    handles.iter().map(|handle| if is_polled { handle.revents() } else { PollFlags::empty() }).collect()
}

pub(super) fn closed(sockets: &[BorrowedFd<'_>]) -> Vec<bool> {
    let is_at_end = |socket| matches!(recv(socket, &mut [0_u8; 1], RecvFlags::PEEK | RecvFlags::DONTWAIT), Ok((0, _)));
    let is_closed = |(socket, events): (_, PollFlags)| {
        events.intersects(PollFlags::HUP | PollFlags::ERR) || events.contains(PollFlags::IN) && is_at_end(socket)
    };
    sockets.iter().zip(polled(sockets, PollFlags::IN)).map(is_closed).collect()
}

/// The keepalives of the sessions notice a dead peer too.
pub(super) fn set_user_timeout(_: BorrowedFd<'_>, _: Duration) -> io::Result<()> {
    Ok(())
}

pub(super) fn adopt_orphans() -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux can stop all processes of a command; use --acquire"))
}

pub(super) fn unix_address(text: &OsStr) -> io::Result<SocketAddr> {
    SocketAddr::from_pathname(text)
}

pub(super) fn writes_in_place(_: &File) -> bool {
    false
}
