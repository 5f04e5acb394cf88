//! Tests of the HTTP interface in a cluster: any broker answers for all of them, or reports which parts are unknown.
//! The commands `millrace cluster` and `millrace explain` are tested here too, since they are its clients.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::process::{ChildStdout, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Instant;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::proxy::Proxy;
use crate::common::{Broker, DEADLINE, Process, commit, program, text, until};
use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, ElectLeadersRequest, FindCoordinatorRequest, TopicName, UnregisterBrokerRequest,
};
use millrace_metadata::membership::FEATURE_LEVEL;
use rustix::process::Signal;
use serde_json::{Value, json};

const PARTITIONS: usize = 3;

/// Starts three brokers, and creates the topic `t` on all of them with five records in each partition.
fn cluster(settings: &[&str]) -> Cluster {
    let settings = [&["offsets.topic.num.partitions=3"], settings].concat();
    let cluster = Cluster::start(3, &[SharedTopic { name: "t", partitions: PARTITIONS, configs: &[] }], &settings);
    for partition in 0..PARTITIONS {
        let number = i32::try_from(partition).expect("small");
        until("five records", || {
            let mut leader = cluster.broker(cluster.leader("t", partition, None)).connect();
            leader.produce("t", number, &["a", "b", "c", "d", "e"]).ok()
        });
    }
    cluster
}

/// Returns the coordinator of a group.
fn coordinator(cluster: &Cluster, group: &str) -> usize {
    until("a coordinator", || {
        let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![text(group)]);
        let found = cluster.broker(1).connect().call(&request, 4).coordinators.into_iter().next()?;
        usize::try_from(found.node_id.0).ok().filter(|_| found.error_code == 0)
    })
}

/// Returns a group that broker `id` coordinates. A slow broker can lose the first election of its partition, so the
/// preferred leaders are elected.
fn group_on(cluster: &Cluster, id: usize) -> String {
    let offsets = TopicPartitions::default().with_topic(TopicName(text("__consumer_offsets")));
    let election =
        ElectLeadersRequest::default().with_topic_partitions(Some(vec![offsets.with_partitions((0..4).collect())]));
    coordinator(cluster, "g0");
    until("the preferred coordinators", || {
        cluster.broker(1).connect().call(&election, 2);
        (0..20).map(|number| format!("g{number}")).find(|group| coordinator(cluster, group) == id)
    })
}

/// Creates a group by committing offset 2 in a partition of `t`, as if it had read two records.
fn read_two(cluster: &Cluster, group: &str, partition: usize) {
    let mut client = cluster.broker(coordinator(cluster, group)).connect();
    commit(&mut client, group, "t", i32::try_from(partition).expect("small"), 2);
}

fn get(cluster: &Cluster, id: usize, path: &str) -> (u16, Value) {
    cluster.broker(id).json("GET", &format!("/api/v1/{path}"), "")
}

#[test]
fn any_broker_describes_all_groups_and_partitions() {
    let cluster = cluster(&[]);
    let names: Vec<String> = (0..6).map(|number| format!("g{number}")).collect();
    for (at, group) in names.iter().enumerate() {
        read_two(&cluster, group, at % PARTITIONS);
    }
    for id in 1..=3 {
        until("every group is known", || {
            let (status, list) = get(&cluster, id, "groups");
            assert_eq!(status, 200, "{list}");
            let known: Vec<&str> = list["groups"].as_array()?.iter().filter_map(|group| group["id"].as_str()).collect();
            (known == names && list["unknown"] == json!([])).then_some(())
        });
        for group in &names {
            let (status, group) = get(&cluster, id, &format!("groups/{group}"));
            assert_eq!((status, &group["total_lag"]), (200, &json!(3)), "{group}");
            assert_eq!(group["offsets"][0]["high_watermark"], 5, "{group}");
        }
        assert_eq!(get(&cluster, id, "groups/none").0, 404);
        for partition in cluster.partitions(id, "t") {
            assert_eq!((&partition["log_start_offset"], &partition["high_watermark"]), (&json!(0), &json!(5)));
        }
    }
}

#[test]
fn a_change_by_any_broker_is_known_to_all_at_once() {
    let cluster = cluster(&[]);
    let ask = |id: usize, method, path: &str, body| cluster.broker(id).json(method, &format!("/api/v1/{path}"), body);
    for id in 1..=3 {
        let next = id % 3 + 1;
        let last = (id + 1) % 3 + 1;
        assert_eq!(ask(id, "POST", "topics", r#"{"name": "new", "partitions": 2}"#).0, 201);
        assert_eq!(ask(next, "GET", "topics/new", "").1["partitions"], 2);
        assert_eq!(ask(next, "PATCH", "topics/new", r#"{"configs": {"retention.ms": "60000"}}"#).0, 200);
        let (_, topic) = ask(last, "GET", "topics/new", "");
        let set = |config: &Value| config["key"] == "retention.ms" && config["value"] == "60000";
        assert!(topic["configs"].as_array().expect("a list").iter().any(set), "{topic}");
        assert_eq!(ask(last, "DELETE", "topics/new", "").0, 204);
        assert_eq!(ask(id, "GET", "topics/new", "").0, 404);
    }
}

#[test]
fn groups_of_a_paused_broker_are_reported_as_unknown() {
    // The session timeout is long, so that the paused broker counts as reachable during the requests, and no other
    // broker takes over.
    let cluster = cluster(&["peer.session.timeout.ms=5000"]);
    let halted = cluster.leader("t", 0, None);
    let asked = halted % 3 + 1;
    let its = group_on(&cluster, halted);
    let other = group_on(&cluster, asked);
    read_two(&cluster, &its, 0);
    read_two(&cluster, &other, 0);
    let its = format!("groups/{its}");
    let other = format!("groups/{other}");
    until("all is known", || (get(&cluster, asked, &other).1["total_lag"] == 3).then_some(()));

    cluster.broker(halted).pause();
    let paths = ["groups", &other, "topics/t/partitions", &its];
    let answers = std::thread::scope(|scope| {
        let cluster = &cluster;
        let waiting = paths.map(|path| scope.spawn(move || get(cluster, asked, path)));
        waiting.map(|answer| answer.join().expect("no panic"))
    });
    let [(_, list), (_, described), (_, partitions), (status, error)] = &answers;
    assert_eq!(list["unknown"][0]["coordinator"], halted, "{list}");
    assert_eq!(list["groups"].as_array().map(Vec::len), Some(1), "{list}");
    assert_eq!((&described["offsets"][0]["offset"], &described["total_lag"]), (&json!(2), &Value::Null), "{described}");
    assert_eq!((&partitions[0]["leader"], &partitions[0]["high_watermark"]), (&json!(halted), &Value::Null));
    let names_it = error["message"].as_str().is_some_and(|message| message.contains(&format!("broker {halted}")));
    assert!(*status == 504 && names_it, "{error}");

    cluster.broker(halted).resume();
    until("all is known again", || (get(&cluster, asked, &other).1["total_lag"] == 3).then_some(()));
}

/// Returns a command of the binary that uses the admin interface of `broker`.
fn command(broker: &Broker, line: &str) -> Command {
    let mut command = program();
    command.args(line.split(' ')).arg(format!("--admin={}", broker.admin));
    command
}

/// Runs a command, and checks that it exits with `code` and prints each of `parts`: to standard output if `code` is 0,
/// and otherwise to standard error.
fn run(broker: &Broker, line: &str, code: i32, parts: &[&str]) {
    let output = command(broker, line).output().expect("the binary runs");
    let printed = String::from_utf8_lossy(if code == 0 { &output.stdout } else { &output.stderr });
    let has_all = parts.iter().all(|part| printed.contains(part));
    assert!(output.status.code() == Some(code) && has_all, "{line}: expected {code}, {parts:?}: {output:?}");
}

/// A command that runs in the background, and is killed if the test fails.
struct Background {
    process: Process,
    output: ChildStdout,
    errors: mpsc::Receiver<String>,
}

impl Background {
    fn start(broker: &Broker, line: &str) -> Self {
        let mut command = command(broker, line);
        let mut process =
            Process::start(command.stdout(Stdio::piped()).stderr(Stdio::piped())).expect("the binary runs");
        let (_, output, errors) = process.pipes();
        let errors = BufReader::new(errors.expect("piped"));
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || errors.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { process, output: output.expect("piped"), errors: lines }
    }

    /// Reads standard error up to a line that contains `part`.
    fn says(&self, part: &str) {
        let mut said = String::new();
        let end = Instant::now() + DEADLINE;
        while !said.contains(part) {
            let line = self.errors.recv_timeout(end.saturating_duration_since(Instant::now()));
            said += &(line.unwrap_or_else(|error| panic!("{part} is not in {said}: {error}")) + "\n");
        }
    }

    fn wait(&mut self) -> ExitStatus {
        self.process.wait(DEADLINE).expect("a child").expect("the process ends")
    }
}

fn await_finalized(cluster: &Cluster) {
    until("a finalized cluster", || (get(cluster, 1, "cluster/status").1["finalized"] == true).then_some(()));
}

/// Waits until broker `id` reports `health` for every partition of `t`. Returns the entry for partition 0 from that
/// broker's `explain` response.
fn await_health(cluster: &Cluster, id: usize, health: &str) -> Value {
    until(health, || {
        let (_, explained) = get(cluster, id, "topics/t/explain");
        let is_only = explained["counts"].as_object()?.keys().eq([health]);
        is_only.then(|| explained["partitions"][0].clone())
    })
}

#[test]
fn a_broker_alone_answers_every_command_of_membership() {
    let directory = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), &[]);
    let mut client = broker.connect();
    assert_eq!(client.create_topic("t", 1, &[]), 0);
    client.await_leaders("t");
    run(&broker, "cluster finalize", 0, &[&format!("feature level {FEATURE_LEVEL} is finalized")]);
    run(&broker, "cluster status", 0, &["healthy\n", "acceptors: broker 1; a majority is reachable", "active"]);
    run(&broker, "cluster rebalance --json", 0, &[r#""state":"done""#]);
    run(&broker, "cluster cancel 1", 5, &["Operation 1 has already finished."]);
    run(&broker, "cluster cancel 2", 4, &["there is no operation 2"]);
    run(&broker, "cluster cancel", 4, &["no operation is in progress"]);
    run(&broker, "cluster rebalance --replicas 3", 5, &["cannot have 3 replicas"]);
    run(&broker, "cluster decommission 9", 4, &["Broker 9 is not registered"]);
    run(&broker, "cluster decommission 1 --rate fast", 2, &["50MB/s"]);
    run(&broker, "cluster forget 1", 5, &["it holds partition t-0"]);
    run(&broker, "explain t", 0, &["t-0 is healthy. Broker 1 leads, and broker 1 is in sync.\n"]);
    run(&broker, "explain t 1", 4, &["no partition 1"]);
    run(&broker, "explain a/b", 4, &["there is no topic a"]);
    assert_eq!(broker.json("POST", "/api/v1/cluster/operations", r#"{"kind": "drain"}"#).0, 400);
    assert_eq!(client.call(&UnregisterBrokerRequest::default().with_broker_id(9.into()), 0).error_code, 102);

    // Any web page can make a browser send this request by submitting a form. The broker must refuse it, because it has
    // an `Origin` header but no JSON content type.
    let mut stream = std::net::TcpStream::connect(broker.admin).expect("the admin interface listens");
    let request = "POST /api/v1/cluster/finalize HTTP/1.0\r\nOrigin: null\r\nContent-Length: 0\r\n\r\n";
    stream.write_all(request.as_bytes()).expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("a response");
    millrace_kit::openapi::check("POST", "/api/v1/cluster/finalize", &response);
    assert!(response.starts_with("HTTP/1.0 400") && response.contains("from a web page"), "{response}");
}

#[test]
fn a_command_follows_its_operation_through_a_signal_and_the_loss_of_its_broker() {
    // On a busy machine, a slow broker must not count as lost: that would change the placement and the leaders. A
    // killed broker is still noticed at once, by its closed connections.
    let mut cluster = Cluster::start(4, &[], &["peer.session.timeout.ms=10000"]);
    await_finalized(&cluster);
    cluster.create(1, &SharedTopic { name: "t", partitions: 4, configs: &[] }, 3);
    await_health(&cluster, 1, "healthy");
    run(cluster.broker(1), "cluster drain 4", 0, &["operation 1 (drain broker 4): drained"]);
    until("a broker without leaderships", || {
        let broker = &get(&cluster, 2, "cluster/status").1["brokers"][3];
        (broker["state"] == "draining" && broker["leaderships"] == 0 && broker["replicas"] == 3).then_some(())
    });
    run(cluster.broker(2), "cluster undrain 4", 0, &["broker 4 may lead partitions again"]);

    // Decommissioning broker 4 must move one partition to broker 3. Kill broker 3, so that the operation cannot end
    // yet.
    cluster.kill(3);
    run(cluster.broker(1), "cluster decommission 4 44", 4, &["broker 44 is not registered, so no broker"]);
    run(cluster.broker(1), "cluster decommission 3 4", 5, &["2 broker(s) would remain for the 3 replicas of t"]);
    run(cluster.broker(1), "cluster decommission 1 2 3 4 --reduce-replicas", 5, &["no broker would hold data"]);
    let mut first = Background::start(cluster.broker(1), "cluster decommission 4 --rate 50MB/s");
    first.says("operation 2 (decommission broker 4) has begun");
    first.process.signal(Signal::INT).expect("it runs");
    first.says("`millrace cluster cancel 2 --admin 127.0.0.1:");
    assert_eq!(first.wait().signal(), Some(2));
    let (_, operation) = get(&cluster, 2, "cluster/operations/2");
    assert_eq!((&operation["state"], &operation["bytes_per_second"]), (&json!("running"), &json!(50_000_000)));

    until("broker 4 knows the operation", || (get(&cluster, 4, "cluster/operations/2").0 == 200).then_some(()));
    let mut second = Background::start(cluster.broker(4), "cluster decommission 4 --json");
    second.says("operation 2 (decommission broker 4) is already in progress");
    cluster.kill(4);
    second.says("asking the other brokers");
    cluster.restart(3);
    assert!(second.wait().success());
    let last = BufReader::new(&mut second.output).lines().last().expect("a line").expect("text");
    assert_eq!(serde_json::from_str::<Value>(&last).expect("JSON")["state"], "done", "{last}");
    run(cluster.broker(1), "cluster decommission 4", 0, &["operation 2 (decommission broker 4): done"]);
    until("three brokers", || (get(&cluster, 3, "cluster/status").1["brokers"].as_array()?.len() == 3).then_some(()));
}

#[test]
fn a_broker_without_a_majority_refuses_administration_clearly_and_serves_clients() {
    let mut cluster = cluster(&["offsets.topic.replication.factor=1"]);
    await_finalized(&cluster);
    cluster.create(1, &SharedTopic { name: "single", partitions: 3, configs: &[] }, 1);
    let own = (0..3).find(|partition| cluster.leader("single", *partition, None) == 1).expect("one on each broker");
    let own = i32::try_from(own).expect("small");
    let group = group_on(&cluster, 1);
    cluster.await_in_sync(1, "t", 3);

    cluster.kill(3);
    assert_eq!(await_health(&cluster, 1, "under-replicated")["summary"], "It waits for broker 3 to return.");
    cluster.kill(2);
    await_health(&cluster, 1, "unavailable");
    let broker = cluster.broker(1);
    run(broker, "explain t 0", 0, &["2 of its 3 voters are needed", "ends at offset 5", "Start brokers 2 and 3."]);
    run(broker, "cluster status", 0, &["acceptors: brokers 1, 2, 3; no majority is reachable"]);
    let cause = "only with a majority of the brokers 1, 2, 3, but broker 1 cannot reach 2, 3";
    run(broker, "cluster drain 1", 3, &[cause]);
    let (status, error) = broker.json("POST", "/api/v1/topics", r#"{"name": "new"}"#);
    assert!(status == 504 && error["message"].as_str().is_some_and(|text| text.contains(cause)), "{error}");

    let mut client = broker.connect();
    assert_eq!(client.produce("single", own, &["a", "b", "c"]), Ok(0));
    assert_eq!(client.fetch_all("single", own).len(), 3);
    commit(&mut client, &group, "single", own, 2);
    assert_eq!(get(&cluster, 1, &format!("groups/{group}")).1["total_lag"], 1);
}

#[test]
fn partitions_elect_and_members_join_groups_without_a_majority_of_acceptors() {
    let settings = ["offsets.topic.replication.factor=1", "offsets.topic.num.partitions=4"];
    let mut cluster = Cluster::start(4, &[], &settings);
    let ids = |list: &Value| -> Vec<usize> { serde_json::from_value(list.clone()).expect("broker ids") };
    let acceptors = until("three acceptors of four brokers", || {
        let status = get(&cluster, 1, "cluster/status").1;
        Some(ids(&status["acceptors"])).filter(|acceptors| acceptors.len() == 3 && status["finalized"] == true)
    });
    let first = acceptors[0];
    let second = acceptors[1];
    let third = acceptors[2];
    let other = (1..=4).find(|id| !acceptors.contains(id)).expect("one is no acceptor");
    let brokers = [first, third, other].map(|id| BrokerId(i32::try_from(id).expect("small"))).to_vec();
    let topic = CreatableTopic::default()
        .with_name(TopicName(text("t")))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(brokers)]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    assert_eq!(cluster.broker(other).connect().call(&request, 7).topics[0].error_code, 0);
    let group = group_on(&cluster, other);
    until("the preferred leader", || cluster.broker(first).connect().produce("t", 0, &["before"]).ok());
    cluster.await_in_sync(other, "t", 3);

    cluster.kill(second);
    cluster.kill(first);
    until("a new leader", || {
        cluster.broker(cluster.leader("t", 0, Some(first))).connect().produce("t", 0, &["after"]).ok()
    });
    let broker = cluster.broker(other);
    run(broker, "cluster status", 0, &["no majority is reachable"]);
    let line = format!("consume t --group {group} --from-beginning --exit-at-end");
    let mut consume = program();
    let output = consume.args(line.split(' ')).args(["--bootstrap", &broker.address.to_string()]).output();
    let printed = String::from_utf8(output.expect("the binary runs").stdout).expect("text");
    assert!(printed.starts_with("before\n") && printed.ends_with("after\n"), "{printed}");
    assert_eq!(get(&cluster, other, &format!("groups/{group}")).1["total_lag"], 0);
}

#[test]
fn a_third_broker_names_the_pair_that_is_cut() {
    // Broker 1 dials broker 2 through `proxy`. To cut the link, the test later points `proxy` at `dead_end`, a proxy
    // without a target that closes every connection.
    let proxy = Proxy::new();
    let dead_end = Proxy::new();
    let topic = SharedTopic { name: "t", partitions: PARTITIONS, configs: &[] };
    let cluster = Cluster::start_by(3, &[topic], &[], |from, to, address| {
        if (from, to) != (1, 2) {
            return address.to_owned();
        }
        proxy.set_target(address);
        proxy.address.clone()
    });
    await_health(&cluster, 3, "healthy");
    proxy.set_target(&dead_end.address);
    until("the cut is named", || {
        proxy.cut();
        let (_, explained) = get(&cluster, 3, "topics/t/explain");
        (explained["partitions"][0]["summary"] == "It waits for a session between brokers 1 and 2.").then_some(())
    });
    for id in 1..=3 {
        until("the cut is a cause, and no broker is down", || {
            let verdict = get(&cluster, id, "cluster/health").1.to_string();
            (verdict.contains("Brokers 1 and 2 run, but have no session") && !verdict.contains("is down")).then_some(())
        });
    }
}
