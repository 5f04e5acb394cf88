//! A disk warns before it refuses records, a lone user can fill nearly all of it, and a full btrfs needs no restart.
//!
//! The tests mount filesystems, and are skipped like those of `disk_full_remedies.rs`.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::common::shell::Shell;
use crate::common::{Broker, Client, until};
use crate::disk_full_remedies::{has_own_mounts, sh};

const MIB: u64 = 1 << 20;
const RECORD: usize = 1 << 18;
const EXT4: &str = "truncate -s 400M image && mkfs.ext4 -q -m0 -b4096 image && mkdir disk && mount -o loop image disk";
const BTRFS: &str = "truncate -s 300M image && mkfs.btrfs -q image && mkdir disk && mount -o loop image disk";

/// A mounted filesystem.
struct Mounted(TempDir);

impl Mounted {
    /// Runs `mount`. Returns `None` in the process that has no mounts of its own.
    fn new(mount: &str) -> Option<Self> {
        has_own_mounts(mount).then(|| {
            let folder = tempfile::tempdir().expect("a directory");
            sh(mount, folder.path());
            Self(folder)
        })
    }

    fn path(&self) -> PathBuf {
        self.0.path().join("disk")
    }

    /// Starts a broker with the topic `t`.
    fn start(&self, configs: &[(&str, &str)]) -> (Broker, Client) {
        let broker = Broker::start(&self.path().join("data"), &[]);
        let mut client = broker.connect();
        assert_eq!(client.create_topic("t", 1, configs), 0);
        client.await_leaders("t");
        (broker, client)
    }

    fn total(&self) -> u64 {
        let space = rustix::fs::statvfs(self.path()).expect("its figures");
        space.f_blocks * space.f_frsize
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ends_with_the_namespace = Command::new("umount").arg("--lazy").arg(self.path()).status();
    }
}

fn writes(client: &mut Client) -> bool {
    client.produce("t", 0, &[&"x".repeat(RECORD)]).is_ok()
}

/// Writes `bytes`, and repeats each refused record.
fn write(client: &mut Client, bytes: u64) {
    for _ in 0..bytes / RECORD as u64 {
        until("room for a record", || writes(client).then_some(()));
    }
}

/// Waits until the health has `status`, and a cause of `kind`.
fn await_cause(broker: &Broker, status: &str, kind: &str) {
    until(&format!("{status} by {kind}"), || {
        let (_, health) = broker.json("GET", "/api/v1/cluster/health", "");
        let has_kind = health["causes"].as_array()?.iter().any(|cause| cause["kind"] == kind);
        (health["status"] == status && has_kind).then_some(())
    });
}

/// Runs the command in the advice of the cause `kind`, which must name the topic that fills the disk.
fn follow(broker: &Broker, kind: &str) {
    let advice = until(kind, || {
        let (_, health) = broker.json("GET", "/api/v1/cluster/health", "");
        health["causes"].as_array()?.iter().find(|cause| cause["kind"] == kind)?["advice"].as_str().map(str::to_owned)
    });
    let command = advice.split('`').find_map(|part| part.strip_prefix("millrace ")).expect(&advice);
    let sizes = Shell(broker.address.to_string()).run(command, 0);
    assert!(sizes.lines().any(|row| row.starts_with("t ")), "{sizes}");
}

#[test]
fn a_warning_comes_first_and_then_a_refusal_that_is_logged_and_critical() {
    let Some(disk) = Mounted::new(EXT4) else { return };
    let (broker, mut client) = disk.start(&[]);
    write(&mut client, disk.total() * 82 / 100);
    await_cause(&broker, "degraded", "disk-nearly-full");
    follow(&broker, "disk-nearly-full");
    assert_eq!(broker.metric("millrace_replicas_without_room"), 0.0);
    write(&mut client, disk.total() * 5 / 100);
    until("the critical alert", || {
        while writes(&mut client) {}
        (broker.metric("millrace_replicas_without_room") == 1.0).then_some(())
    });
    await_cause(&broker, "unavailable", "disk-full");
    follow(&broker, "disk-full");
    assert!((0..20).all(|_| !writes(&mut client)));
    broker.logged("records are refused");
    assert!(broker.log().iter().filter(|line| line.contains("refused for lack of disk space")).count() <= 1);

    Shell(broker.address.to_string()).run("topic delete-records t --before=end", 0);
    write(&mut client, MIB);
    until("health", || (broker.json("GET", "/api/v1/cluster/health", "").1["status"] == "healthy").then_some(()));
}

#[test]
fn a_retention_of_nearly_the_whole_disk_keeps_writes_going() {
    let Some(disk) = Mounted::new(EXT4) else { return };
    let (broker, mut client) = disk.start(&[("retention.bytes", &(disk.total() * 85 / 100).to_string())]);
    write(&mut client, disk.total() * 5 / 4);
    assert_eq!(broker.metric("millrace_disk_full_in_seconds"), 365.0 * 86_400.0);
}

#[test]
fn a_large_filesystem_with_little_free_space_is_healthy_and_takes_records() {
    let Some(disk) = Mounted::new(&EXT4.replace("400M", "16G")) else { return };
    let space = rustix::fs::statvfs(disk.path()).expect("its figures");
    sh(&format!("fallocate -l {} filler", space.f_bavail * space.f_frsize - 150 * MIB), &disk.path());
    let (broker, mut client) = disk.start(&[]);
    await_cause(&broker, "healthy", "disk-nearly-full");
    write(&mut client, 110 * MIB);
    await_cause(&broker, "degraded", "disk-nearly-full");
}

#[test]
fn a_briefly_full_btrfs_needs_no_restart() {
    let Some(disk) = Mounted::new(BTRFS) else { return };
    let (broker, mut client) = disk.start(&[]);
    broker.logged("the filesystem copies on write");
    let mut write = || client.produce("t", 0, &["a small record"]).is_ok();
    assert!((0..20).all(|_| write()));
    until("a refusal", || {
        sh("for size in 64k 4k; do dd if=/dev/zero bs=$size >> filler || true; sync -f .; done", &disk.path());
        (!write()).then_some(())
    });
    // These need the metadata's journal and the write-ahead log.
    let mut admin = broker.connect();
    assert_eq!(admin.create_topic("late", 1, &[]), 0);
    admin.await_leaders("late");
    sh("rm filler; sync -f .", &disk.path());
    until("writes", || write().then_some(()));
    until("writes to the new topic", || admin.produce("late", 0, &["x"]).ok());
}

#[test]
fn the_status_and_the_metrics_have_the_bytes_of_records_and_of_files() {
    let folder = tempfile::tempdir().expect("a directory");
    let data = folder.path().join("data");
    let broker = Broker::start(&data, &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 1, &[]), 0);
    client.await_leaders("t");
    write(&mut client, 8 * MIB);
    assert_eq!(broker.metric("millrace_disk_record_bytes") as u64 / MIB, 8);
    let (_, status) = broker.json("GET", "/api/v1/cluster/status", "");
    assert_eq!(status["brokers"][0]["disk_record_bytes"].as_u64().map(|bytes| bytes / MIB), Some(8), "{status}");
    until("the figures of `du`", || {
        let output = Command::new("du").arg("-sk").arg(&data).output().expect("it runs");
        let du = String::from_utf8_lossy(&output.stdout).split_whitespace().next()?.parse::<u64>().ok()? << 10;
        let get = |path| broker.json("GET", path, "").1;
        let shown = [
            get("/api/v1/cluster/status")["brokers"][0]["disk_used_bytes"].clone(),
            get("/api/v1/brokers/1")["disk_used_bytes"].clone(),
            Value::from(broker.metric("millrace_disk_used_bytes") as u64),
        ];
        shown.iter().all(|bytes| bytes.as_u64().is_some_and(|bytes| bytes.abs_diff(du) < MIB)).then_some(())
    });
}
