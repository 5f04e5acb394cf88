//! Tests that the next start removes the data of interrupted deletions, and nothing else.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::common::Broker;
use millrace_storage::wal::{self, NewStart, Wal};
use millrace_storage::{Disk, JournalOptions, RealDisk, partition_dir};
use millrace_types::{TopicId, TopicPartition};
use tempfile::tempdir;
use uuid::Uuid;

fn orphan(number: u128, root: &Path) -> (TopicPartition, PathBuf) {
    let partition = TopicPartition::new(TopicId(Uuid::from_u128(number)), 0);
    let dir = root.join(partition_dir(partition));
    fs::create_dir_all(&dir).expect("made");
    fs::write(dir.join("00000000000000000000.log"), [0; 4096]).expect("written");
    (partition, dir)
}

/// Opens the write-ahead log of a stopped broker.
fn store(root: &Path) -> Wal {
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(root).expect("opens"));
    let known = Wal::inspect(&*disk, Path::new("qstate")).expect("reads").starts;
    let directory = known.last().expect("a start").directory;
    let boot = NewStart { directory, boot_id: "test".to_owned(), nonce: 1 };
    Wal::open(&disk, Path::new("qstate"), JournalOptions::default(), boot).expect("opens")
}

#[test]
fn directories_and_state_of_deleted_topics_are_removed() {
    let root = tempdir().expect("a directory");
    let broker = Broker::start(root.path(), &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("kept", 1, &[]), 0);
    client.await_leaders("kept");
    client.produce("kept", 0, &["a", "b"]).expect("acknowledged");
    let deleted = ["one", "two"].map(|name| {
        assert_eq!(client.create_topic(name, 1, &[]), 0);
        let id = client.metadata(name).topic_id;
        let arguments = ["topic", "delete", name, "--bootstrap", &broker.address.to_string()];
        assert!(crate::common::program().args(arguments).status().expect("it runs").success());
        id.as_u128()
    });
    drop(client);
    assert!(broker.stop().success());

    let (_, forgotten) = orphan(deleted[0], root.path());
    let (remembered, in_store) = orphan(deleted[1], root.path());
    let (_, unknown) = orphan(1, root.path());
    let other = root.path().join("topics/lost+found");
    fs::create_dir_all(&other).expect("made");
    let mut wal = store(root.path());
    let kept: Vec<TopicPartition> = wal.partitions().map(|(partition, _)| partition).collect();
    wal.write(&[wal::Record::Epoch { tp: remembered, epoch: 1, start: 0 }]).expect("written");
    wal.write(&[wal::Record::Flushed { tp: remembered, upto: 7 }]).expect("written");
    wal.flush().expect("flushed");
    drop(wal);

    let broker = Broker::start(root.path(), &[]);
    let mut client = broker.connect();
    client.await_leaders("kept");
    assert_eq!(client.fetch_all("kept", 0).len(), 2);
    drop(client);
    assert!(broker.stop().success());
    assert!(!forgotten.exists() && !in_store.exists(), "left behind");
    assert!(other.exists() && unknown.exists(), "directories without a recorded deletion are kept");
    assert!(kept.iter().all(|partition| root.path().join(partition_dir(*partition)).exists()));
    let wal = store(root.path());
    assert!(wal.partition(remembered).is_none());
    assert_eq!(wal.partitions().map(|(partition, _)| partition).collect::<Vec<_>>(), kept);
}

#[test]
fn earlier_releases_are_kept_out_while_a_log_is_unknown() {
    let root = tempdir().expect("a directory");
    let has_version = |version: u8| {
        let identity = fs::read_to_string(root.path().join("directory.json")).expect("read");
        identity.contains(&format!("\"format_version\": {version},"))
    };
    assert!(Broker::start(root.path(), &[]).stop().success() && has_version(1));
    let (_, unknown) = orphan(1, root.path());
    assert!(Broker::start(root.path(), &[]).stop().success() && has_version(4));
    let broker = Broker::start(root.path(), &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 1, &[]), 0);
    crate::common::until("the shared journal", || {
        (client.produce("t", 0, &["a"]).is_ok() && root.path().join("journal").exists()).then_some(())
    });
    assert!(has_version(4));
    fs::remove_dir_all(unknown).expect("removed");
    crate::common::until("the way back", || has_version(3).then_some(()));
}

#[test]
fn nothing_is_removed_when_the_metadata_cannot_be_replayed() {
    let root = tempdir().expect("a directory");
    assert!(Broker::start(root.path(), &[]).stop().success());
    let (_, dir) = orphan(1, root.path());
    let journals = fs::read_dir(root.path().join("metadata")).expect("listed");
    for journal in journals.map(|entry| entry.expect("an entry").path()) {
        let mut bytes = fs::read(&journal).expect("read");
        bytes[4_096..4_200].fill(0xff);
        fs::write(&journal, bytes).expect("written");
    }
    let mut child = crate::common::command(root.path(), &[]).spawn().expect("the binary runs");
    assert!(!crate::common::wait(&mut child).success(), "the broker does not start with corrupt metadata");
    assert!(dir.join("00000000000000000000.log").exists());
}
