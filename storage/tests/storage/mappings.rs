//! The real disk bounds the mapped pages that reads leave behind, and releases idle mappings.

use std::path::Path;

use millrace_storage::{Disk, RealDisk, release_idle_mappings};

const MIB: u64 = 1 << 20;

/// The number of this process's mappings of files in `dir`, and their resident bytes.
fn mapped(dir: &Path) -> (usize, u64) {
    let maps = std::fs::read_to_string("/proc/self/smaps").expect("Linux has it");
    let resident = |mapping: &str| {
        let line = mapping.lines().find_map(|line| line.strip_prefix("Rss:")).expect("each mapping has it");
        1024 * line.trim_end_matches("kB").trim().parse::<u64>().expect("a number")
    };
    let own: Vec<u64> = maps.split(dir.to_str().expect("text")).skip(1).map(resident).collect();
    (own.len(), own.iter().sum())
}

#[test]
fn a_replay_keeps_few_pages_mapped_and_an_idle_file_none() {
    let dir = tempfile::tempdir().expect("a folder");
    let disk = RealDisk::open(dir.path()).expect("opens");
    let file = disk.create(Path::new("segment"), 160 * MIB, 0).expect("creates");
    file.write_at(0, &[b"first"]).expect("writes");
    let held = file.read(0, 5).expect("reads");
    for start in (0..160).map(|step| step * MIB) {
        file.warm(start..start + MIB).expect("reads");
        let (count, bytes) = mapped(dir.path());
        assert!(count == 1 && (MIB..=66 * MIB).contains(&bytes), "{count} mappings have {bytes} bytes at {start}");
    }
    for step in 0..160 {
        file.warm(step * MIB..(step + 1) * MIB).expect("reads");
    }
    release_idle_mappings();
    assert!(mapped(dir.path()).1 > 128 * MIB, "a second pass keeps its pages while the file is in use");
    release_idle_mappings();
    assert_eq!(mapped(dir.path()), (1, 0), "a reader still has bytes of it");
    assert_eq!(held, "first");
    drop(held);
    assert_eq!(mapped(dir.path()), (0, 0));
    assert_eq!(file.read(0, 5).expect("maps again"), "first");
}
