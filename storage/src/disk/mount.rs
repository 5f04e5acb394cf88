//! Recognises mounts on which `fdatasync` succeeds although it makes nothing durable.

use std::path::Path;

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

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
