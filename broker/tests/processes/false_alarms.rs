//! Routine work raises no alarm, and the faults that resemble it still do.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use crate::common::joined::Joined;
use crate::common::shell::Shell;
use crate::common::{Broker, Starting, until};

const ALL: [usize; 3] = [1, 2, 3];
const LOSS: &str = "acknowledged records from the end on may be lost";
const MOVE: &str = "partitions continue on copied data directories";

fn start_all(joined: &mut Joined, seeds: &[usize]) {
    let starting: Vec<Starting> = ALL.iter().map(|place| joined.begin(*place, seeds, &[])).collect();
    for (place, one) in ALL.into_iter().zip(starting) {
        joined.ready(place, one);
    }
}

fn lines_with(joined: &Joined, text: &str) -> Vec<String> {
    let lines = joined.running().into_iter().flat_map(|place| joined.broker(place).log());
    lines.filter(|line| line.contains(text)).collect()
}

fn write(joined: &Joined, topic: &str) {
    let produce = |place: &usize| joined.broker(*place).connect().produce(topic, 0, &["kept"]).ok();
    until("a leader", || ALL.iter().find_map(produce));
}

fn metadata_epochs(joined: &Joined) -> [u64; 3] {
    let epoch = |place| joined.broker(place).json("GET", "/api/v1/cluster", "").1["metadata_epoch"].as_u64();
    ALL.map(|place| epoch(place).expect("an epoch"))
}

fn shell(joined: &Joined, script: &str) {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).current_dir(joined.directory(1).parent().expect("a parent"));
    assert!(command.status().expect("sh runs").success(), "{script}");
}

/// Stops three brokers by `stop`, and starts them on copies, which `script` may change. Returns the number of
/// partitions that raise the alarm, out of one with three replicas and one with a single replica.
fn alarms_after_copy(stop: fn(Broker), script: &str) -> usize {
    let mut joined = Joined::start(3, &["log.level=info"]);
    for (topic, replicas) in [("one", 1), ("all", 3)] {
        assert_eq!(joined.broker(1).connect().create_replicated(topic, 1, replicas, &[]), 0);
        write(&joined, topic);
    }
    for round in ["cp -a $n earlier$n", "mv $n old; cp -a old $n; rm -r old"] {
        let before = metadata_epochs(&joined).into_iter().max().expect("three");
        ALL.into_iter().for_each(|place| stop(joined.take(place)));
        shell(&joined, &format!("for n in 1 2 3; do {round}; done"));
        if round.starts_with("mv") {
            shell(&joined, script);
        }
        start_all(&mut joined, &[]);
        // A broker serves before it has registered. Rule M19 goes by the registered starts.
        until("three registrations", || metadata_epochs(&joined).iter().all(|at| *at >= before + 3).then_some(()));
        ["one", "all"].into_iter().for_each(|topic| write(&joined, topic));
    }
    let moved = |line: &String| line.rsplit('=').next().and_then(|count| count.parse::<usize>().ok()).expect("a count");
    let alarms = until("both elections are judged", || {
        let alarms = lines_with(&joined, LOSS).len();
        (alarms + lines_with(&joined, MOVE).iter().map(moved).sum::<usize>() >= 2).then_some(alarms)
    });
    let counted: f64 = ALL.iter().map(|place| joined.broker(*place).metric("millrace_unclean_recovery_total")).sum();
    assert_eq!(counted, alarms as f64);
    // The originals may have run again, which only the operator knows.
    let warnings = lines_with(&joined, "the later records are absent");
    assert!(alarms > 0 || warnings.len() == 3, "{warnings:?}");
    assert!(warnings.iter().all(|line| line.contains("WARN") && line.contains("stopped_at=2")), "{warnings:?}");
    alarms
}

fn stop_cleanly(broker: Broker) {
    assert!(broker.stop().success());
}

#[test]
fn a_move_after_a_clean_stop_is_no_loss() {
    assert_eq!(alarms_after_copy(stop_cleanly, "true"), 0);
}

#[test]
fn copies_of_killed_brokers_may_be_a_loss() {
    assert_eq!(alarms_after_copy(Broker::kill, "true"), 2);
}

#[test]
fn declared_copies_may_be_a_loss() {
    assert_eq!(alarms_after_copy(stop_cleanly, "touch 1/restored.json 2/restored.json 3/restored.json"), 2);
}

#[test]
fn aged_copies_may_be_a_loss_although_their_files_are_new() {
    let script = r#"for n in 1 2 3; do sed 's/\("stopped_at": *\)[0-9]*/\11577836800000/' $n/clean >aged; mv aged $n/clean; done"#;
    assert_eq!(alarms_after_copy(stop_cleanly, script), 2);
}

#[test]
fn one_copy_from_an_earlier_stop_may_be_a_loss() {
    assert!(alarms_after_copy(stop_cleanly, "rm -r 2; mv earlier2 2") >= 1);
}

#[test]
fn a_founding_refuses_nobody() {
    let mut joined = Joined::places(3, &[]);
    start_all(&mut joined, &ALL);
    joined.await_sessions();
    assert_eq!(lines_with(&joined, "refuse"), Vec::<String>::new());
}

#[test]
fn a_join_that_has_to_wait_is_not_refused() {
    let mut joined = Joined::start(3, &["log.level=info"]);
    joined.await_acceptors(3);
    [2, 3].into_iter().for_each(|place| joined.take(place).kill());
    joined.add_place();
    let _fourth = joined.begin(4, &[1], &[]);
    assert!(joined.broker(1).logged("has to wait for its admission").contains("INFO"));
    assert_eq!(lines_with(&joined, "refused another"), Vec::<String>::new());
}

#[test]
fn short_lived_topics_are_no_outage() {
    let joined = Joined::start(3, &[]);
    let shell = Shell(joined.bootstrap());
    let is_done = AtomicBool::new(false);
    let outages = std::thread::scope(|scope| {
        let looks = scope.spawn(|| {
            let places = ALL.into_iter().cycle().take_while(|_| !is_done.load(Relaxed)).take(100_000);
            let looks = places.map(|place| joined.broker(place).json("GET", "/api/v1/cluster/health", "").1);
            looks.filter(|health| health["status"] == "unavailable").collect::<Vec<_>>()
        });
        for _ in 0..10 {
            shell.run("topic create brief --partitions 3 --replication-factor 3", 0);
            shell.run("cluster wait", 0);
            shell.run("topic delete brief", 0);
        }
        is_done.store(true, Relaxed);
        looks.join().expect("it ends")
    });
    assert!(outages.is_empty(), "{outages:#?}");
}

#[test]
fn a_full_address_is_not_taken_for_a_missing_broker() {
    for key in ["max.connections.per.ip", "max.connections"] {
        let directory = tempfile::tempdir().expect("a directory");
        let broker = Broker::start(directory.path(), &[&format!("{key}=2")]);
        let served = || {
            let mut client = broker.connect();
            client.try_call(&crate::common::api_versions(), 3).map(|_| client)
        };
        let _held = [until("a place", served), until("a place", served)];
        let text = Shell(broker.address.to_string()).run("cluster status", 3);
        assert!(text.contains(key) && !text.contains("Is a broker running"), "{text}");
        assert!(broker.logged("a connection is refused").contains(key));
    }
}
