//! Facts about the mount of a data directory: whether its flushes are durable, and which page cache it has.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

/// `STATX_MNT_ID_UNIQUE`, from Linux 6.8 on. The ids of mounts are otherwise used again.
const UNIQUE_MOUNT: StatxFlags = StatxFlags::from_bits_retain(0x4000);

/// Returns a text that changes when the filesystem of `root` is mounted anew, and so loses its page cache.
///
/// These filesystems have a folder in `/sys/fs` while they are mounted anywhere, and its inode number is not used again.
/// For others, the id of the mount has to do. It also changes with each container, which then only looks like a reboot.
pub(crate) fn mount_instance(root: &Path) -> String {
    let Ok(found) = statx(CWD, root, AtFlags::empty(), StatxFlags::MNT_ID | UNIQUE_MOUNT) else { return String::new() };
    let device = std::fs::read_link(format!("/sys/dev/block/{}:{}", found.stx_dev_major, found.stx_dev_minor));
    let folder =
        |kind| std::fs::metadata(Path::new("/sys/fs").join(kind).join(device.as_ref().ok()?.file_name()?)).ok();
    let folder = ["ext4", "xfs", "f2fs"].into_iter().find_map(folder);
    folder.map_or_else(|| format!("mount-{}", found.stx_mnt_id), |folder| format!("filesystem-{}", folder.ino()))
}

/// Returns why flushes below `root` make nothing durable, if its mount shows a reason.
pub(crate) fn missing_durability(root: &Path) -> Option<&'static str> {
    let mount = statx(CWD, root, AtFlags::empty(), StatxFlags::MNT_ID).ok()?.stx_mnt_id.to_string();
    let mounts = std::fs::read("/proc/self/mountinfo").ok()?;
    String::from_utf8_lossy(&mounts).lines().find(|line| line.split(' ').next() == Some(&mount)).and_then(cause)
}

/// Judges one line of `mountinfo`. It ends with ` - `, the type of the filesystem, its source and its options.
fn cause(line: &str) -> Option<&'static str> {
    let mut fields = line.split_once(" - ")?.1.split(' ');
    let (kind, options) = (fields.next()?, fields.nth(1)?);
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
