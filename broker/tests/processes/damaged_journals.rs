//! Broker processes whose write-ahead log or metadata journal is corrupt, stale or missing.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use millrace_metadata::config::BrokerConfig;
use millrace_storage::{DataDir, JournalOptions, NewIdentity};
use millrace_types::DirectoryId;
use tempfile::tempdir;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::joined::Joined;
use crate::common::shell::Shell;
use crate::common::{Broker, Starting, command, program, until};
use crate::repair::{files_below, offline};

const TOPIC: SharedTopic<'static> = SharedTopic { name: "t", partitions: 1, configs: &[("min.insync.replicas", "2")] };

fn files(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).expect("listed").map(|entry| entry.expect("an entry").path()).collect()
}

/// Changes the bytes of the journal in the folder `name`.
fn damage(directory: &Path, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let journals = files(&directory.join(name)).into_iter();
    let file = journals.filter(|path| path.extension().is_some_and(|it| it == "journal")).max().expect("a journal");
    let mut bytes = fs::read(&file).expect("read");
    change(&mut bytes);
    fs::write(file, bytes).expect("written");
}

/// Zeroes the metadata journal from the first mention of `topic` on.
fn lose_since(directory: &Path, topic: &str) {
    let name = format!("\"{topic}\"");
    damage(directory, "metadata", |bytes| {
        let from = bytes.windows(name.len()).position(|found| found == name.as_bytes()).expect("the topic");
        bytes[from..].fill(0);
    });
}

fn write(brokers: &[&Broker], topic: &str, value: &str) {
    until("a leader", || brokers.iter().find_map(|broker| broker.connect().produce(topic, 0, &[value]).ok()));
}

/// The distinct values of a topic. A write that was refused may have been appended too.
fn values(broker: &Broker, topic: &str) -> Vec<String> {
    let arguments = ["consume", topic, "--from-beginning", "--exit-at-end", "--bootstrap", &broker.address.to_string()];
    let output = program().args(arguments).output().expect("it runs");
    let mut values: Vec<String> = String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect();
    values.dedup();
    values
}

fn health(broker: &Broker) -> String {
    broker.http("GET", "/api/v1/cluster/health", "").1
}

/// Runs a single broker that gets one record in each of `topics`, and kills it.
fn fill(directory: &Path, topics: &[&str]) {
    let broker = Broker::start(directory, &[]);
    for topic in topics {
        assert_eq!(broker.connect().create_topic(topic, 1, &[]), 0);
        write(&[&broker], topic, "kept");
    }
    broker.kill();
}

/// Checks that the start is refused with a way on, and takes that way.
fn refuse_and_salvage(directory: &Path) {
    let output = command(directory, &[]).stderr(Stdio::piped()).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("`millrace repair "), "{said}");
    let unused = NewIdentity { directory_id: DirectoryId::from_u128(0), cluster_id: String::new() };
    let dir = DataDir::open(directory, unused).expect("opens");
    let judgement = millrace_node::journals::judge(&dir, &BrokerConfig::default(), false).expect("judged");
    judgement.salvage(&dir, &JournalOptions::default(), 0).expect("salvaged");
}

#[test]
fn a_lost_end_of_the_metadata_deletes_no_topic() {
    // Releases up to 0.1.3 note no ends.
    for is_noted in [true, false] {
        let root = tempdir().expect("a directory");
        fill(root.path(), &["early", "late"]);
        lose_since(root.path(), "late");
        if !is_noted {
            fs::remove_file(root.path().join("journal-ends")).expect("removed");
        }
        refuse_and_salvage(root.path());
        // The new history grows beyond the lost one.
        fill(root.path(), &["one", "two", "three"]);
        let broker = Broker::start(root.path(), &[]);
        assert_eq!(values(&broker, "early"), ["kept"]);
        let said = until("the alarm", || Some(health(&broker)).filter(|said| said.contains("unknown-logs")));
        let is_named = |log: &PathBuf| said.contains(&*log.file_name().expect("a name").to_string_lossy());
        let log = files(&root.path().join("topics")).into_iter().find(is_named).expect("health names the log");
        let printed = program().args(["restore", "print"]).arg(log.join("00000000000000000000.log")).output();
        let printed = printed.expect("it runs");
        assert!(printed.status.success() && String::from_utf8_lossy(&printed.stdout).contains("kept"), "{printed:?}");
        fs::remove_dir_all(log).expect("removed");
        until("the alarm ends", || (!health(&broker).contains("unknown-logs")).then_some(()));
    }
}

#[test]
fn a_single_broker_corrects_a_bit_and_outlives_its_write_ahead_log() {
    let root = tempdir().expect("a directory");
    fill(root.path(), &["t"]);
    ["qstate", "metadata"].into_iter().for_each(|name| damage(root.path(), name, |bytes| bytes[4_096 + 40] ^= 4));
    fill(root.path(), &["u"]);
    assert_eq!(files(&root.path().join("set-aside")).len(), 2, "the originals are kept");
    fs::remove_dir_all(root.path().join("qstate")).expect("removed");
    refuse_and_salvage(root.path());
    let broker = Broker::start(root.path(), &[]);
    for topic in ["t", "u"] {
        write(&[&broker], topic, "new");
        assert_eq!(values(&broker, topic), ["kept", "new"]);
    }
}

#[test]
fn a_damaged_broker_forms_no_majority_with_one_that_is_behind() {
    let damages: [fn(&Path); 2] = [
        |directory| lose_since(directory, "late"),
        |directory| fs::remove_dir_all(directory.join("qstate")).expect("removed"),
    ];
    for damage in damages {
        let mut cluster = Cluster::start(3, &[TOPIC], &[]);
        cluster.await_in_sync(1, "t", 3);
        cluster.stop(3);
        cluster.create(1, &SharedTopic { name: "late", ..TOPIC }, 3);
        for topic in ["t", "late"] {
            write(&[1, 2].map(|id| cluster.broker(id)), topic, "acknowledged");
        }
        [1, 2].into_iter().for_each(|id| cluster.kill(id));
        damage(&cluster.directory(2));
        let [two, three] = [2, 3].map(|id| Starting::run(cluster.command(id)));
        two.logged("not serving clients: a restored data directory");
        let all = [Starting::run(cluster.command(1)), two, three].map(Starting::ready);
        for topic in ["t", "late"] {
            assert_eq!(values(&all[1], topic), ["acknowledged"], "{topic}");
        }
        until("health", || health(&all[1]).contains(r#""causes":[]"#).then_some(()));
    }
}

#[test]
fn a_founder_without_its_metadata_gets_them_back_from_the_broker_that_has_joined() {
    let mut joined = Joined::start(2, &[]);
    assert_eq!(joined.broker(1).connect().create_replicated("t", 1, 2, &[]), 0);
    write(&[1, 2].map(|place| joined.broker(place)), "t", "kept");
    [1, 2].into_iter().for_each(|place| joined.take(place).kill());
    fs::remove_dir_all(joined.directory(1).join("metadata")).expect("removed");
    let founder = joined.begin(1, &[], &[]);
    founder.logged("not serving clients: a restored data directory");
    let both = [founder, joined.begin(2, &[], &[])].map(Starting::ready);
    assert_eq!(values(&both[0], "t"), ["kept"]);
}

#[test]
fn a_segment_that_is_lost_with_the_write_ahead_log_is_no_deletion() {
    let mut joined = Joined::start(3, &[]);
    joined.await_acceptors(3);
    let shell = Shell(joined.bootstrap());
    let directory = joined.directory(3);
    let lead = |id: usize| {
        let moved = || shell.command(&format!("cluster move t 0 --leader={id}")).output().expect("it runs");
        until("it leads", || moved().status.success().then_some(()));
    };
    shell.run("topic create t --replication-factor=3 --config=segment.ms=1", 0);
    for (id, line) in (1..).zip(["a\n", "b\n", "c\n"]) {
        lead(id);
        shell.feed(line, "produce t", 0);
    }
    for lost in [&["0.log"][..], &["1.log"], &["0.log", "0.index"]] {
        assert!(joined.take(3).stop().success());
        fs::remove_dir_all(directory.join("qstate")).expect("removed");
        let log = &files(&directory.join("topics"))[0];
        lost.iter().for_each(|name| fs::remove_file(log.join("0".repeat(19) + name)).expect(name));
        joined.run(3, &[1], &[]);
        lead(3);
        assert_eq!(values(joined.broker(3), "t"), ["a", "b", "c"], "{lost:?}");
    }
    assert!(joined.take(3).stop().success());
    assert_eq!(offline("check", &directory, &[]).1["findings"], serde_json::json!([]));
}

/// Starts `count` brokers whose topic `t` has the records a to d only in `store`, and a fifth one on their disks.
fn with_uploads(count: usize, store: &Path) -> (Joined, Shell) {
    let url = format!("remote.store.url={}", store.display());
    let joined = Joined::start(count, &[&url, "log.retention.check.interval.ms=100"]);
    joined.await_acceptors(count);
    let shell = Shell(joined.bootstrap());
    let configs = "--config=local.retention.bytes=0 --config=file.delete.delay.ms=0 --config=remote.segment.ms=1000";
    shell.run(&format!("topic create t --replication-factor={count} --config=remote.storage.enable=true {configs}"), 0);
    shell.feed("a\nb\nc\nd\n", "produce t", 0);
    let has_segment = || {
        let files = files_below(&joined.directory(count).join("topics"));
        files.iter().any(|path| path.extension().is_some_and(|kind| kind == "log"))
    };
    until("the upload", || (!has_segment()).then_some(()));
    shell.run("topic alter t --config=remote.segment.ms=3600000", 0);
    shell.feed("local\n", "produce t", 0);
    (joined, shell)
}

#[test]
fn a_replica_that_has_lost_both_journals_deletes_no_uploaded_record() {
    let store = tempdir().expect("a directory");
    let (mut joined, shell) = with_uploads(3, store.path());
    joined.take(3).kill();
    ["qstate", "metadata"].iter().for_each(|name| fs::remove_dir_all(joined.directory(3).join(name)).expect("removed"));
    joined.run(3, &[1], &[]);
    let moved = || shell.command("cluster move t 0 --leader=3").output().expect("it runs").status.success();
    until("it leads", || moved().then_some(()));
    assert_eq!(values(joined.broker(3), "t"), ["a", "b", "c", "d", "local"]);
}

#[test]
fn a_tiered_log_that_has_forgotten_its_epochs_gets_a_new_replica() {
    let store = tempdir().expect("a directory");
    let (mut joined, shell) = with_uploads(1, store.path());
    let logs = joined.directory(1).join("topics");
    joined.take(1).kill();
    fs::remove_dir_all(joined.directory(1).join("qstate")).expect("removed");
    refuse_and_salvage(&joined.directory(1));
    joined.run(1, &[], &[]);
    shell.run("topic delete-records t --before=1", 0);
    joined.grow(&[]);
    joined.await_sessions();
    shell.run("cluster move t 0 --to=2 --no-wait", 0);
    until("the move", || files_below(&logs).is_empty().then_some(()));
    assert_eq!(values(joined.broker(2), "t"), ["b", "c", "d", "local"]);
}
