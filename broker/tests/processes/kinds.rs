//! Tests of stores and locks beside other features. The metadata's tests walk the whole table of kinds.

use std::io::{BufRead, BufReader};

use tempfile::tempdir;

use crate::common::shell::{Shell, start};
use crate::common::{Broker, until};

#[test]
fn a_lock_stays_held_when_partitions_are_asked_for() {
    let (_directory, _broker, shell) = start();
    shell.run("lock L --acquire --ttl 10m", 0);
    assert!(shell.run("topic alter millrace-locks --partitions 3", 5).contains("a held lock is free"));
    shell.run("lock L --show", 0);
    shell.run("lock other --acquire", 0);
}

#[test]
fn a_tiered_store_keeps_its_keys_across_a_restart() {
    let (directory, broker, shell) = start();
    for line in ["kv create s", "kv put s a 1", "topic alter s --config remote.storage.enable=true", "kv put s b 2"] {
        shell.run(line, 0);
    }
    broker.kill();
    let broker = Broker::start(directory.path(), &[]);
    let shell = Shell(broker.address.to_string());
    assert_eq!(
        [shell.run("kv get s a", 0), shell.run("kv get s b", 0)].map(|value| value.trim().to_owned()),
        ["1", "2"]
    );
}

#[test]
fn a_watch_sees_the_keys_that_retention_removes() {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &["log.retention.check.interval.ms=100"]);
    let shell = Shell(broker.address.to_string());
    shell.run("kv create s", 0);
    shell.run("kv put s old 1", 0);
    let mut watch = crate::common::Process::start(&mut shell.command("kv watch s")).expect("it starts");
    let mut lines = BufReader::new(watch.pipes().1.expect("piped")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("old")));
    shell.run("topic alter s --config cleanup.policy=compact,delete --config retention.ms=1", 0);
    assert!(lines.next().is_some_and(|line| line.contains("delete") && line.contains("old")));
}

#[test]
#[ignore = "a checked promotion waits 10 s"]
fn a_store_returns_with_its_later_writes_and_despite_an_expiry_at_the_source() {
    let (_theirs, _source, source) = start();
    let (_ours, _broker, here) = start();
    source.run("kv create s", 0);
    source.run("kv put s a 0", 0);
    source.run("kv put s worker up --ttl 25s", 0);
    here.run(&format!("adopt --from {}", source.0), 0);
    here.run("adopt status --wait", 0);
    here.run("adopt promote --all", 0);
    let revision = here.run("kv put s a 1 --if-revision 0", 0);
    here.run(&format!("kv put s a 2 --if-revision {}", revision.trim()), 0);
    let has_expired = || source.command("kv get s worker").output().expect("it runs").status.code() == Some(4);
    until("the lease ends at the source", || has_expired().then_some(()));
    here.run("adopt return s", 0);
    assert_eq!(source.run("kv get s a", 0).trim(), "2");
}

#[test]
fn a_restored_store_repeats_no_epoch_and_no_revision() {
    let folder = tempdir().expect("a directory");
    let data = folder.path().join("data");
    let copy = folder.path().join("copy");
    let put = |directory, lines: &[&str]| {
        let broker = Broker::start(directory, &[]);
        let shell = Shell(broker.address.to_string());
        let revision = lines.iter().fold(String::new(), |_, line| shell.run(line, 0)).trim().parse::<i64>();
        let epoch = broker.connect().metadata("s").partitions[0].leader_epoch;
        assert!(broker.stop().success());
        (epoch, revision.expect("a revision"))
    };
    put(&data, &["kv create s", "kv put s old 1"]);
    assert!(std::process::Command::new("cp").arg("-a").args([&data, &copy]).status().expect("it runs").success());
    let lost = put(&data, &["kv put s lost 1", "kv put s lost 2"]);
    let new = put(&copy, &["kv put s new 1"]);
    assert!(new.0 > lost.0 && new.1 > lost.1, "{lost:?} before the restore, and {new:?} after it");
}

#[test]
fn a_store_within_its_lowered_limit_loads_after_a_restart() {
    let (directory, broker, shell) = start();
    let large = format!("kv put s large {}", "v".repeat(5_000));
    let limit = "topic alter s --config conditional.append.max.bytes=1000";
    for line in ["kv create s", &large, "kv delete s large", limit, "kv put s a 1"] {
        shell.run(line, 0);
    }
    assert!(broker.stop().success());
    let broker = Broker::start(directory.path(), &[]);
    assert_eq!(Shell(broker.address.to_string()).run("kv get s a", 0).trim(), "1");
}
