//! Tests the verdict on the stop of a broker, the readiness that systemd gets, and the return of a healed broker.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::joined::Joined;
use crate::common::shell::Shell;
use crate::common::{Signal, Starting, until};

#[test]
fn no_broker_may_stop_while_another_is_down_or_drained() {
    let mut cluster = Cluster::start(3, &[SharedTopic { name: "t", partitions: 3, configs: &[] }], &[]);
    let shell = Shell(cluster.broker(2).address.to_string());
    until("a finalized cluster", || shell.run("cluster status", 0).contains(": finalized").then_some(()));
    shell.run("topic create lone --replication-factor 1", 0);
    let waited = shell.run("cluster wait", 0);
    assert!(waited.contains("is healthy") && waited.contains("a single copy (topics: lone)"), "{waited}");
    let waited = shell.run("cluster wait --may-stop any", 0);
    assert!(waited.contains("1 partition takes no writes (topics: lone)"), "{waited}");
    shell.run("topic delete lone", 0);
    shell.run("cluster wait --may-stop 9", 4);

    shell.run("cluster drain 3", 0);
    assert!(shell.run("cluster wait --may-stop 1 --timeout 1", 6).contains("broker 3 is drained"));
    shell.run("cluster undrain 3", 0);

    cluster.kill(1);
    until("a degraded cluster", || shell.run("cluster status", 0).starts_with("degraded").then_some(()));
    let refusal = shell.run("cluster drain 3", 5);
    assert!(refusal.contains("3 partitions take no writes without it, since broker 1 is down"), "{refusal}");
    assert!(shell.run("cluster wait --may-stop 3 --timeout 1", 6).contains("the acceptors have no majority"));
    shell.run("cluster wait --timeout 1", 6);
    shell.run("cluster wait --available", 0);
    shell.run("cluster wait --may-stop 1", 0);
    let degraded = "millrace_cluster_health{status=\"degraded\"} 1";
    until("the metric", || cluster.broker(2).http("GET", "/metrics", "").1.contains(degraded).then_some(()));
    shell.run("cluster drain 3 --force", 0);

    cluster.restart(1);
    shell.run("cluster wait --may-stop 3", 0);
}

#[test]
fn a_healed_broker_returns_on_its_own_directory_and_keeps_its_old_records_aside() {
    let mut joined = Joined::start(4, &["broker.lost.timeout=1s"]);
    let shell = Shell(joined.client(2).to_owned());
    shell.run("cluster wait", 0);
    shell.run("topic create t --partitions 4", 0);
    (0..4).for_each(|partition| drop(shell.feed("a\n", &format!("produce t --partition {partition}"), 0)));
    // The founder has neither seeds nor a stored id.
    joined.take(1).kill();
    until("the removal", || (joined.status(2)["brokers"].as_array()?.len() == 3).then_some(()));
    let returning = joined.begin(1, &[], &[]);
    returning.logged("it has joined again without replicas");
    until("four brokers", || (joined.status(2)["brokers"][0]["id"] == 1).then_some(()));
    shell.run("cluster wait", 0);
    let noted = |text: &str| shell.run("cluster status", 0).contains(text);
    until("the note", || noted("Broker 1 holds no replica").then_some(()));
    shell.run("cluster rebalance", 0);
    until("the end of the note", || (!noted("holds no replica")).then_some(()));
    assert_eq!(shell.run("consume t --from-beginning --max 4", 0).matches('a').count(), 4);
    let entries =
        std::fs::read_dir(joined.directory(1)).expect("a directory").map(|entry| entry.expect("an entry").path());
    assert_eq!(entries.filter(|path| path.join("topics").exists() && path.join("metadata").exists()).count(), 1);
    let removal = until("the note about the records", || {
        let status = shell.run("cluster status", 0);
        status.split('`').find(|part| part.starts_with("rm -r ")).map(str::to_owned)
    });
    assert!(std::process::Command::new("sh").args(["-c", &removal]).status().expect("a shell").success());
    until("the end of that note", || (!noted("rm -r ")).then_some(()));
}

#[test]
fn a_healed_broker_does_not_take_the_place_of_its_successor() {
    let mut joined = Joined::start(4, &["broker.lost.timeout=1s"]);
    joined.take(4).kill();
    until("the removal", || (joined.status(1)["brokers"].as_array()?.len() == 3).then_some(()));
    let successor = joined.grow(&["--broker-id", "4"]);
    joined.take(successor).kill();
    // The first start may only learn of the removal.
    let ends = [(); 2].map(|()| joined.begin(4, &[1], &[]).end().code());
    assert_eq!(ends[1], Some(1));
    assert!(joined.directory(4).join("metadata").exists());
}

#[test]
fn systemd_learns_of_the_readiness_and_a_flag_that_overrides_the_file_says_so() {
    let joined = Joined::places(1, &[]);
    let folder = tempfile::tempdir().expect("a directory");
    let socket = folder.path().join("notify");
    let file = folder.path().join("millrace.toml");
    std::fs::write(&file, "[log]\ndir = \"large-disk\"\n").expect("written");
    let notifications = UnixDatagram::bind(&socket).expect("bound");
    notifications.set_read_timeout(Some(Duration::from_secs(60))).expect("set");
    let mut command = joined.command(1, &[], &["--config", file.to_str().expect("text")]);
    command.env("NOTIFY_SOCKET", &socket);
    let broker = Starting::run(command).ready();
    let mut message = [0; 1024];
    while !message.starts_with(b"READY=1") {
        notifications.recv(&mut message).expect("a notification");
    }
    assert_eq!(broker.http("GET", "/health/ready", "").0, 200);
    broker.logged("log.dir: the flag --data-dir overrides it");
    broker.send(Signal::HUP);
    broker.logged("SIGHUP is ignored");
    assert!(broker.stop().success());
}
