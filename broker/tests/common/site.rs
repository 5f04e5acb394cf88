//! Clusters that share a directory as their remote store.

use std::io::{Seek, Write};
use std::path::PathBuf;

use serde_json::Value;
use tempfile::{TempDir, TempPath};

use super::{Broker, program, until};

pub const TIERED: (&str, &str) = ("remote.storage.enable", "true");
pub const PROMPT: (&str, &str) = ("remote.segment.ms", "50");

/// Settings with which restore points release a deleted topic at once.
pub const BRIEF_POINTS: [&str; 2] = ["remote.backup.interval.ms=200", "remote.backup.retention.ms=0"];

/// A folder with a store, keys and data directories.
pub struct Site(pub TempDir);

impl Site {
    pub fn new() -> Self {
        Self(tempfile::tempdir().expect("a folder"))
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn store(&self) -> String {
        format!("remote.store.url={}", self.path("store").display())
    }

    pub fn key(&self, letter: &str) -> String {
        std::fs::write(self.path(letter), letter.repeat(42) + "A=\n").expect("written");
        format!("cluster.key.file={}", self.path(letter).display())
    }

    /// Starts a lone broker. Its cluster id is `name` up to the first dot.
    pub fn start(&self, name: &str, more: &[&str]) -> Broker {
        let id = format!("cluster.id={}", name.split('.').next().expect("a part"));
        let store = self.store();
        let own = [&id, &store, "remote.backup.interval.ms=50", "offsets.topic.num.partitions=1"];
        Broker::start(&self.path(name), &[&own, more].concat())
    }

    /// Returns the exit code and all output of a command.
    pub fn run(&self, broker: &Broker, line: &str, input: &str) -> (i32, String) {
        let mut file = tempfile::tempfile().expect("a file");
        file.write_all(input.as_bytes()).and_then(|()| file.rewind()).expect("written");
        let mut command = program();
        command.env("MILLRACE_BOOTSTRAP", broker.address.to_string()).env("MILLRACE_PASSWORD", "password");
        let output = command.args(line.split(' ')).current_dir(&self.0).stdin(file).output().expect("it runs");
        (
            output.status.code().expect("no signal"),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
        )
    }

    pub fn ok(&self, broker: &Broker, line: &str) -> String {
        self.ends(broker, line, 0, "")
    }

    pub fn ends(&self, broker: &Broker, line: &str, code: i32, text: &str) -> String {
        let (ended, output) = self.run(broker, line, "");
        assert!(ended == code && output.contains(text), "{line}: {ended}: {output}");
        output
    }

    /// The committed records of partition 0, with their offsets and times.
    pub fn records(&self, broker: &Broker, topic: &str) -> Vec<Value> {
        let line = format!("consume {topic} --partition 0 --from-beginning --exit-at-end --read-committed --json");
        self.ok(broker, &line).lines().map(|line| serde_json::from_str(line).expect(line)).collect()
    }

    pub fn files(&self, folder: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.path("store").join(folder)).into_iter().flatten().flatten();
        let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
        paths.sort();
        paths
    }

    /// Lets the cluster `old` put no restore point until the result is dropped, as if it had an earlier release.
    pub fn forbid_points(&self) -> TempPath {
        let obstacle = self.path("store/old/points");
        std::fs::create_dir_all(self.path("store/old")).and_then(|()| std::fs::write(&obstacle, "")).expect("written");
        TempPath::try_from_path(obstacle).expect("an absolute path")
    }

    /// Lets a takeover watch the stopped `cluster` as briefly as one with frequent points.
    pub fn shorten_watch(&self, cluster: &str) {
        std::fs::write(self.path("store").join(cluster).join("alive"), "0 0").expect("written");
    }

    pub fn await_backup(&self, cluster: &str, text: &str) -> String {
        let newest = || std::fs::read_to_string(self.files(&format!("{cluster}/backups")).pop()?).ok();
        until("a backup", || newest().filter(|backup| backup.contains(text)))
    }
}

pub fn create(broker: &Broker, topic: &str, partitions: i32, configs: &[(&str, &str)]) {
    assert_eq!(broker.connect().create_topic(topic, partitions, configs), 0);
    broker.connect().await_leaders(topic);
}

pub fn await_tiered(broker: &Broker, topic: &str, offset: i64) {
    let partitions = || broker.json("GET", &format!("/api/v1/topics/{topic}/partitions"), "").1;
    until("the upload", || (partitions()[0]["tiers"]["tiered_offset"] == offset).then_some(()));
}
