//! The calls of Linux.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rustix::event::PollFlags;
use rustix::fs::{AtFlags, CWD, FallocateFlags, StatxFlags, fallocate, statx};

use super::CopyOnWrite;
use super::portable::polled;

pub(super) fn allocate(file: &File, range: &Range<u64>) -> io::Result<()> {
    Ok(rustix::io::retry_on_intr(|| fallocate(file, FallocateFlags::empty(), range.start, range.end - range.start))?)
}

pub(super) fn copy_on_write(file: &File) -> Option<CopyOnWrite> {
    // The type of the number differs between targets.
    match rustix::fs::fstatfs(file).ok()?.f_type as u32 {
        0x9123_683e => Some(CopyOnWrite::Btrfs),
        0x2fc1_2fc1 => Some(CopyOnWrite::Zfs),
        _ => None,
    }
}

pub(super) fn zero_range(file: &File, range: &Range<u64>) -> io::Result<()> {
    let flags = FallocateFlags::ZERO_RANGE | FallocateFlags::KEEP_SIZE;
    Ok(rustix::io::retry_on_intr(|| fallocate(file, flags, range.start, range.end - range.start))?)
}

/// Some sandboxes hide the id. Each process then counts as a new boot.
pub(super) fn boot() -> io::Result<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").or_else(|_| super::portable::boot())
}

pub(super) fn open_proc(path: &str) -> io::Result<File> {
    File::open(Path::new("/proc").join(path))
}

pub(super) fn open_direct(file: &File) -> Option<File> {
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    writes_in_place(file).then(|| File::options().write(true).custom_flags(libc::O_DIRECT).open(path).ok())?
}

pub(super) fn closed(sockets: &[BorrowedFd<'_>]) -> Vec<bool> {
    // The kernel also reports errors and resets, although they are not asked for.
    polled(sockets, PollFlags::RDHUP).into_iter().map(|events| !events.is_empty()).collect()
}

pub(super) fn set_user_timeout(socket: BorrowedFd<'_>, time: Duration) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, u32::try_from(time.as_millis()).unwrap_or(u32::MAX))?)
}

pub(super) fn adopt_orphans() -> io::Result<()> {
    Ok(rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?)
}

pub(super) fn unix_address(text: &OsStr) -> io::Result<SocketAddr> {
    let name = text.as_encoded_bytes().strip_prefix(b"@");
    name.map_or_else(|| SocketAddr::from_pathname(text), SocketAddr::from_abstract_name)
}

/// `STATX_MNT_ID_UNIQUE`, from Linux 6.8 on. The ids of mounts are otherwise used again.
const UNIQUE_MOUNT: StatxFlags = StatxFlags::from_bits_retain(0x4000);

/// These filesystems have a folder in `/sys/fs` while they are mounted anywhere, and its inode number is not used again.
/// For others, the id of the mount has to do. It also changes with each container, which then only looks like a reboot.
pub(super) fn mount_instance(root: &Path) -> String {
    let Ok(found) = statx(CWD, root, AtFlags::empty(), StatxFlags::MNT_ID | UNIQUE_MOUNT) else { return String::new() };
    let device = std::fs::read_link(format!("/sys/dev/block/{}:{}", found.stx_dev_major, found.stx_dev_minor));
    let folder =
        |kind| std::fs::metadata(Path::new("/sys/fs").join(kind).join(device.as_ref().ok()?.file_name()?)).ok();
    let folder = ["ext4", "xfs", "f2fs"].into_iter().find_map(folder);
    folder.map_or_else(|| format!("mount-{}", found.stx_mnt_id), |folder| format!("filesystem-{}", folder.ino()))
}

pub(super) fn missing_durability(root: &Path) -> Option<&'static str> {
    let mount = statx(CWD, root, AtFlags::empty(), StatxFlags::MNT_ID).ok()?.stx_mnt_id.to_string();
    let mounts = std::fs::read("/proc/self/mountinfo").ok()?;
    String::from_utf8_lossy(&mounts).lines().find(|line| line.split(' ').next() == Some(&mount)).and_then(cause)
}

pub(super) fn is_in_memory(root: &Path) -> bool {
    const TMPFS: rustix::fs::FsWord = 0x0102_1994;
    rustix::fs::statfs(root).is_ok_and(|filesystem| filesystem.f_type == TMPFS)
}

/// The numbers are those of ext4, XFS and tmpfs.
pub(super) fn writes_in_place(file: &File) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|filesystem| matches!(filesystem.f_type, 0xef53 | 0x5846_5342 | 0x0102_1994))
}

/// Judges one line of `mountinfo`. It ends with ` - `, the type of the filesystem, its source and its options.
fn cause(line: &str) -> Option<&'static str> {
    let mut fields = line.split_once(" - ")?.1.split(' ');
    let kind = fields.next()?;
    let options = fields.nth(1)?;
    let has = |wanted: &[&str]| options.split(',').any(|option| wanted.contains(&option));
    match kind {
        "tmpfs" | "ramfs" => Some("the filesystem is in memory"),
        "overlay" if has(&["volatile", "fsync=volatile"]) => Some("the overlay is mounted with `volatile`"),
        _ if has(&["nobarrier", "barrier=0"]) => Some("the mount option `nobarrier` leaves data in the device's cache"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_mounts_that_skip_flushes_have_a_cause() {
        let judged = |end: &str| cause(&format!("36 35 98:0 / /data rw,noatime shared:1 - {end}"));
        for end in ["ext4 /dev/vda rw", "xfs /dev/vdb rw,attr2", "overlay overlay rw,lowerdir=/volatile", "ext4"] {
            assert_eq!(judged(end), None, "{end}");
        }
        assert!(judged("tmpfs tmpfs rw,size=1024k").is_some_and(|cause| cause.contains("memory")));
        assert!(judged("overlay overlay rw,fsync=volatile").is_some_and(|cause| cause.contains("volatile")));
        assert!(judged("ext4 /dev/vda rw,nobarrier").is_some_and(|cause| cause.contains("nobarrier")));
    }
}
