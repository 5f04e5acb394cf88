//! Tests of `millrace repair`, and of the guard of `millrace restore print`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use kafka_protocol::messages::InitProducerIdRequest;
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::common::shell::Shell;
use crate::common::{Broker, command, commit, program, until};

/// Runs `millrace check` or `millrace repair`, and returns the exit code and the JSON.
pub(crate) fn offline(word: &str, directory: &Path, flags: &[&str]) -> (i32, Value) {
    let output = program().args([word, "--json"]).args(flags).arg(directory).output().expect("it runs");
    let said = || json!(String::from_utf8_lossy(&output.stderr));
    (output.status.code().expect("an exit code"), serde_json::from_slice(&output.stdout).unwrap_or_else(|_| said()))
}

/// The files below `folder`, sorted.
pub(crate) fn files_below(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut files: Vec<_> =
        entries.flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] }).collect();
    files.sort();
    files
}

fn contents(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    files_below(root).into_iter().map(|path| (path.clone(), fs::read(path).expect("read"))).collect()
}

fn only(folder: &Path, extension: &str) -> PathBuf {
    files_below(folder).into_iter().find(|path| path.extension().is_some_and(|it| it == extension)).expect("a file")
}

fn change(file: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(file).expect("read");
    change(&mut bytes);
    fs::write(file, bytes).expect("written");
}

fn position(bytes: &[u8], text: &str) -> usize {
    bytes.windows(text.len()).position(|found| found == text.as_bytes()).expect(text)
}

fn value(offset: i64) -> String {
    format!("<{offset}>").repeat(100)
}

/// Returns the directory of a stopped broker whose `topics` have two partitions, and three records in the first.
fn stopped(topics: &[&str], more: impl FnOnce(&Broker)) -> TempDir {
    let root = tempdir().expect("a directory");
    let broker = Broker::start(root.path(), &[]);
    let mut client = broker.connect();
    for topic in topics {
        assert_eq!(client.create_topic(topic, 2, &[("retention.ms", "777000000")]), 0);
        client.await_leaders(topic);
        (0..3).for_each(|offset| assert_eq!(client.produce(topic, 0, &[&value(offset)]), Ok(offset)));
    }
    more(&broker);
    assert!(broker.stop().success());
    root
}

fn assert_refused(root: &Path) {
    let output = command(root, &[]).output().expect("it runs");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(&format!("`millrace repair {}`", root.display())), "{said}");
}

/// Repairs the directory, and returns the report. The command changes nothing without its flag, or a second time.
fn repair(root: &Path) -> Value {
    let before = contents(root);
    assert_eq!(offline("repair", root, &["--dry-run"]).0, 0);
    let (checked, _) = offline("check", root, &[]);
    let (unconfirmed, plan) = offline("repair", root, &[]);
    assert!(checked == 2 && unconfirmed == 5 && plan["repaired"] == false, "{plan}");
    assert!(contents(root) == before, "something has changed");
    let (code, report) = offline("repair", root, &["--accept-loss"]);
    assert!(code == 0 && (&report["losses"], &report["topics"]) == (&plan["losses"], &plan["topics"]), "{report}");
    let repaired = contents(root);
    assert_eq!(offline("check", root, &[]).1["findings"], json!([]));
    assert!(offline("repair", root, &["--accept-loss"]).0 == 0 && contents(root) == repaired);
    report
}

fn assert_whole(broker: &Broker, topic: &str) {
    assert_eq!(broker.connect().fetch_all(topic, 0), [0, 1, 2].map(|offset| (offset, value(offset))), "{topic}");
    assert_eq!(broker.connect().produce(topic, 0, &["new"]), Ok(3));
    assert_eq!(broker.connect().metadata(topic).partitions.len(), 2);
}

#[test]
fn one_bit_in_an_old_record_of_a_journal_leaves_a_way_on() {
    for folder in ["qstate", "metadata"] {
        let root = stopped(&["orders"], |_| {});
        change(&only(&root.path().join(folder), "journal"), |bytes| bytes[4_096 + 40] ^= 4);
        assert_eq!(repair(root.path())["losses"], json!([]));
        change(&only(&root.path().join(folder), "journal"), |bytes| bytes[4_096 + 40] ^= 4);
        assert_whole(&Broker::start(root.path(), &[]), "orders");
    }
}

#[test]
fn corrupt_records_are_named_and_given_up_and_their_segment_is_kept() {
    let root = stopped(&["orders"], |_| {});
    let segment = only(&root.path().join("topics"), "log");
    change(&segment, |bytes| {
        let at = position(bytes, "<1>") + 200;
        bytes[at] ^= 1;
    });
    let corrupt = fs::read(&segment).expect("read");
    let said = program().arg("repair").arg(root.path()).output();
    let said = String::from_utf8(said.expect("it runs").stdout).expect("text");
    assert!(said.contains("loss: orders-0: offsets 1 to 1"), "{said}");
    let report = repair(root.path());
    let original = fs::read(root.path().join(report["originals"][0].as_str().expect("a path"))).expect("read");
    assert!(original.len() > 1_000 && corrupt.starts_with(&original));
    let broker = Broker::start(root.path(), &[]);
    assert_eq!(offline("repair", root.path(), &["--accept-loss"]).0, 3, "the broker has the lock");
    assert_eq!(broker.connect().fetch_all("orders", 0), [0, 2].map(|offset| (offset, value(offset))));
    assert_eq!(broker.connect().produce("orders", 0, &["new"]), Ok(3));
}

#[test]
fn without_the_write_ahead_log_a_corrupt_last_batch_is_no_torn_tail() {
    let root = stopped(&["orders"], |_| {});
    fs::remove_dir_all(root.path().join("qstate")).expect("removed");
    change(&only(&root.path().join("topics"), "log"), |bytes| {
        let at = position(bytes, "<2>") + 200;
        bytes[at] ^= 1;
    });
    let report = repair(root.path());
    assert!(report["losses"].to_string().contains("offsets 2 to 2") && report["originals"] != json!([]), "{report}");
    assert_eq!(Broker::start(root.path(), &[]).connect().produce("orders", 0, &["new"]), Ok(3));
}

#[test]
fn an_emptied_log_keeps_its_deletion_and_its_epochs_across_repairs() {
    let root = stopped(&["orders"], |_| {});
    let segment = only(&root.path().join("topics"), "log");
    put_back(root.path(), &[], |_, shell| {
        shell.run("topic alter orders --config=remote.storage.enable=true --config=file.delete.delay.ms=0", 0);
        shell.run("backup create", 0);
        shell.run("topic delete-records orders --partition=0 --before=3", 0);
        shell.run("backup create", 0);
        until("the segment is removed", || (!segment.exists()).then_some(()));
    });
    let mut last = 0;
    for _ in 0..2 {
        fs::remove_dir_all(root.path().join("qstate")).expect("removed");
        repair(root.path());
        put_back(root.path(), &[], |broker, shell| {
            shell.run("backup create", 0);
            assert_eq!(shell.run("consume orders --from-beginning --exit-at-end", 0), "");
            let epoch = broker.connect().metadata("orders").partitions[0].leader_epoch;
            assert!(std::mem::replace(&mut last, epoch) < epoch);
        });
    }
}

#[test]
fn a_log_that_came_from_the_store_gets_a_leader_after_a_repair() {
    let root = stopped(&["orders"], |broker| {
        let shell = Shell(broker.address.to_string());
        shell.run("topic alter orders --config=remote.storage.enable=true", 0);
        shell.run("backup create", 0);
    });
    fs::remove_dir_all(root.path().join("topics")).expect("removed");
    for _ in 0..2 {
        fs::remove_dir_all(root.path().join("qstate")).expect("removed");
        assert_eq!(offline("repair", root.path(), &["--accept-loss"]).0, 0);
        let broker = Broker::start(root.path(), &[]);
        assert!(until("a leader", || broker.connect().produce("orders", 0, &["new"]).ok()) > 1 << 30);
        broker.kill();
    }
}

#[test]
fn an_uploaded_log_without_a_segment_and_without_notes_is_not_corrupt() {
    let root = stopped(&["orders"], |_| {});
    let segment = only(&root.path().join("topics"), "log");
    put_back(root.path(), &[], |_, shell| {
        let tiering = "topic alter orders --config=remote.storage.enable=true --config=local.retention.bytes=0";
        shell.run(&format!("{tiering} --config=remote.segment.ms=1000 --config=file.delete.delay.ms=0"), 0);
        until("the segment is removed", || (!segment.exists()).then_some(()));
    });
    fs::remove_dir_all(root.path().join("qstate")).expect("removed");
    fs::remove_file(segment.with_file_name("starts")).expect("removed");
    repair(root.path());
    let broker = Broker::start(root.path(), &[]);
    let read = Shell(broker.address.to_string()).run("consume orders --from-beginning --exit-at-end", 0);
    assert_eq!(read.lines().collect::<Vec<_>>(), [0, 1, 2].map(value));
}

#[test]
fn the_id_of_a_lost_schema_is_not_given_again() {
    let root = tempdir().expect("a directory");
    let settings = ["schema.registry.enable=true"];
    let register = |broker: &Broker, name: &str| {
        let schema = json!({"type": "record", "name": name, "doc": "x".repeat(200), "fields": []});
        let path = format!("/registry/subjects/{name}/versions");
        let body = json!({"schema": schema.to_string()}).to_string();
        until("an id", || broker.json("POST", &path, &body).1["id"].as_i64())
    };
    let broker = Broker::start(root.path(), &settings);
    let lost = ["kept", "lost"].map(|name| register(&broker, name))[1];
    assert!(broker.stop().success());
    change(&only(&root.path().join("topics"), "log"), |bytes| {
        let at = position(bytes, "lost");
        bytes[at..at + 4].fill(0);
    });
    assert_eq!(repair(root.path())["losses"][0]["topic"], "_schemas");
    assert!(register(&Broker::start(root.path(), &settings), "new") > lost);
}

#[test]
fn topics_return_under_the_names_that_are_left() {
    let topics = ["early", "unnamed", "legible", "intact"];
    let root = stopped(&topics, |broker| commit(&mut broker.connect(), "billing", "early", 0, 2));
    change(&only(&root.path().join("metadata"), "journal"), |bytes| {
        let lost = [position(bytes, "unnamed"), position(bytes, "legible") + 10, position(bytes, "__consumer_offsets")];
        lost.into_iter().for_each(|at| bytes[at..at + 8].fill(0));
    });
    assert_refused(root.path());
    let report = repair(root.path());
    let names = report["topics"].as_array().expect("a list").iter().map(|it| it["name"].as_str().expect("a name"));
    let mut names: Vec<&str> = names.collect();
    names.sort_unstable();
    assert!(matches!(names[..], ["__consumer_offsets", "legible", new] if new.starts_with("recovered-")), "{names:?}");
    let broker = Broker::start(root.path(), &[]);
    ["early", "legible", "intact", names[2]].into_iter().for_each(|topic| assert_whole(&broker, topic));
    let shell = Shell(broker.address.to_string());
    let held = "intact keeps all its records. `millrace topic alter intact --set retention.ms=777000000` returns to \
                its last known settings.";
    assert!(report["losses"].as_array().expect("a list").iter().any(|loss| loss["what"] == held), "{report}");
    assert!(!shell.run("topic describe intact --json", 0).contains("777000000"), "a lost change may have raised it");
    assert_eq!(shell.run("consume early --group=billing --max=1 --from-beginning", 0).lines().next(), Some(&*value(2)));
}

#[test]
fn journals_that_are_put_back_with_their_notes_cost_no_record() {
    for folders in [&["qstate"][..], &["metadata"], &["qstate", "metadata"]] {
        let root = stopped(&[], |broker| assert_eq!(broker.connect().create_topic("early", 2, &[]), 0));
        put_back(root.path(), &[folders, &["journal-ends"]].concat(), |broker, _| {
            let mut client = broker.connect();
            assert_eq!(client.create_topic("late", 2, &[]), 0);
            for topic in ["early", "late"] {
                client.await_leaders(topic);
                (0..3).for_each(|offset| assert_eq!(client.produce(topic, 0, &[&value(offset)]), Ok(offset)));
            }
        });
        assert_refused(root.path());
        let report = repair(root.path());
        let broker = Broker::start(root.path(), &[]);
        assert_whole(&broker, "early");
        // Without both journals, no file tells of its empty partition.
        let late = report["topics"][0]["name"].as_str().unwrap_or("late");
        assert_eq!(broker.connect().fetch_all(late, 0), [0, 1, 2].map(|offset| (offset, value(offset))), "{folders:?}");
    }
}

#[test]
fn no_producer_id_is_given_again_after_a_repair() {
    let new_id = |broker: &Broker| {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        until("an id", || Some(broker.connect().call(&request, 4).producer_id.0).filter(|id| *id >= 0))
    };
    for keeps_front in [true, false] {
        let root = stopped(&["orders"], |_| {});
        let mut ids = BTreeSet::new();
        let journal = only(&root.path().join("metadata"), "journal");
        let front = if keeps_front { fs::read(&journal).expect("read") } else { Vec::new() };
        let mut start_thrice = || {
            for _ in 0..3 {
                let broker = Broker::start(root.path(), &[]);
                assert!(ids.insert(new_id(&broker)), "keeps the front: {keeps_front}");
                assert!(broker.stop().success());
            }
        };
        start_thrice();
        for loses_wal in [false, false, true, true] {
            fs::remove_dir_all(root.path().join("metadata")).expect("removed");
            fs::create_dir(root.path().join("metadata")).and_then(|()| fs::write(&journal, &front)).expect("written");
            if loses_wal {
                fs::remove_dir_all(root.path().join("qstate")).expect("removed");
            }
            assert_eq!(offline("repair", root.path(), &["--accept-loss"]).0, 0);
            start_thrice();
        }
    }
}

/// Runs a broker on `root` for `work`, and then puts the earlier contents of `names` back.
fn put_back(root: &Path, names: &[&str], work: impl FnOnce(&Broker, &Shell)) {
    let mut old = contents(root);
    old.retain(|path, _| names.iter().any(|name| path.starts_with(root.join(name))));
    let broker = Broker::start(root, &["log.retention.check.interval.ms=100"]);
    work(&broker, &Shell(broker.address.to_string()));
    assert!(broker.stop().success());
    old.iter().for_each(|(path, bytes)| fs::write(path, bytes).expect("written"));
}

#[test]
fn metadata_that_lack_only_a_change_of_retention_are_noticed() {
    for names in [&["metadata", "journal-ends"][..], &["metadata", "qstate", "journal-ends"]] {
        let root = stopped(&["orders"], |_| {});
        put_back(root.path(), names, |_, shell| {
            shell.run("topic alter orders --config retention.ms=-1", 0);
            shell.feed("later\n", "produce orders", 0);
        });
        assert_refused(root.path());
        assert!(repair(root.path())["losses"].to_string().contains("orders keeps all its records"), "{names:?}");
        assert!(Broker::start(root.path(), &[]).stop().success());
    }
}

#[test]
fn a_log_without_a_segment_keeps_its_offsets_and_its_uploaded_records() {
    let tiering = "topic alter orders --config=remote.storage.enable=true --config=local.retention.bytes=0 \
                   --config=remote.segment.ms=1000";
    let deletion = "topic alter orders --config=retention.ms=1";
    for (name, line) in [("qstate", tiering), ("metadata", tiering), ("qstate", deletion)] {
        let root = stopped(&["orders"], |_| {});
        let segment = only(&root.path().join("topics"), "log");
        put_back(root.path(), &[name], |_, shell| {
            shell.run(&format!("{line} --config=file.delete.delay.ms=0"), 0);
            until("the segment is removed", || (!segment.exists()).then_some(()));
        });
        repair(root.path());
        let broker = Broker::start(root.path(), &[]);
        if line == tiering {
            let read = Shell(broker.address.to_string()).run("consume orders --from-beginning --exit-at-end", 0);
            assert_eq!(read.lines().collect::<Vec<_>>(), [0, 1, 2].map(value), "{name}");
        }
        assert_eq!(broker.connect().produce("orders", 0, &["new"]), Ok(3), "{name}: {line}");
    }
}

#[test]
fn uploaded_records_of_forgotten_epochs_are_served_and_the_uploads_go_on() {
    let upload = |root: &Path, shell: &Shell, line: &str| {
        shell.feed(line, "produce t", 0);
        shell.run("topic alter t --config=remote.segment.ms=1000", 0);
        let is_segment = |path: &PathBuf| path.extension().is_some_and(|kind| kind == "log");
        until("the upload", || (!files_below(&root.join("topics")).iter().any(is_segment)).then_some(()));
    };
    for (uploaded, local) in [("a\nb\n", ""), ("a\n", "local\n")] {
        let configs =
            [("remote.storage.enable", "true"), ("local.retention.bytes", "0"), ("file.delete.delay.ms", "0")];
        let root = stopped(&[], |broker| assert_eq!(broker.connect().create_topic("t", 1, &configs), 0));
        let early = contents(&root.path().join("qstate"));
        put_back(root.path(), &[], |_, shell| {
            upload(root.path(), shell, uploaded);
            shell.run("topic alter t --config=remote.segment.ms=3600000", 0);
        });
        put_back(root.path(), &[], |_, shell| drop(shell.feed(local, "produce t", 0)));
        early.iter().for_each(|(path, bytes)| fs::write(path, bytes).expect("written"));
        repair(root.path());
        put_back(root.path(), &[], |_, shell| {
            upload(root.path(), shell, "new\n");
            assert_eq!(shell.run("consume t --from-beginning --exit-at-end", 0), format!("{uploaded}{local}new\n"));
        });
        ["qstate", "metadata"].iter().for_each(|name| fs::remove_dir_all(root.path().join(name)).expect("removed"));
        assert!(repair(root.path())["losses"].to_string().contains("`millrace restore --from"));
    }
}

#[test]
fn a_restore_point_after_a_repair_is_the_newest() {
    let root = stopped(&["orders"], |broker| {
        let shell = Shell(broker.address.to_string());
        shell.run("topic alter orders --config=remote.storage.enable=true", 0);
        shell.run("backup create", 0);
    });
    let is_point = |path: &PathBuf| path.to_string_lossy().contains("/points/0");
    let newest = || files_below(&root.path().join("remote")).into_iter().rfind(is_point).expect("a point");
    put_back(root.path(), &["metadata"], |broker, shell| {
        (0..10).for_each(|number| assert_eq!(broker.connect().create_topic(&format!("t{number}"), 1, &[]), 0));
        shell.run("backup create", 0);
    });
    let before = newest();
    repair(root.path());
    put_back(root.path(), &[], |_, shell| drop(shell.run("backup create", 0)));
    assert_ne!(newest(), before);
}

#[test]
fn a_wrong_id_in_valid_json_is_noticed() {
    for field in ["directory_id", "cluster_id"] {
        let root = stopped(&["orders"], |_| {});
        let file = root.path().join("directory.json");
        let read = || serde_json::from_slice::<Value>(&fs::read(&file).expect("read")).expect("JSON")[field].clone();
        let right = read();
        change(&file, |bytes| {
            let at = position(bytes, right.as_str().expect("text"));
            bytes[at] = if bytes[at] == b'1' { b'3' } else { b'1' };
        });
        assert_refused(root.path());
        assert_eq!((&repair(root.path())["losses"], read()), (&json!([]), right));
        assert_whole(&Broker::start(root.path(), &[]), "orders");
    }
}

#[test]
fn the_journals_of_another_directory_are_set_aside() {
    let other = stopped(&["foreign"], |_| {});
    for folder in ["qstate", "metadata"] {
        let root = stopped(&["orders"], |_| {});
        fs::copy(only(&other.path().join(folder), "journal"), only(&root.path().join(folder), "journal"))
            .expect("copied");
        assert_refused(root.path());
        let report = repair(root.path());
        assert_whole(&Broker::start(root.path(), &[]), report["topics"][0]["name"].as_str().unwrap_or("orders"));
    }
}

#[test]
fn set_aside_records_of_a_compacted_topic_are_printed_only_on_request() {
    for (policy, code) in [("delete", 0), ("compact", 5)] {
        let root = stopped(&[], |broker| {
            assert_eq!(broker.connect().create_topic("t", 1, &[("cleanup.policy", policy)]), 0);
            Shell(broker.address.to_string()).feed("key:old\n", "produce t -k:", 0);
        });
        let segment = only(&root.path().join("topics"), "log");
        let partition = segment.parent().and_then(Path::file_name).expect("a folder").display();
        let file = root.path().join(format!("set-aside/{partition}.0.1.1.log"));
        fs::create_dir(root.path().join("set-aside")).and_then(|()| fs::copy(&segment, &file)).expect("copied");
        let shell = Shell(String::new());
        let line = format!("restore print {}", file.display());
        assert_eq!(shell.run(&line, code).contains("\"old\""), code == 0);
        assert!(shell.run(&format!("{line} --accept-overwrite"), 0).contains("\"old\""));
    }
}
