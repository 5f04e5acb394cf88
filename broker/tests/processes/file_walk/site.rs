//! Prepares the data directories of a cluster once, and lays them out anew for each cell.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

use millrace_storage::{Walk, intact_prefix};
use serde_json::{Value, json};

use super::files::{Damage, File, Files};
use super::kinds::{Kind, State, assert_known, shape};
use super::values::{Expected, GROUP, KEYS, LARGE, LARGE_RECORDS, OFFSET, RETENTION};
use crate::common::joined::Joined;
use crate::common::{Broker, Starting, commit, until};
use crate::repair::files_below;

pub(super) struct Site {
    places: Joined,
    /// The place of the broker whose files are damaged.
    victim: usize,
    /// The files of each broker, after a clean stop and after a kill.
    stopped: Vec<Files>,
    killed: Vec<Files>,
    pub(super) expected: Expected,
}

/// The damage in the directories that are laid out.
pub(super) struct Cell {
    pub(super) path: PathBuf,
    /// The offsets of the batches that it has changed.
    pub(super) touched: BTreeSet<i64>,
}

impl Site {
    /// Of three brokers, the last one misses records, a topic and a committed offset.
    pub(super) fn prepare(count: usize) -> Self {
        let mut places = Joined::start(count, &["offsets.topic.num.partitions=1"]);
        places.await_acceptors(count);
        // These settings spread the metadata over several blocks.
        let padding = vec!["0:1"; 1_000].join(",");
        let padding = [("leader.replication.throttled.replicas", padding.as_str())];
        create(&places, count, "before", &padding);
        create(&places, count, "orders", &[("segment.bytes", "20000"), RETENTION]);
        commit_on_any(&places, "early");
        (0..25).for_each(|number| write(&places, "orders", number, 1_000));
        create(&places, count, LARGE, &[]);
        (0..LARGE_RECORDS).for_each(|number| write(&places, LARGE, number, 8_000));
        if count > 1 {
            assert!(places.take(count).stop().success());
        }
        create(&places, count, "between", &padding);
        create(&places, count, "store", &[("cleanup.policy", "compact"), ("conditional.append.enable", "true")]);
        for key in KEYS {
            let put = || places.broker(1).http("PUT", &format!("/api/v1/topics/store/keys/{key}"), &key.repeat(1_000));
            until("the key is put", || (put().0 == 200).then_some(()));
        }
        commit_on_any(&places, GROUP);
        (25..50).for_each(|number| write(&places, "orders", number, 1_000));
        let brokers: Vec<Broker> = places.running().into_iter().map(|place| places.take(place)).collect();
        let expected = Expected::read(&brokers);
        let running = brokers.len();
        drop(brokers);
        let read = || (1..=count).map(|place| Files::read(&places.directory(place))).collect::<Vec<_>>();
        let killed = read();
        let starting: Vec<Starting> = (1..=running).map(|place| places.begin(place, &[], &[])).collect();
        let brokers: Vec<Broker> = starting.into_iter().map(Starting::ready).collect();
        brokers.iter().for_each(Broker::signal);
        brokers.into_iter().for_each(|broker| assert!(broker.end().success()));
        let stopped = read();
        stopped.iter().chain(&killed).for_each(assert_known);
        Self { places, victim: running, stopped, killed, expected }
    }

    pub(super) fn command(&self, place: usize) -> Command {
        let mut command = self.places.command(place, &[], &[]);
        // The walk starts hundreds of short processes, and the kernel would zero huge pages for each.
        command.env("MIMALLOC_ALLOW_THP", "0");
        command
    }

    /// The directory with the damage.
    pub(super) fn directory(&self) -> PathBuf {
        self.places.directory(self.victim)
    }

    /// Returns `None` if the damage changes nothing, or the same as an earlier one does.
    pub(super) fn lay_out(&self, kind: &Kind, damage: Damage) -> Option<Cell> {
        let mut all = if matches!(kind.state, State::Killed) { self.killed.clone() } else { self.stopped.clone() };
        let files = &mut all[self.victim - 1];
        let log = self.expected.folder(kind.topic);
        if let State::Planted(plant) = kind.state {
            plant(files, &log);
        }
        let is_own =
            |path: &&PathBuf| shape(path) == kind.shape && (path.starts_with(&log) || !path.starts_with("topics"));
        let mut own = files.0.keys().filter(is_own);
        let path = if kind.is_last { own.next_back() } else { own.next() };
        let path = path.unwrap_or_else(|| panic!("there is no {}", kind.name)).clone();
        if !damage.is_new_for(&files.0[&path]) {
            return None;
        }
        (1..).zip(&all).for_each(|(place, files)| restore(&self.places.directory(place), files));
        let target = self.directory().join(&path);
        let before = std::fs::read(&target).expect("read");
        let after = damage.apply(&File::new(&before));
        after.as_ref().map_or_else(|| std::fs::remove_file(&target).expect("removed"), |after| after.write(&target));
        let after = after.unwrap_or_default().bytes();
        let batches = Walk::new(&before).filter(|_| kind.shape == "topics/#/#.log");
        let changed = batches.filter(|it| after.get(it.position..it.end()) != Some(&before[it.position..it.end()]));
        Some(Cell { path, touched: changed.flat_map(|it| it.header.base_offset..=it.header.last_offset()).collect() })
    }

    /// Whether all brokers have the same intact batches in the folder `log`.
    pub(super) fn is_replicated(&self, log: &Path) -> bool {
        let batches = |place| {
            let mut segments = files_below(&self.places.directory(place).join(log));
            segments.retain(|path| path.extension().is_some_and(|kind| kind == "log"));
            let read = segments.iter().map(|path| std::fs::read(path).unwrap_or_default());
            read.map(|bytes| bytes[..intact_prefix(&bytes, 0).0].to_vec()).collect::<Vec<_>>().concat()
        };
        batches(2) == batches(1) && batches(3) == batches(1)
    }
}

/// Writes `files` so that the broker does not take them for a copy.
fn restore(root: &Path, files: &Files) {
    std::fs::remove_dir_all(root).expect("removed");
    files.0.iter().for_each(|(path, file)| file.write(&root.join(path)));
    let identity = root.join("directory.json").metadata().expect("written");
    let born = identity.created().ok().and_then(|born| born.duration_since(UNIX_EPOCH).ok());
    let mut origin: Value = serde_json::from_slice(&files.0[Path::new("origin.json")].bytes()).expect("JSON");
    origin["inode"] = json!(identity.ino());
    origin["born"] = json!(born);
    std::fs::write(root.join("origin.json"), origin.to_string()).expect("written");
}

fn create(places: &Joined, replicas: usize, topic: &str, configs: &[(&str, &str)]) {
    const EXISTS: i16 = 36;
    let create = || places.broker(1).connect().create_replicated(topic, 1, replicas as i16, configs);
    until(topic, || [0, EXISTS].contains(&create()).then_some(()));
}

fn write(places: &Joined, topic: &str, number: usize, bytes: usize) {
    let value = format!("<{number:03}>").repeat(bytes / 5);
    let produce = |place| places.broker(place).connect().produce(topic, 0, &[&value]).ok();
    until("a leader", || places.running().into_iter().find_map(produce));
}

fn commit_on_any(places: &Joined, group: &str) {
    use kafka_protocol::messages::FindCoordinatorRequest;
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![crate::common::text(group)]);
    let coordinator = until("a coordinator", || {
        let found = places.broker(1).connect().try_call(&request, 4)?.coordinators.pop()?;
        let is_it =
            |place: &usize| found.error_code == 0 && i32::from(places.broker(*place).address.port()) == found.port;
        places.running().into_iter().find(is_it)
    });
    commit(&mut places.broker(coordinator).connect(), group, "orders", 0, OFFSET);
}
