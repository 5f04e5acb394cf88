//! Tests of a broker without a reachable majority, because of a fault or a wrong configuration.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::proxy::Proxy;
use crate::common::{Broker, lasting_address, program, signal, until, wait};
use rustix::process::Signal;

fn ready(cluster: &Cluster, id: usize) -> (u16, serde_json::Value) {
    cluster.broker(id).json("GET", "/health/ready", "")
}

#[test]
fn a_broker_without_a_majority_is_not_ready_and_gives_the_reason() {
    let mut cluster = Cluster::start(3, &[SharedTopic { name: "t", partitions: 1, configs: &[] }], &[]);
    (1..=3).for_each(|id| until("ready", || (ready(&cluster, id).0 == 200).then_some(())));

    // With only broker 2 down, a majority remains: broker 1 stays ready, and listing the groups still succeeds.
    let bootstrap = cluster.broker(1).address.to_string();
    let groups = || {
        let listed = program().args(["group", "list", "--timeout", "2", "--bootstrap", &bootstrap]).output();
        let listed = listed.expect("it runs");
        (listed.status.success(), String::from_utf8_lossy(&listed.stderr).into_owned())
    };
    cluster.kill(2);
    assert_eq!(ready(&cluster, 1).0, 200);
    until("the groups are listed", || groups().0.then_some(()));

    cluster.kill(3);
    let reason = until("not ready", || {
        let (status, answer) = ready(&cluster, 1);
        (status == 503).then(|| answer["reason"].as_str().expect("a reason").to_owned())
    });
    assert!(reason.contains("1 of 3 brokers"), "{reason}");
    // An isolated broker returns all brokers in its metadata, and the client reports those that it cannot reach.
    let (listed, output) = groups();
    assert!(!listed && output.contains("broker 2 cannot be reached"), "{output}");
    assert!(!output.contains("no broker can be reached"), "{output}");
    cluster.restart(3);
    until("ready again", || (ready(&cluster, 1).0 == 200).then_some(()));
}

/// A broker has more partitions than permits for elections, so a permit or a replica that is forgotten leaves some
/// without a leader.
#[test]
fn many_partitions_are_led_again_when_the_majority_returns() {
    const PARTITIONS: u16 = 800;
    let topic = SharedTopic { name: "t", partitions: PARTITIONS.into(), configs: &[] };
    let mut cluster = Cluster::start(2, &[topic], &["num.network.threads=1"]);
    let await_led = |cluster: &Cluster, brokers: &[usize], count: u16| {
        let led = || brokers.iter().map(|id| cluster.metric(*id, "millrace_partitions_led")).sum::<f64>();
        until(&format!("{count} partitions are led"), || ((led() - f64::from(count)).abs() < 0.5).then_some(()));
    };
    await_led(&cluster, &[1, 2], PARTITIONS);
    cluster.kill(2);
    await_led(&cluster, &[1], 0);
    cluster.restart(2);
    await_led(&cluster, &[1, 2], PARTITIONS);
}

#[test]
fn an_unreachable_broker_is_not_ready() {
    // Give broker 1 a wrong address for broker 2, so that they get no session and neither reaches a majority.
    let elsewhere = lasting_address();
    let way = |id: usize, other: usize, address: &str| {
        if id == 1 && other == 2 { elsewhere.clone() } else { address.to_owned() }
    };
    let cluster = Cluster::start_by(2, &[], &[], way);
    let (status, answer) = ready(&cluster, 2);
    assert_eq!((status, &answer["status"]), (503, &"not ready".into()), "{answer}");
}

/// Starts a command against `broker`, with one line of input.
fn spawn(broker: &Broker, line: &str) -> Child {
    let mut command = program();
    command.args(line.split(' ')).arg(format!("--bootstrap={}", broker.address));
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it runs");
    let _unread = child.stdin.take().expect("piped").write_all(b"line\n");
    child
}

/// Waits for a command, and returns its exit code, standard output and standard error.
fn outcome(mut child: Child) -> (Option<i32>, String, String) {
    wait(&mut child);
    let output = child.wait_with_output().expect("its output");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (output.status.code(), text(output.stdout), text(output.stderr))
}

/// Starts three brokers, each with one partition of `t`, and kills the leader of one partition. Returns the cluster,
/// that partition, the live broker that coordinates all groups, and the killed broker.
///
/// Every partition has a record `a`, which the group `old` has read. The lost partition also has an unread record `b`.
fn cluster_with_a_lost_partition() -> (Cluster, usize, usize, usize) {
    let settings = ["group.initial.rebalance.delay.ms=0", "offsets.topic.num.partitions=1"];
    let mut cluster = Cluster::start(3, &[SharedTopic { name: "all", partitions: 1, configs: &[] }], &settings);
    cluster.create(1, &SharedTopic { name: "t", partitions: 3, configs: &[] }, 1);
    (0..3).for_each(|partition| produce(&cluster, partition, "a"));
    assert_eq!(outcome(spawn(cluster.broker(1), "consume t -e -g old -f %v")).1, "aaa");
    let healthy = cluster.leader("__consumer_offsets", 0, None);
    let partition = usize::from(cluster.leader("t", 0, None) == healthy);
    let lost = cluster.leader("t", partition, None);
    produce(&cluster, partition, "b");
    cluster.kill(lost);
    until("no leader", || cluster.leader_by(healthy, "t", partition).is_none().then_some(()));
    (cluster, partition, healthy, lost)
}

fn produce(cluster: &Cluster, partition: usize, value: &str) {
    let leader = cluster.broker(cluster.leader("t", partition, None));
    until("a record", || leader.connect().produce("t", i32::try_from(partition).expect("small"), &[value]).ok());
}

#[test]
fn consume_from_the_end_skips_nothing_in_a_partition_that_comes_back() {
    let (mut cluster, partition, healthy, lost) = cluster_with_a_lost_partition();
    let last = format!("-n 2 -o -1 -p {partition}");
    let cases = [
        ("-n 1", "line"),
        ("-n 1 -o end", "line"),
        (&last, "bline"),
        ("-n 1 -g new", "line"),
        ("-n 2 -g old", "bline"),
    ];
    let mut readers = cases.map(|(flags, _)| spawn(cluster.broker(healthy), &format!("consume t -f %v {flags}")));
    for child in &mut readers {
        let notice = BufReader::new(child.stderr.as_mut().expect("piped")).lines().next().expect("a line");
        assert!(notice.expect("text").contains("has no leader"));
        // Pause the consumer, so that the next record is written before the consumer notices that the leader is back.
        signal(child.id(), Signal::STOP);
    }
    cluster.restart(lost);
    let produced = outcome(spawn(cluster.broker(healthy), &format!("produce t -p {partition}")));
    readers.iter().for_each(|child| signal(child.id(), Signal::CONT));
    assert_eq!(produced.0, Some(0), "{produced:?}");
    for ((code, printed, errors), (flags, expected)) in readers.map(outcome).into_iter().zip(cases) {
        assert_eq!((code, printed.as_str()), (Some(0), expected), "{flags}: {errors}");
    }
}

#[test]
fn commands_name_a_broker_with_a_wrong_advertised_address() {
    let (mut cluster, partition, healthy, lost) = cluster_with_a_lost_partition();
    let proxy = Proxy::new();
    cluster.restart_advertising(lost, &proxy.address);
    for id in 1..=3 {
        until("a leader", || cluster.leader_by(id, "t", partition));
        until("the address", || {
            cluster.broker(id).http("GET", "/api/v1/brokers", "").1.find(proxy.address.rsplit(':').next()?)
        });
    }
    let spawn = |line: &str| spawn(cluster.broker(healthy), line);
    let cause = format!("broker {lost} cannot be reached at {}", proxy.address);
    let produce = format!("produce t -p {partition} --timeout 4");
    // A command that keeps waiting names the cause twice: in a notice, and in its error.
    let cases = [
        (produce.as_str(), "", 2),
        ("consume t -e -f %v", "aa", 2),
        ("consume t -e -f %v -g new", "aa", 2),
        ("topic describe t", "PARTITION", 1),
        ("group describe old", "old", 1),
    ];
    for (child, (line, expected, times)) in cases.map(|case| spawn(case.0)).into_iter().zip(cases) {
        let (code, printed, errors) = outcome(child);
        assert_eq!((code, errors.matches(&cause).count()), (Some(3), times), "{line}: {errors}");
        assert!(printed.contains(expected) && errors.contains("--advertise"), "{line}: {printed} {errors}");
    }

    let directory = tempfile::tempdir().expect("a directory");
    let outsider = Broker::start(directory.path(), &[]);
    proxy.set_target(&outsider.address.to_string());
    let (_, list, errors) = outcome(spawn("broker list"));
    assert!(list.matches(" yes ").count() == 2 && errors.contains("leads to another cluster"), "{list} {errors}");
}
