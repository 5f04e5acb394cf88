//! Identity, lock and clean marker of a data directory, with and without crashes.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use millrace_types::{BrokerId, DirectoryId, TopicId, TopicPartition};
use proptest::prelude::*;
use uuid::Uuid;

use super::joining::{Affiliation, CoFounder, Joined, Unformatted};
use super::*;
use crate::disk::{CrashKind, Disk, FaultPlan, SimDisk};

fn new(number: u128) -> NewIdentity {
    NewIdentity { directory_id: DirectoryId(Uuid::from_u128(number)), cluster_id: format!("cluster {number}") }
}

fn open(disk: &SimDisk, number: u128) -> Result<DataDir, DataDirError> {
    DataDir::open_on(Arc::new(disk.clone()), new(number), "boot".into())
}

/// Returns a disk whose only file is `file`, containing `bytes`.
fn disk_with(file: &str, bytes: &[u8]) -> SimDisk {
    let disk = SimDisk::new(1, FaultPlan::default());
    let handle = disk.create(Path::new(file), bytes.len() as u64, 0).unwrap();
    handle.write_at(0, &[bytes]).unwrap();
    disk
}

#[test]
fn a_directory_keeps_its_first_identity() {
    let disk = SimDisk::new(1, FaultPlan::default());
    let dir = open(&disk, 1).unwrap();
    assert_eq!((dir.identity().cluster_id.as_str(), dir.is_fresh(), dir.was_clean()), ("cluster 1", true, false));
    let image = disk.crash(CrashKind::Power);
    let dir = open(&image, 2).unwrap();
    assert_eq!(dir.identity().directory_id, new(1).directory_id);
}

#[test]
fn a_crash_during_the_first_start_leaves_a_directory_that_opens() {
    let mut identities = BTreeSet::new();
    for seed in 0..100 {
        let disk = SimDisk::new(seed, FaultPlan { power_off_after: Some(seed % 6), ..FaultPlan::default() });
        let first = open(&disk, 1).map(|dir| dir.identity().directory_id);
        let second = open(&disk.crash(CrashKind::Power), 2).unwrap();
        assert!(second.is_fresh());
        if let Ok(first) = first {
            assert_eq!(second.identity().directory_id, first, "an identity that was returned is durable");
        }
        identities.insert(second.identity().cluster_id.clone());
    }
    assert_eq!(identities.len(), 2);
}

#[test]
fn the_clean_marker_is_durable_and_valid_for_one_start() {
    for seed in 0..50 {
        let disk = SimDisk::new(seed, FaultPlan::default());
        open(&disk, 1).unwrap().mark_clean(None).unwrap();
        let disk = disk.crash(CrashKind::Power);
        assert!(open(&disk, 1).unwrap().was_clean());
        assert!(!open(&disk.crash(CrashKind::Power), 1).unwrap().was_clean(), "consumed durably");
    }
}

#[test]
fn a_clean_marker_of_another_directory_or_with_garbage_is_ignored() {
    for marker in
        [&b"{}"[..], b"", b"\xFF\xFE", br#"{"format_version":2,"directory_id":"00000000-0000-0000-0000-000000000001"}"#]
    {
        let disk = disk_with("clean", marker);
        assert!(!open(&disk, 1).unwrap().was_clean());
        assert!(disk.open(Path::new("clean"), 0).unwrap_err().is_not_found(), "it is removed nevertheless");
    }
    let other = br#"{"format_version":1,"directory_id":"00000000-0000-0000-0000-000000000002"}"#;
    assert!(!open(&disk_with("clean", other), 1).unwrap().was_clean());
    let own = br#"{"format_version":1,"directory_id":"00000000-0000-0000-0000-000000000001"}"#;
    assert!(open(&disk_with("clean", own), 1).unwrap().was_clean());
}

#[test]
fn an_unknown_format_version_is_refused_by_name() {
    let error = open(&disk_with("directory.json", br#"{"format_version":7,"other":1}"#), 1).unwrap_err();
    let message = error.to_string();
    assert_eq!(message, "directory.json: format version 7 is unknown; this program knows version 4");
}

#[test]
fn a_corrupt_identity_is_refused() {
    let unjoined = br#"{"format_version":2,"directory_id":"00000000-0000-0000-0000-000000000001","cluster_id":"c"}"#;
    for bytes in
        [&b""[..], b"{}", b"[1]", br#"{"format_version":1}"#, br#"{"format_version":"1"}"#, &[b' '; 70_000], unjoined]
    {
        let error = open(&disk_with("directory.json", bytes), 1).unwrap_err();
        assert!(matches!(error, DataDirError::Malformed { file: "directory.json", .. }), "{error}");
    }
}

#[test]
fn data_without_an_identity_is_refused_and_gets_none() {
    for path in ["qstate/qstate-1.journal", "metadata/metadata-1.journal", "topics/t/f"] {
        let disk = SimDisk::new(1, FaultPlan::default());
        let path = Path::new(path);
        disk.create_dir(path.parent().unwrap()).unwrap();
        disk.create(path, 1, 1).unwrap();
        disk.create(Path::new("clean"), 1, 1).unwrap();
        let message = open(&disk, 1).unwrap_err().to_string();
        let folder = path.iter().next().unwrap().to_str().unwrap();
        assert!(
            message.starts_with("directory.json is missing, but there are") && message.contains(folder),
            "{message}"
        );
        assert!(message.contains("from a copy"), "{message}");
        assert!(disk.open(Path::new("directory.json"), 0).unwrap_err().is_not_found(), "none was created");
        assert!(disk.open(Path::new("clean"), 0).is_ok(), "the marker waits for the start that finds the identity");
    }
}

#[test]
fn a_directory_with_state_is_not_fresh() {
    for path in ["qstate/qstate-1.journal", "metadata/metadata-1.journal", "topics/t/f"] {
        let disk = SimDisk::new(1, FaultPlan::default());
        open(&disk, 1).unwrap();
        let path = Path::new(path);
        disk.create_dir(path.parent().unwrap()).unwrap();
        if !path.starts_with("topics") {
            assert!(open(&disk, 1).unwrap().is_fresh(), "an empty folder is no state");
        }
        disk.create(path, 1, 1).unwrap();
        assert!(!open(&disk, 1).unwrap().is_fresh(), "{}", path.display());
    }
}

#[test]
fn a_real_directory_is_created_locked_and_identified() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path().join("deep/data");
    let dir = DataDir::open(&root, new(1)).unwrap();
    let boot_id = dir.boot_id().to_owned();
    assert!(boot_id.len() > 36 && boot_id.contains('/'), "{boot_id}");
    let error = DataDir::open(&root, new(1)).unwrap_err();
    assert!(matches!(&error, DataDirError::Locked { root: locked } if *locked == root), "{error}");
    dir.mark_clean(None).unwrap();
    drop(dir);
    let dir = DataDir::open(&root, new(2)).unwrap();
    assert!(dir.was_clean());
    assert_eq!((dir.identity().cluster_id.as_str(), dir.boot_id()), ("cluster 1", boot_id.as_str()));
}

#[test]
fn a_directory_with_foreign_files_is_refused() {
    let root = tempfile::tempdir().unwrap();
    std::fs::create_dir(root.path().join("lost+found")).unwrap();
    let is_refused = |name: &str| {
        let refused = DataDir::open(root.path(), new(1)).expect_err("it is no data directory");
        assert!(refused.to_string().contains(&format!("holds {name} ")), "{refused}");
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 2, "nothing was created there");
    };
    for (name, bytes) in [("thesis.txt", 5_000), (".profile", 9), ("meta.properties", 9)] {
        std::fs::write(root.path().join(name), "x".repeat(bytes)).unwrap();
        is_refused(name);
        std::fs::remove_file(root.path().join(name)).unwrap();
    }
    std::fs::create_dir(root.path().join("orders-0")).unwrap();
    is_refused("orders-0");
    std::fs::remove_dir(root.path().join("orders-0")).unwrap();
    for name in [".gitkeep", ".keep", ".gitignore", ".DS_Store", "clusterID"] {
        std::fs::write(root.path().join(name), "").unwrap();
    }
    DataDir::open(root.path(), new(1)).expect("a new filesystem");
    DataDir::open(root.path(), new(2)).expect("it is a data directory");
}

#[test]
fn a_directory_that_never_joined_keeps_the_first_format() {
    let first =
        br#"{"format_version":1,"directory_id":"00000000-0000-0000-0000-000000000001","cluster_id":"cluster 1"}"#;
    let written = open(&SimDisk::new(1, FaultPlan::default()), 1).unwrap();
    assert_eq!(serde_json::to_vec(written.identity()).unwrap(), first);
    assert_eq!(open(&disk_with("directory.json", first), 2).unwrap().identity(), written.identity());
}

/// Makes the directory give up its cluster, choose a founder, join a new cluster, and be removed from it. Stops at the
/// first failure, and returns the state after each successful step.
fn steps(disk: &SimDisk) -> Vec<Affiliation> {
    let old = new(1).directory_id;
    let id = new(2).directory_id;
    let founders = vec![CoFounder { directory_id: id, host: "a".into(), port: 1 }];
    let joined = Joined { broker_id: BrokerId(7), founder: id, founders };
    let identity =
        Identity { format_version: 2, directory_id: id, cluster_id: "b".into(), joined: Some(joined.clone()) };
    let named = Unformatted { directory_id: id, names: Some(id) };
    let steps: [&dyn Fn() -> Option<Affiliation>; 4] = [
        &|| joining::give_up_cluster(disk, old, id).ok().map(Affiliation::Unformatted),
        &|| joining::store_unformatted(disk, named).ok().map(|()| Affiliation::Unformatted(named)),
        &|| joining::bind(disk, id, "b".into(), joined.clone()).ok().map(|()| Affiliation::Bound(identity.clone())),
        &|| joining::mark_removed(disk, id).ok().map(|()| Affiliation::Removed(identity.clone())),
    ];
    steps.iter().map_while(|step| step()).collect()
}

#[test]
fn a_crash_on_the_way_into_a_cluster_leaves_the_last_step_or_the_next() {
    let false_start = |seed| {
        let disk = SimDisk::new(seed, FaultPlan::default());
        let identity = open(&disk, 1).unwrap().identity().clone();
        disk.create_dir(Path::new("metadata")).unwrap();
        disk.create(Path::new("metadata/metadata-1.journal"), 1, 1).unwrap();
        disk.write_back_all();
        (disk, Affiliation::Bound(identity))
    };
    let (disk, first) = false_start(0);
    let all: Vec<Affiliation> = [first].into_iter().chain(steps(&disk)).collect();
    let mut seen = BTreeSet::new();
    for seed in 0..1_000 {
        let (disk, _) = false_start(seed);
        disk.set_power_off_after(Some(seed % 40));
        let done = steps(&disk).len();
        let disk = disk.crash(CrashKind::Power);
        let found = joining::affiliation(&disk).unwrap();
        let at = all.iter().position(|affiliation| *affiliation == found).unwrap();
        assert!(at == done || at == done + 1, "seed {seed}: {found:?} after {done} steps");
        assert_eq!(names::held(&disk).unwrap().is_some(), at == 0, "seed {seed}: the journal goes with its cluster");
        assert_eq!(joining::affiliation(&disk.crash(CrashKind::Power)).unwrap(), found, "seed {seed}");
        seen.insert(at);
    }
    assert_eq!(seen.len(), all.len());
}

#[test]
fn an_unformatted_directory_that_founds_alone_gets_a_new_id() {
    let root = tempfile::tempdir().unwrap();
    let locked = LockedDir::lock(root.path()).unwrap();
    joining::store_unformatted(&**locked.disk(), Unformatted { directory_id: new(1).directory_id, names: None })
        .unwrap();
    drop(locked);
    let dir = DataDir::open(root.path(), new(2)).unwrap();
    assert_eq!((dir.identity().directory_id, dir.is_fresh()), (new(2).directory_id, true));
    assert!(!root.path().join("joining.json").exists());
}

#[test]
fn only_the_exact_spelling_names_a_partition() {
    let topic = "00000000-0000-0000-0000-0000000000ab";
    for bad in [
        "",
        "-",
        topic,
        &format!("{topic}-"),
        &format!("{topic}--1"),
        &format!("{topic}-+1"),
        &format!("{topic}-01"),
        &format!("{}-1", topic.to_uppercase()),
        &format!("{topic}-9999999999"),
    ] {
        assert_eq!(parse_partition_dir(bad), None, "{bad}");
    }
}

proptest! {
    #[test]
    fn the_name_of_a_folder_gives_its_partition(topic in any::<u128>(), partition in 0..i32::MAX) {
        let tp = TopicPartition::new(TopicId(Uuid::from_u128(topic)), partition);
        let dir = partition_dir(tp);
        prop_assert!(dir.starts_with(TOPICS_DIR));
        prop_assert_eq!(parse_partition_dir(dir.file_name().unwrap().to_str().unwrap()), Some(tp));
    }
}
