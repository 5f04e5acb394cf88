//! The promises that commands print about restore points hold, also when a single broker grows to a cluster.

use crate::common::joined::Joined;
use crate::common::shell::Shell;
use crate::common::until;

const ON: &str = "cluster config --set remote.backup.all.enable=true";
const OFF: &str = "cluster config --set remote.backup.all.enable=false";

/// Starts a single broker with the store in its data directory, and backs up the topic `t`.
fn backed_up(settings: &[&str]) -> (Joined, Shell) {
    let joined = Joined::start(1, &[&["offsets.topic.num.partitions=1"], settings].concat());
    let shell = Shell(joined.bootstrap());
    shell.run(ON, 0);
    shell.run("topic create t --partitions 3", 0);
    // The first point lets the cluster find its store, and only then do topics get their folders.
    shell.run("backup create", 0);
    shell.feed("a\nb\n", "produce t --partition 0", 0);
    until("a point with t", || (!shell.run("backup create", 0).contains("not tiered")).then_some(()));
    shell.run("backup create", 0);
    (joined, shell)
}

/// Runs `line`, and returns the command that it promises.
fn promised(shell: &Shell, line: &str) -> String {
    let output = shell.run(line, 0);
    for text in ["can be undone until", "remote.backup.retention.ms is lowered", "the broker's disk fills", "share"] {
        assert!(output.contains(text), "{output}");
    }
    output.split('`').nth(1).and_then(|line| line.strip_prefix("millrace ")).expect("a command").to_owned()
}

fn records(shell: &Shell, topic: &str) -> String {
    shell.run(&format!("consume {topic} --from-beginning --exit-at-end"), 0)
}

/// Waits until so many further points have come that thinning has passed all earlier ones.
fn await_thinning(joined: &Joined) {
    let times = || {
        let listed = joined.broker(1).json("GET", "/api/v1/restore-points", "").1;
        let points = listed["points"].as_array().cloned().unwrap_or_default();
        points.iter().filter_map(|point| point["taken_at"].as_i64()).collect::<Vec<_>>()
    };
    let mut newest = times().first().copied();
    for _ in 0..16 {
        newest = until("a point", || Some(times().first().copied()).filter(|time| *time > newest));
    }
}

#[test]
fn each_printed_undo_outlasts_thinning_the_end_of_backups_and_a_restart() {
    let (mut joined, shell) = backed_up(&["remote.backup.interval.ms=100"]);
    shell.run("topic create empty", 0);
    shell.run("topic create again", 0);
    shell.feed("old\n", "produce again", 0);
    let created = shell.run("backup create", 0);
    assert!(created.contains("remote.backup.retention.ms is lowered"), "{created}");
    let manual = created.lines().nth(1).and_then(|row| row.split_whitespace().last()).expect("a path").to_owned();
    await_thinning(&joined);
    // One at a time, so that no point is the last of two.
    let [t, empty, again] = ["t", "empty", "again"].map(|name| {
        let command = promised(&shell, &format!("topic delete {name}"));
        await_thinning(&joined);
        command
    });
    shell.feed("new\n", "produce again", 0);
    shell.run(OFF, 0);
    assert!(joined.take(1).stop().success());
    joined.run(1, &[], &[]);
    await_thinning(&joined);

    shell.run(&t, 0);
    shell.run(&empty, 0);
    assert!(shell.run(&again, 5).contains("--replace"));
    shell.run(&format!("{again} --replace"), 0);
    shell.run(&format!("topic restore t --point {manual} --as manual"), 0);
    assert_eq!(["t", "empty", "again", "manual"].map(|name| records(&shell, name)), ["a\nb\n", "", "old\n", "a\nb\n"]);
}

#[test]
fn a_broker_that_has_tried_backups_grows_to_a_healthy_cluster() {
    let (mut joined, shell) = backed_up(&["remote.backup.interval.ms=200"]);
    shell.run(&promised(&shell, "topic delete t"), 0);
    shell.run("topic create keys --config conditional.append.enable=true --config cleanup.policy=compact", 0);
    shell.run(OFF, 0);
    await_thinning(&joined);
    joined.grow(&[]);
    joined.grow(&[]);
    shell.run("cluster rebalance --replicas 3", 0);
    shell.run("cluster wait", 0);
    assert_eq!(records(&shell, "t"), "a\nb\n");
    assert!(shell.run("topic restore t --as u", 5).contains("Brokers 2, 3 have no remote.store.url"));
}

#[test]
fn a_deletion_says_that_a_broker_without_the_store_blocks_its_undo() {
    let (mut joined, shell) = backed_up(&[]);
    joined.grow(&[]);
    // Only the first broker can read the points.
    let first = Shell(joined.broker(1).address.to_string());
    let output = first.run("topic delete t", 0);
    assert!(output.contains("refused until all brokers share the store, and broker 2 has none"), "{output}");
    assert!(shell.run("topic restore t", 5).contains("Broker 2 has no remote.store.url"));
}

#[test]
fn the_printed_commands_end_the_uploads_that_one_restore_point_has_begun() {
    let mut joined = Joined::start(1, &[]);
    let shell = Shell(joined.bootstrap());
    for line in ["kv create keys", "kv put keys k kept", "backup create"] {
        shell.run(line, 0);
    }
    joined.grow(&[]);
    let refusal = shell.run("cluster rebalance --replicas 2", 5);
    let commands: Vec<_> = refusal.split('`').filter_map(|line| line.strip_prefix("millrace ")).collect();
    assert!(commands.len() == 1 && commands[0].starts_with("topic alter keys"), "{refusal}");
    shell.run(commands[0], 0);
    shell.run("cluster rebalance --replicas 2", 0);
    shell.run("cluster wait", 0);
    assert!(shell.run("kv get keys k", 0).contains("kept"));
}

#[test]
fn a_rebalance_to_a_broker_without_the_store_is_refused_and_both_remedies_work() {
    for shares_store in [true, false] {
        let (mut joined, shell) = backed_up(&[]);
        joined.grow(&[]);
        let refusal = shell.run("cluster rebalance --replicas 2", 5);
        assert!(refusal.contains("Broker 2 has no remote.store.url") && refusal.contains(OFF), "{refusal}");
        until("the advice", || {
            joined.broker(1).http("GET", "/api/v1/cluster/health", "").1.contains(OFF).then_some(())
        });
        let shared = tempfile::tempdir().expect("a folder");
        if shares_store {
            [2, 1].into_iter().for_each(|place| assert!(joined.take(place).stop().success()));
            let store = shared.path().join("store");
            let mut copy = std::process::Command::new("cp");
            assert!(copy.arg("-a").arg(joined.directory(1).join("remote")).arg(&store).status().expect("cp").success());
            let url = format!("remote.store.url={}", store.display());
            let starting = [1, 2].map(|place| (place, joined.begin(place, &[3 - place], &["--set", &url])));
            starting.into_iter().for_each(|(place, starting)| joined.ready(place, starting));
            joined.await_sessions();
        } else {
            shell.run(OFF, 0);
        }
        shell.run("cluster rebalance --replicas 2", 0);
        shell.run("cluster wait", 0);
        if shares_store {
            shell.feed("c\n", "produce t --partition 0", 0);
            shell.run("backup create", 0);
            shell.run("topic restore t --as u --before now", 0);
            assert_eq!(records(&shell, "u"), "a\nb\nc\n");
        }
    }
}
