//! Broker processes on data directories that are restored from snapshots or copies (`docs/operating/backup.md`).

use std::path::Path;
use std::process::{Command, Stdio};

use kafka_protocol::messages::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::joined::Joined;
use crate::common::site::{PROMPT, TIERED};
use crate::common::{Broker, Starting, binary, program, text, until};
use crate::force_metadata::{force, partition_folders};

const TOPIC: SharedTopic<'static> = SharedTopic { name: "t", partitions: 1, configs: &[("min.insync.replicas", "2")] };

/// Runs `script` beside `directory`, with the broker's binary as `$0`.
fn shell(directory: &Path, script: &str) {
    let mut command = Command::new("sh");
    command.args(["-ec", script]).arg(binary()).current_dir(directory.parent().expect("a parent"));
    assert!(command.status().expect("sh runs").success(), "{script}");
}

/// Puts the snapshot of broker 2 back so that its files do not give it away, as a snapshot of a block device does.
const UNNOTICED: &str = "rm -r 2; cp -r snapshot 2; rm 2/origin.json";

fn snapshot(cluster: &Cluster) {
    cluster.broker(2).pause();
    shell(&cluster.directory(2), "cp -a 2 snapshot");
    cluster.broker(2).resume();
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

/// Returns stopped brokers, of which 3 has missed the record "acknowledged" and what `more` does. The snapshot of
/// broker 2 lacks both.
fn after_outage(more: impl FnOnce(&Cluster)) -> Cluster {
    let mut cluster = Cluster::start(3, &[TOPIC], &[]);
    write(&[1, 2, 3].map(|id| cluster.broker(id)), "t", "early");
    cluster.await_in_sync(1, "t", 3);
    cluster.stop(3);
    snapshot(&cluster);
    more(&cluster);
    write(&[1, 2].map(|id| cluster.broker(id)), "t", "acknowledged");
    [1, 2].into_iter().for_each(|id| cluster.kill(id));
    cluster
}

fn create_late(cluster: &Cluster) {
    cluster.create(1, &SharedTopic { name: "late", ..TOPIC }, 3);
    write(&[1, 2].map(|id| cluster.broker(id)), "late", "acknowledged");
}

#[test]
fn a_copied_or_declared_snapshot_forms_no_majority_with_a_broker_that_was_away() {
    for restore in ["rm -r 2; mv snapshot 2".to_owned(), format!("{UNNOTICED}; $0 restore declare 2")] {
        let cluster = after_outage(create_late);
        shell(&cluster.directory(2), &restore);
        let [two, three] = [2, 3].map(|id| Starting::run(cluster.command(id)));
        two.logged("not serving clients: a restored data directory");
        let all = [Starting::run(cluster.command(1)), two, three].map(Starting::ready);
        assert_eq!(values(&all[1], "t"), ["early", "acknowledged"]);
        assert_eq!(values(&all[1], "late"), ["acknowledged"]);
    }
}

/// Broker 2 is an acceptor in the other tests, so the metadata log alone keeps its replicas from starting too early.
#[test]
fn restored_replicas_elect_no_leader_while_the_acceptors_have_a_majority() {
    let mut cluster = Cluster::start(4, &[], &[]);
    let create = |cluster: &Cluster, name| {
        let placed = CreatableReplicaAssignment::default().with_broker_ids([1, 4, 3].map(Into::into).to_vec());
        let topic = CreatableTopic::default().with_name(TopicName(text(name))).with_assignments(vec![placed]);
        let topics = vec![topic.with_num_partitions(-1).with_replication_factor(-1)];
        let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(10_000);
        until(name, || (cluster.broker(1).connect().call(&request, 7).topics[0].error_code == 0).then_some(()));
    };
    create(&cluster, "t");
    cluster.await_in_sync(1, "t", 3);
    cluster.stop(3);
    cluster.broker(4).pause();
    shell(&cluster.directory(4), "cp -a 4 snapshot");
    cluster.broker(4).resume();
    create(&cluster, "late");
    for topic in ["t", "late"] {
        write(&[1, 4].map(|id| cluster.broker(id)), topic, "acknowledged");
    }
    [1, 4].into_iter().for_each(|id| cluster.kill(id));
    shell(&cluster.directory(4), "rm -r 4; mv snapshot 4");
    let [_three, four] = [3, 4].map(|id| Starting::run(cluster.command(id))).map(Starting::ready);
    cluster.restart(1);
    for topic in ["t", "late"] {
        assert_eq!(values(&four, topic), ["acknowledged"], "{topic}");
    }
}

#[test]
fn a_peer_notices_a_snapshot_by_its_beats() {
    let mut cluster = Cluster::start(3, &[TOPIC], &[]);
    cluster.await_in_sync(1, "t", 3);
    snapshot(&cluster);
    // The alarm about set-aside files travels with a beat. So it shows that broker 1 has heard a later one.
    let file = "00000000-0000-0000-0000-000000000007-0.0.1.1.log";
    shell(&cluster.directory(2), &format!("mkdir 2/set-aside; touch 2/set-aside/{file}"));
    let status = || cluster.broker(1).json("GET", "/api/v1/cluster/status", "").1;
    until("a later beat", || status()["brokers"][1]["set_aside"].get(0).map(drop));
    write(&[1, 2, 3].map(|id| cluster.broker(id)), "t", "acknowledged");
    cluster.kill(2);
    shell(&cluster.directory(2), UNNOTICED);
    let two = Starting::run(cluster.command(2));
    two.logged("the data directory is restored");
    let _two = two.ready();
    cluster.await_in_sync(1, "t", 3);
}

#[test]
fn records_that_an_unnoticed_snapshot_loses_are_set_aside_and_got_back() {
    let mut cluster = after_outage(|_| {});
    shell(&cluster.directory(2), UNNOTICED);
    let [two, three] = [2, 3].map(|id| Starting::run(cluster.command(id))).map(Starting::ready);
    write(&[&two, &three], "t", "late");
    cluster.restart(1);
    assert!(cluster.broker(1).logged("they are set aside").contains("ERROR"));
    let alarm = || three.json("GET", "/api/v1/cluster/status", "").1["brokers"][0]["set_aside"].clone();
    until("the alarm is on every broker", || (alarm()[0] == "t-0").then_some(()));
    assert_eq!(cluster.metric(1, "millrace_set_aside_files"), 1.0);
    assert!(three.http("GET", "/api/v1/topics/t/explain", "").1.contains("Broker 1 has set them aside"));

    let listed = program().args(["restore", "list", "--json"]).arg(cluster.directory(1)).output().expect("it runs");
    let listed: serde_json::Value = serde_json::from_slice(&listed.stdout).expect("JSON");
    let file = listed[0]["file"].as_str().expect("a file");
    assert_eq!(listed[0]["topic"], "t");
    let mut print = program().args(["restore", "print", file]).stdout(Stdio::piped()).spawn().expect("it runs");
    let mut produce = program();
    produce.args(["produce", "t", "--json-input", "--bootstrap", &three.address.to_string()]);
    assert!(produce.stdin(print.stdout.take().expect("piped")).status().expect("it runs").success());
    assert!(print.wait().expect("it ends").success());
    assert_eq!(values(&three, "t"), ["early", "late", "acknowledged"]);
    std::fs::remove_file(file).expect("removed");
    until("the alarm ends", || alarm().get(0).is_none().then_some(()));
}

#[test]
fn a_metadata_log_that_an_unnoticed_snapshot_splits_stops_until_an_operator_names_a_history() {
    let cluster = after_outage(create_late);
    shell(&cluster.directory(2), UNNOTICED);
    let [two, three] = [2, 3].map(|id| Starting::run(cluster.command(id))).map(Starting::ready);
    assert_eq!(three.connect().create_replicated("other", 1, 1, &[]), 0);
    write(&[&two, &three], "other", "of the other history");
    let one = Starting::run(cluster.command(1));
    one.logged("the metadata log is split");
    three.logged("the metadata log is split");
    until("it is not ready", || (three.http("GET", "/health/ready", "").0 == 503).then_some(()));

    until("the advice", || {
        let (_, health) = three.json("GET", "/api/v1/cluster/health", "");
        let halted = health["causes"].as_array()?.iter().find(|cause| cause["kind"] == "metadata-halted")?;
        halted["advice"].as_str()?.find("`millrace cluster force`")
    });

    let one = one.ready();
    let logs = || [2, 3].map(|id| partition_folders(&cluster.directory(id)));
    let before = logs();
    assert!(force(&one, "", 5).contains("--survivors 1,2,3 --history-of BROKER"));
    assert!(force(&one, "--survivors 1,2,3 --accept-loss", 5).contains("name the broker whose history"));
    assert!(force(&three, "--survivors 1,2,3 --history-of 1 --accept-loss", 5).contains("only broker 1"));
    force(&one, "--survivors 1,2,3 --history-of 1 --accept-loss", 0);
    until("it is ready", || (three.http("GET", "/health/ready", "").0 == 200).then_some(()));
    assert_eq!(three.connect().create_replicated("next", 1, 3, &[]), 0);
    assert_eq!(three.http("GET", "/api/v1/topics/other", "").0, 404);
    assert_eq!(values(&three, "late"), ["acknowledged"]);
    assert!(before.iter().zip(logs()).all(|(before, after)| before.is_subset(&after)), "a log is deleted");
}

#[test]
fn a_whole_cluster_or_its_only_broker_comes_up_on_copies() {
    for count in [1, 2, 3] {
        let mut joined = Joined::start(count, &[]);
        let places = joined.running();
        for (topic, replicas) in [("one", 1), ("all", count)] {
            let replicas = i16::try_from(replicas).expect("small");
            assert_eq!(joined.broker(1).connect().create_replicated(topic, 1, replicas, &[]), 0);
            write(&places.iter().map(|place| joined.broker(*place)).collect::<Vec<_>>(), topic, "kept");
        }
        for place in &places {
            joined.take(*place).kill();
            shell(&joined.directory(*place), &format!("mv {place} old; cp -a old {place}; rm -r old"));
        }
        let starting: Vec<Starting> = places.iter().map(|place| joined.begin(*place, &[], &[])).collect();
        let brokers: Vec<Broker> = starting.into_iter().map(Starting::ready).collect();
        for topic in ["one", "all"] {
            write(&brokers.iter().collect::<Vec<_>>(), topic, "new");
            assert_eq!(values(&brokers[0], topic), ["kept", "new"], "{topic} on {count} brokers");
        }
    }
}

#[test]
fn an_operator_lets_restored_brokers_continue_without_one_that_is_lost() {
    let cluster = after_outage(|_| {});
    shell(&cluster.directory(2), "$0 restore declare 1; $0 restore declare 2");
    let start = |id| {
        let mut command = cluster.command(id);
        command.args(["--set", "unclean.recovery.strategy=after:200"]);
        Starting::run(command)
    };
    let [one, two] = [1, 2].map(start).map(Starting::ready);
    write(&[&one, &two], "t", "late");
    assert_eq!(values(&one, "t"), ["early", "acknowledged", "late"]);
}

/// The copy is of the only acceptor, so the timer lets it register alone, unless another broker refuses it.
#[test]
fn a_timer_lets_a_copy_take_the_place_of_a_lost_original_but_not_of_a_running_one() {
    let store = tempfile::tempdir().expect("a directory");
    let url = format!("remote.store.url={}", store.path().display());
    let own = ["--set", &url, "--set", "remote.backup.interval.ms=1000"];
    let mut joined = Joined::places(3, &[]);
    joined.run(1, &[], &own);
    let tiered = [TIERED, PROMPT, ("local.retention.bytes", "0")];
    assert_eq!(joined.broker(1).connect().create_replicated("t", 1, 1, &tiered), 0);
    joined.run(2, &[1], &own);
    joined.take(1).kill();
    shell(&joined.directory(1), "rm -rf 3; cp -a 1 3; $0 restore declare 3");
    joined.run(1, &[], &own);
    joined.await_sessions();
    let impatient = ["--set", &url, "--set", "unclean.recovery.strategy=after:3000"];
    let copy = joined.begin(3, &[], &impatient);
    copy.logged("not registering: another broker refuses this data directory");
    let Err(copy) = copy.within(std::time::Duration::from_secs(4)) else { panic!("the copy serves clients") };
    let disk = millrace_storage::RealDisk::open_read_only(&joined.directory(3)).expect("opens");
    let stored = millrace_node::journals::preview(&(std::sync::Arc::new(disk) as _)).expect("metadata");
    let is_restored = |broker: &millrace_metadata::Broker| millrace_types::restoration_of(broker.incarnation) > 0;
    assert!(!stored.brokers().values().any(is_restored), "the copy has registered in its own metadata log");

    drop(copy);
    [1, 2].into_iter().for_each(|place| joined.take(place).kill());
    shell(&joined.directory(3), "$0 restore declare 3");
    let copy = joined.begin(3, &[], &impatient).ready();
    write(&[&copy], "t", "uploaded");
    let tiers = || copy.json("GET", "/api/v1/topics/t/partitions", "").1[0]["tiers"].clone();
    until("the upload", || (tiers()["local_start_offset"].as_i64() > Some(0)).then_some(()));
}
