//! Each remedy for a full disk brings writes back without a restart, on real filesystems without a free byte.
//!
//! Each test runs itself again in a private mount namespace, where every broker has a loop device. That needs root and
//! `mkfs`. Without them it is skipped, unless `MILLRACE_FILESYSTEMS` is `required`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use millrace_protocol::{BatchBuilder, Codec};
use millrace_support::{assert_passed, skip_unless_required, test_name};
use rustix::fs::{FallocateFlags, fallocate};

use self::Remedy::{Enlarge, Nothing, Run};
use crate::common::joined::Joined;
use crate::common::shell::Shell;
use crate::common::{Broker, poll, produce_request, until};

const KAFKA_STORAGE_ERROR: i16 = 56;
const MISSING_BYTES: &str = "millrace_disk_emergency_reserve_missing_bytes";
const PARTITIONS: i32 = 6;
const RECORD: usize = 100_000;
/// The variable that tells a test that it is in its namespace.
const INSIDE: &str = "MILLRACE_OWN_MOUNTS";

type Configs = &'static [(&'static str, &'static str)];

const PLAIN: Configs = &[];
const COMPACTED: Configs = &[("cleanup.policy", "compact")];
const LAGGING: Configs = &[("cleanup.policy", "compact"), ("min.compaction.lag.ms", "3600000")];
const BOTH: Configs = &[("cleanup.policy", "compact,delete"), ("min.compaction.lag.ms", "3600000")];
const TIERED: Configs = &[("remote.storage.enable", "true")];
/// All records are in the store, so only a deletion there frees space.
const UPLOADED: Configs = &[
    ("remote.storage.enable", "true"),
    ("local.retention.bytes", "0"),
    ("remote.segment.ms", "1000"),
    ("file.delete.delay.ms", "0"),
];

#[derive(Debug, Clone, Copy)]
enum Remedy {
    /// A command of `millrace`. `T` stands for the topic, and a command with `P` runs for each partition.
    Run(&'static str),
    /// The broker makes room by itself.
    Nothing,
    /// Only XFS grows: a mounted ext4 needs a capability that containers lack. There, another program frees space.
    Enlarge,
}

/// The kind of topic, its remedy, and whether the brokers are killed and started on the full disks before it.
type Row = (Configs, Remedy, bool);

const BY_TIME: Remedy = Run("topic alter T --config retention.ms=1");
const BY_SIZE: Remedy = Run("topic alter T --config retention.bytes=300000");
const ALL_RECORDS: Remedy = Run("topic delete-records T --before=end");
const SOME_RECORDS: Remedy = Run("topic delete-records T --before=8 --partition=P");
const THE_TOPIC: Remedy = Run("topic delete T");
const NO_LAG: Remedy = Run("topic alter T --config min.compaction.lag.ms=0");
const OLDEST_KEYS: Remedy = Run("topic alter T --config cleanup.policy=compact,delete --config retention.bytes=300000");
const LOCAL_SIZE: Remedy = Run("topic alter T --config local.retention.bytes=300000");
const LOCAL_TIME: Remedy = Run("topic alter T --config local.retention.ms=1");

/// For one broker whose store is on another disk.
const ALONE: &[Row] = &[
    (PLAIN, BY_TIME, false),
    (PLAIN, BY_SIZE, true),
    (PLAIN, ALL_RECORDS, true),
    (PLAIN, SOME_RECORDS, false),
    (PLAIN, THE_TOPIC, true),
    (COMPACTED, Nothing, false),
    (LAGGING, NO_LAG, true),
    (LAGGING, THE_TOPIC, false),
    (LAGGING, OLDEST_KEYS, false),
    (BOTH, SOME_RECORDS, false),
    (TIERED, LOCAL_SIZE, false),
    (TIERED, LOCAL_TIME, true),
    (TIERED, BY_SIZE, false),
    (TIERED, BY_TIME, false),
    (TIERED, ALL_RECORDS, false),
    (PLAIN, Enlarge, false),
];
/// For one broker with the default store, which is on the full disk too.
const OWN_STORE: &[Row] = &[(UPLOADED, BY_TIME, true), (UPLOADED, ALL_RECORDS, false), (TIERED, BY_SIZE, false)];
const THREE: &[Row] =
    &[(PLAIN, BY_SIZE, false), (PLAIN, ALL_RECORDS, true), (LAGGING, NO_LAG, false), (TIERED, LOCAL_SIZE, false)];

pub(super) fn sh(script: &str, folder: &Path) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(folder).output().expect("a shell");
    assert!(output.status.success(), "{script}: {output:?}");
}

/// Brokers with a filesystem each.
struct Site {
    joined: Joined,
    /// The folder of each broker's image, and of its mount `disk`.
    folders: Vec<PathBuf>,
    is_xfs: bool,
}

impl Site {
    fn start(is_xfs: bool, brokers: usize, settings: &[&str]) -> Self {
        let mut joined = Joined::places(brokers, settings);
        let folders: Vec<PathBuf> = (1..=brokers).map(|place| joined.directory(place).with_extension("fs")).collect();
        for (place, folder) in (1..).zip(&folders) {
            std::fs::create_dir(folder).expect("made");
            sh(&format!("{} && mkdir disk/data && ln -s \"$PWD/disk/data\" ../{place}", mount(is_xfs)), folder);
            joined.run(place, &joined.running(), &[]);
        }
        joined.await_sessions();
        joined.await_acceptors(brokers);
        Self { joined, folders, is_xfs }
    }

    fn broker(&self) -> &Broker {
        self.joined.broker(1)
    }

    fn create(&self, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
        let replicas = i16::try_from(self.folders.len()).expect("few");
        assert_eq!(self.broker().connect().create_replicated(topic, partitions, replicas, configs), 0, "{topic}");
    }

    /// Produces one record with acks=all, and returns the leader's error code. All have the same key.
    fn produce(&self, topic: &str, partition: i32, size: usize) -> i16 {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970").as_millis();
        let batch = BatchBuilder::new(i64::try_from(now).expect("fits"), Codec::None);
        let mut request = produce_request(topic, partition, &["x"], -1).with_timeout_ms(5_000);
        let records = batch.push(Some(b"key"), Some(&vec![b'x'; size])).build().expect("fits");
        request.topic_data[0].partition_data[0].records = Some(records);
        until("a leader", || {
            let ask = |place| self.joined.broker(place).connect().call(&request, 9);
            let codes = self.joined.running().into_iter().map(ask);
            // UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER
            codes.map(|all| all.responses[0].partition_responses[0].error_code).find(|code| ![3, 5, 6].contains(code))
        })
    }

    fn write(&self, what: &str, topic: &str, partition: i32, records: usize) {
        for _ in 0..records {
            until(what, || (self.produce(topic, partition, RECORD) == 0).then_some(()));
        }
    }

    /// Lets another program take every free block of the broker at `place`.
    fn fill(&self, place: usize) {
        let path = self.folders[place - 1].join("disk/filler");
        let file = File::options().append(true).create(true).open(path).expect("opens");
        for size in [16 << 20, 1 << 20, 64 << 10, 4096] {
            while fallocate(&file, FallocateFlags::empty(), file.metadata().expect("is").len(), size).is_ok() {}
        }
        file.sync_all().expect("flushed");
    }

    fn restart(&mut self) {
        let places = self.joined.running();
        places.iter().for_each(|place| self.joined.take(*place).kill());
        places.iter().for_each(|place| self.fill(*place));
        let seeds = |place: usize| if place > 1 { vec![1] } else { Vec::new() };
        let starting: Vec<_> = places.iter().map(|place| self.joined.begin(*place, &seeds(*place), &[])).collect();
        places.iter().zip(starting).for_each(|(place, starting)| self.joined.ready(*place, starting));
        places.iter().for_each(|place| self.fill(*place));
    }

    fn run(&self, line: &str) {
        // A leader may still be elected after a restart.
        let shell = Shell(self.joined.bootstrap());
        until(line, || shell.command(line).output().expect("it runs").status.success().then_some(()));
    }

    fn apply(&self, remedy: Remedy, topic: &str) {
        match remedy {
            Run(line) if line.contains('P') => {
                (0..PARTITIONS).for_each(|at| self.run(&line.replace('P', &at.to_string()).replace('T', topic)));
            }
            Run(line) => self.run(&line.replace('T', topic)),
            Nothing => {}
            Enlarge if self.is_xfs => {
                sh("truncate -s +40M image; losetup -c $(findmnt -no SOURCE disk); xfs_growfs disk", &self.folders[0]);
            }
            Enlarge => sh("truncate -s -20M disk/filler", &self.folders[0]),
        }
    }

    fn walk(&mut self, rows: &[Row]) {
        for (number, &(configs, remedy, restarts)) in rows.iter().enumerate() {
            let topic = format!("t{number}");
            let what = format!("{configs:?}, {remedy:?}, restart: {restarts}");
            let probe = format!("probe{number}");
            self.create(&probe, 1, PLAIN);
            self.create(&topic, PARTITIONS, configs);
            // Each partition stays within its first segment, unless that is uploaded.
            (0..PARTITIONS).for_each(|partition| self.write(&what, &topic, partition, 12));
            if configs == UPLOADED {
                until("the upload", || (self.local_bytes() < 1_000_000).then_some(()));
            }
            self.joined.running().into_iter().for_each(|place| self.fill(place));
            if restarts {
                self.restart();
            }
            if restarts && configs == UPLOADED {
                // The puts of a start draw on the reserve, unless the start has freed space. The next fill takes the rest.
                let is_drawn = || (self.broker().metric(MISSING_BYTES) >= 1e6).then_some(());
                poll(Duration::from_secs(3), Duration::from_millis(5), is_drawn);
            }
            if !matches!(remedy, Nothing) {
                until(&format!("a refusal before {what}"), || {
                    // XFS frees the blocks of removed files a little later.
                    self.joined.running().into_iter().for_each(|place| self.fill(place));
                    (self.produce(&probe, 0, RECORD) == KAFKA_STORAGE_ERROR).then_some(())
                });
            }
            self.apply(remedy, &topic);
            self.write(&what, &probe, 0, 30);
            // The room must not come from the preallocated ends of the segments alone. Only a full disk frees more.
            until(&format!("fewer bytes after {what}"), || {
                self.produce(&probe, 0, RECORD);
                (matches!(remedy, Enlarge) || self.local_bytes() < 5_000_000).then_some(())
            });
            self.clear(&[&topic, &probe]);
        }
    }

    /// The size of the first broker's logs. Each partition 0 is left out, and so is the probe.
    fn local_bytes(&self) -> u64 {
        files(&self.folders[0].join("disk/data/topics"))
            .iter()
            .filter(|file| file.parent().is_some_and(|log| !log.to_string_lossy().ends_with("-0")))
            .map(|file| file.metadata().map_or(0, |it| it.len()))
            .sum()
    }

    /// Gives all space back, and waits until the reserves are whole.
    fn clear(&self, topics: &[&str]) {
        self.folders.iter().for_each(|folder| sh("rm disk/filler", folder));
        for topic in topics {
            // The remedy may have deleted it.
            Shell(self.joined.bootstrap()).command(&format!("topic delete {topic}")).output().expect("it runs");
        }
        let is_whole = |place| self.joined.broker(place).metric(MISSING_BYTES) == 0.0;
        until("the reserves", || self.joined.running().into_iter().all(is_whole).then_some(()));
        until("the removal", || (self.local_bytes() < 1_000_000).then_some(()));
    }

    /// A power loss has undone the growth of a segment whose last records are in the shared journal. The disk is filled
    /// before the start. Without a reserve, the start goes on too, and the partition opens once there is room.
    fn replay(&mut self, has_reserve: bool) {
        let data = self.folders[0].join("disk/data");
        let topic = format!("replayed-{has_reserve}");
        let before = files(&data.join("topics"));
        self.create(&topic, 1, PLAIN);
        let has_journal =
            || files(&data.join("journal")).iter().any(|file| file.extension() == Some("journal".as_ref()));
        until("the journal", || (self.produce(&topic, 0, 1) == 0 && has_journal()).then_some(()));
        (0..40).for_each(|_| assert_eq!(self.produce(&topic, 0, 20_000), 0));
        let records = self.broker().connect().fetch_all(&topic, 0);
        self.joined.take(1).kill();
        let is_new = |file: &PathBuf| !before.contains(file) && file.extension() == Some("log".as_ref());
        let segment = files(&data.join("topics")).into_iter().find(is_new).expect("a segment");
        File::options().write(true).open(segment).and_then(|file| file.set_len(64 << 10)).expect("truncated");
        if !has_reserve {
            std::fs::remove_dir_all(data.join("reserve")).expect("removed");
        }
        self.fill(1);
        self.joined.run(1, &[], &[]);
        if !has_reserve {
            until("health names the reserve", || {
                self.broker().http("GET", "/api/v1/cluster/health", "").1.contains("reserve-missing").then_some(())
            });
            sh("truncate -s -20M disk/filler", &self.folders[0]);
        }
        self.write("writes after the replay", &topic, 0, usize::from(!has_reserve));
        assert!(self.broker().connect().fetch_all(&topic, 0).starts_with(&records));
        self.clear(&[&topic]);
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.joined.running().into_iter().for_each(|place| self.joined.take(place).kill());
        for folder in &self.folders {
            let _ends_with_the_namespace = Command::new("umount").arg(folder.join("disk")).status();
        }
    }
}

/// The files below `folder`.
fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn mount(is_xfs: bool) -> String {
    let make = if is_xfs { "300M image && mkfs.xfs -q" } else { "128M image && mkfs.ext4 -q -m0 -b4096" };
    format!("truncate -s {make} image && mkdir disk && mount -o loop image disk")
}

/// Returns whether the test has mounts of its own. If not, this runs it again with them, or skips it if `mount` fails.
pub(super) fn has_own_mounts(mount: &str) -> bool {
    if std::env::var_os(INSIDE).is_some() {
        return true;
    }
    let place = tempfile::tempdir().expect("a directory");
    let unshare = || {
        let mut command = Command::new("unshare");
        command.arg("--mount").current_dir(place.path()).env(INSIDE, "1");
        command
    };
    let mounted = unshare().args(["sh", "-ec", mount]).output();
    if mounted.as_ref().is_ok_and(|output| output.status.success()) {
        let itself = std::env::current_exe().expect("this program");
        assert_passed(&unshare().arg(itself).args([&test_name(), "--exact"]).output().expect("it starts"));
    } else {
        skip_unless_required("MILLRACE_FILESYSTEMS", &format!("nothing can be mounted here: {mounted:?}"));
    }
    false
}

fn walk_all(is_xfs: bool) {
    if !has_own_mounts(&mount(is_xfs)) {
        return;
    }
    let place = tempfile::tempdir().expect("a directory");
    let store = format!("remote.store.url={}", place.path().display());
    std::thread::scope(|scope| {
        scope.spawn(|| Site::start(is_xfs, 1, &[&format!("{store}/alone")]).walk(ALONE));
        scope.spawn(|| Site::start(is_xfs, 3, &[&format!("{store}/three")]).walk(THREE));
        let mut site = Site::start(is_xfs, 1, &[]);
        site.replay(true);
        site.replay(false);
        site.walk(OWN_STORE);
    });
}

#[test]
fn on_ext4() {
    walk_all(false);
}

#[test]
fn on_xfs() {
    walk_all(true);
}
