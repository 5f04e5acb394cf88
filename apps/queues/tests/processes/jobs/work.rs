//! Tests the workers that have no Kafka client: HTTP, and `millrace queue work`.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use crate::common::cluster::Cluster;
use crate::common::shell::Shell;
use crate::common::{Broker, until};

const SETTINGS: &[&str] = &["offsets.topic.num.partitions=1"];

fn start() -> (TempDir, Broker, Shell) {
    let directory = tempdir().expect("a directory");
    let broker = Broker::start(directory.path(), SETTINGS);
    let shell = Shell(broker.address.to_string());
    shell.run("queue create jobs --partitions 1 --set share.retry.backoff.ms=1ms", 0);
    (directory, broker, shell)
}

fn post(broker: &Broker, route: &str, body: &Value) -> (u16, String) {
    let send = || broker.http("POST", &format!("/api/v1/{route}"), &body.to_string());
    until(route, || Some(send()).filter(|(status, _)| !matches!(status, 404 | 503)))
}

fn produce(broker: &Broker, records: &Value) {
    assert_eq!(post(broker, "topics/jobs/records", &json!({"records": records})).0, 200);
}

fn take(broker: &Broker) -> Value {
    let taken: Value = serde_json::from_str(&post(broker, "queues/jobs/take", &json!({})).1).expect("JSON");
    assert_eq!(taken["jobs"].as_array().map(Vec::len), Some(1), "{taken}");
    taken["jobs"][0].clone()
}

fn decide(broker: &Broker, job: &Value, outcome: &str) -> u16 {
    post(broker, "queues/jobs/acknowledge", &json!({"receipt": job["receipt"], "outcome": outcome})).0
}

fn renew(broker: &Broker, job: &Value) -> u16 {
    post(broker, "queues/jobs/renew", &json!({"receipt": job["receipt"]})).0
}

fn worker(shell: &Shell, flags: &str, script: &str) -> Command {
    let mut command = shell.command(&format!("queue work jobs {flags} -- sh -c"));
    command.arg(script).process_group(0);
    command
}

fn first_line(worker: &mut Child) -> String {
    BufReader::new(worker.stdout.as_mut().expect("piped")).lines().next().expect("a line").expect("text")
}

#[test]
fn a_worker_begins_anew_after_a_deletion_and_its_job_guards_the_dead_letters() {
    let (_directory, broker, shell) = start();
    let recreation = ["topic delete jobs", "topic create jobs --partitions 1"];
    for lines in [&["group delete jobs"][..], &recreation[..]] {
        for line in lines {
            shell.run(line, 0);
        }
        produce(&broker, &json!([{"value": "job"}]));
        let job = take(&broker);
        assert!(shell.run("topic delete dlq.jobs", 5).contains("could die"));
        assert_eq!(decide(&broker, &job, "accept"), 204);
    }
    shell.run("topic delete dlq.jobs", 0);
}

#[test]
fn a_receipt_outlasts_its_broker_and_holds_only_its_own_delivery() {
    let (directory, broker, _) = start();
    let mut gone = TcpStream::connect(broker.admin).expect("the interface listens");
    let head = "POST /api/v1/queues/jobs/take HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: 2";
    gone.write_all(format!("{head}\r\n\r\n{{}}").as_bytes()).expect("sent");
    assert_eq!(post(&broker, "queues/jobs/take", &json!({"wait": "0s"})), (200, r#"{"jobs":[]}"#.to_owned()));
    gone.shutdown(Shutdown::Write).expect("open");
    let _refusal = std::io::read_to_string(gone);

    produce(&broker, &json!([{"value_base64": "/wA="}]));
    let first = take(&broker);
    assert_eq!((&first["value_base64"], &first["delivery_count"]), (&json!("/wA="), &json!(1)));
    assert_eq!(decide(&broker, &first, "release"), 204);
    let second = take(&broker);
    assert_eq!(second["delivery_count"], 2);
    assert_eq!(
        [decide(&broker, &first, "accept"), decide(&broker, &first, "reject"), renew(&broker, &first)],
        [409; 3]
    );
    assert_eq!(decide(&broker, &json!({"receipt": "x"}), "accept"), 400);

    broker.kill();
    let broker = Broker::start(directory.path(), SETTINGS);
    produce(&broker, &json!([{"value": "b"}, {"value": "c"}]));
    assert_eq!(take(&broker)["value"], "b");
    assert_eq!(renew(&broker, &second), 200);
    assert_eq!([decide(&broker, &second, "accept"), decide(&broker, &second, "accept")], [204; 2]);
    assert_eq!(broker.json("GET", "/api/v1/groups/jobs", "").1["members"], json!([]));
}

#[test]
fn any_broker_serves_any_step_of_any_partition() {
    let cluster = Cluster::start(3, &[], SETTINGS);
    // With a cluster file, the features begin once all brokers have registered.
    let has_features =
        |id| cluster.broker(id).json("GET", "/api/v1/cluster/status", "").1["feature_level"].as_u64() > Some(0);
    until("the finalization", || (1..=3).all(has_features).then_some(()));
    Shell(cluster.bootstrap()).run("queue create jobs --partitions 3", 0);
    produce(cluster.broker(1), &(0..3).map(|partition| json!({"partition": partition, "value": "a"})).collect());
    for _ in 0..3 {
        let job = take(cluster.broker(1));
        assert_eq!(job["delivery_count"], 1);
        assert_eq!((renew(cluster.broker(2), &job), decide(cluster.broker(3), &job, "accept")), (200, 204));
    }
}

#[test]
fn the_exit_code_decides_and_a_missing_command_costs_no_delivery() {
    let (_directory, broker, shell) = start();
    produce(&broker, &["0", "65", "127"].into_iter().map(|code| json!({"key": "k", "value": code})).collect());
    assert!(shell.run("queue work jobs --concurrency 2 -- ./missing", 127).contains("cannot run ./missing"));
    shell.run("queue work other -- true", 4);
    let script = "c=$(cat) n=$MILLRACE_JOB_DELIVERY_COUNT; echo $c $MILLRACE_JOB_KEY $n; [ $n = 2 ] || exit $c";
    for (flags, runs) in [("--max-jobs 1", "0 k 1\n"), ("--exit-when-empty", "65 k 1\n127 k 1\n127 k 2\n")] {
        let output = worker(&shell, flags, script).output().expect("the binary runs");
        assert!(output.status.success() && output.stdout == runs.as_bytes(), "{output:?}");
    }
    until("the dead letter", || (broker.json("GET", "/api/v1/queues/jobs", "").1["dead"] == 1).then_some(()));
}

#[test]
fn a_running_job_outlasts_ctrl_c_and_a_restart_of_the_broker() {
    let (directory, broker, shell) = start();
    produce(&broker, &json!([{"value": "a"}, {"value": "b"}]));
    let script = "trap 'exit 0' USR1; echo $$; while :; do sleep 0.02; done";
    let mut worker = worker(&shell, "--concurrency 1", script).spawn().expect("the binary runs");
    let command = Pid::from_raw(first_line(&mut worker).parse().expect("a number")).expect("a process");
    kill_process_group(Pid::from_child(&worker), Signal::INT).expect("it runs");
    broker.kill();
    rustix::process::kill_process(command, Signal::USR1).expect("it runs");
    let broker = Broker::start_at(&shell.0, directory.path(), SETTINGS);
    assert!(worker.wait().expect("it ends").success());
    assert_eq!(broker.json("GET", "/api/v1/queues/jobs", "").1["running"], 0);
    assert_eq!(take(&broker)["value"], "b");
}

#[test]
fn a_lost_lock_ends_the_command_also_without_the_calls_of_linux() {
    let (_directory, broker, shell) = start();
    produce(&broker, &json!([{"value": "a"}, {"value": "b"}]));
    let workers = [None, Some(("PORTABLE_MILLRACE", "1"))].map(|variable| {
        let mut command = worker(&shell, "--max-jobs 1 --ttl 4s", "echo begun; sleep 30; echo done");
        let mut worker = command.envs(variable).spawn().expect("it runs");
        assert_eq!(first_line(&mut worker), "begun");
        worker
    });
    assert_eq!(post(&broker, "queues/jobs/purge", &json!({})).0, 200);
    for worker in workers {
        let output = worker.wait_with_output().expect("it ends");
        assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
    }
}

#[test]
fn a_quota_stops_takes_but_no_running_job() {
    let (_directory, broker, shell) = start();
    produce(&broker, &json!([{"value": "a"}, {"value": "x".repeat(50_000)}]));
    let running = take(&broker);
    assert_eq!(running["ordered"], false);
    shell.run("quota set --default-principal --consume 1KiB", 0);
    until("the quota is used up", || {
        let (status, body) = post(&broker, "queues/jobs/take", &json!({"wait": "0s"}));
        if let Some(job) = serde_json::from_str::<Value>(&body).expect("JSON")["jobs"].get(0) {
            assert_eq!(decide(&broker, job, "return"), 204);
        }
        (status == 429).then_some(())
    });
    assert_eq!((renew(&broker, &running), decide(&broker, &running, "accept")), (200, 204));
}
