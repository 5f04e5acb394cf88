//! Tests keys, locks and conditional appends over HTTP.

use std::io::Write;
use std::net::TcpStream;

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, TopicName};
use serde_json::{Value, json};

use crate::admin_login::{Answer, Http, root, settings};
use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::{Broker, shell, text, until};
use crate::records::{Tail, column};

const ENABLED: (&str, &str) = ("conditional.append.enable", "true");
const STORE: SharedTopic<'_> =
    SharedTopic { name: "s", partitions: 1, configs: &[ENABLED, ("cleanup.policy", "compact")] };

/// Sends `METHOD PATH [BODY]`. The path is below `topics/`, and the body is a number.
#[track_caller]
fn ask(http: &Http, line: &str, status: u16) -> Answer {
    let words: Vec<&str> = line.split(' ').collect();
    let body = words.get(2).map_or(Value::Null, |number| number.parse().expect("JSON"));
    let answer = http.send(words[0], &format!("topics/{}", words[1]), &body);
    assert_eq!(answer.status, status, "{line}: {answer:?}");
    answer
}

/// Begins to wait for the lock `job`. Dropping the result hangs up.
fn contender(http: &Http) -> TcpStream {
    let mut socket = TcpStream::connect(http.address).expect("the interface listens");
    let head = "PUT /api/v1/topics/s/locks/job?ttl=1h&wait=1min HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1";
    write!(socket, "{head}\r\n{}\r\n9", http.headers).expect("sent");
    socket
}

fn metric(http: &Http, name: &str) -> f64 {
    millrace_kit::http::metric(http.get("/metrics").body.as_str().expect("text"), name)
}

fn await_contenders(leader: &Http, count: u8) {
    until("so many contenders", || (metric(leader, "millrace_produce_waiting_requests") as u8 == count).then_some(()));
}

/// Starts brokers with logins and ACLs. Returns a client of each for `root`, the first of the store's leader.
fn secured(folder: &tempfile::TempDir, brokers: usize, more: &[&str]) -> (Cluster, usize, Vec<Http>) {
    let settings = settings(folder, "SASL_PLAINTEXT");
    let settings = settings.iter().map(String::as_str).filter(|it| !it.starts_with("audit"));
    let cluster = Cluster::start(brokers, &[STORE], &settings.chain(more.iter().copied()).collect::<Vec<_>>());
    let mut roots: Vec<Http> = (1..=brokers).map(|id| root(&Http::to(cluster.broker(id)))).collect();
    let in_sync = || roots[0].get("topics/s/partitions").body[0]["in_sync_replicas"][brokers - 1].as_i64();
    until("the replicas are in sync", in_sync);
    let leader = cluster.leader("s", 0, None);
    roots.rotate_left(leader - 1);
    (cluster, leader, roots)
}

#[test]
fn any_broker_serves_keys_and_locks_under_the_acls_of_the_topic() {
    let folder = tempfile::tempdir().expect("a directory");
    let key = folder.path().join("cluster.key");
    std::fs::write(&key, "0123456789abcdef".repeat(4)).expect("written");
    let (mut cluster, leader, roots) = secured(&folder, 3, &[&format!("cluster.key.file={}", key.display())]);
    let alice = Http::to(cluster.broker(leader % 3 + 1)).basic("alice", "alice-secret");
    ask(&alice, "GET s/keys/a", 403);
    roots[1].allow("alice", "read", "topic", "s");
    until("the leader has the ACL", || (alice.get("topics/s/keys/a").body["error"] == "KEY_NOT_FOUND").then_some(()));
    for line in ["PUT s/keys/a 1", "DELETE s/keys/a", "PUT s/locks/a?ttl=1s 1", "DELETE s/locks/a?token=0"] {
        ask(&alice, line, 403);
    }
    let mut statuses = std::thread::scope(|scope| {
        let create = |http: &Http| http.with("If-None-Match", "*").send("PUT", "topics/s/keys/a", &json!(1)).status;
        [0, 1, 2, 0, 1, 2]
            .map(|at| &roots[at])
            .map(|it| scope.spawn(move || create(it)))
            .map(|it| it.join().expect("no panic"))
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 412, 412, 412, 412, 412]);
    let mut watch = Tail::open(&alice, "s/watch?key=job");
    locking(&roots);
    let changes = [(); 4].map(|()| watch.next("change")).map(|it| json!([it["revision"], it["value"], it["token"]]));
    assert_eq!(json!(changes), json!([[1, "7", 1], [2, "7", 1], [4, null, null], [5, "8", 5]]));

    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| ask(&roots[1], "PUT s/locks/job?ttl=1h&wait=30s 9", 504));
        await_contenders(&roots[0], 1);
        cluster.kill(leader);
        assert_eq!(waiting.join().expect("no panic").body["error"], "OUTCOME_UNKNOWN");
    });
    assert_eq!(until("a new leader", || alice.get("topics/s/locks/job").body["token"].as_i64()), 5);
    let released = ask(&roots[1], "DELETE s/locks/job?token=5", 200).body;
    assert_eq!(watch.next("change"), json!({"key": "job", "value": null, "revision": released["revision"]}));
}

/// Leaves the lock `job` with the token 5.
fn locking(roots: &[Http]) {
    assert_eq!(ask(&roots[1], "PUT s/locks/job?ttl=1h30m 7", 200).body, json!({"token": 1, "ttl_ms": 5_400_000}));
    assert_eq!(ask(&roots[2], "PUT s/locks/job?ttl=1h&wait=50ms 8", 409).body["error"], "LOCK_HELD");
    // An administrator gets one place more than other users.
    let crowd: Vec<TcpStream> = [&roots[1]; 33].into_iter().chain([&roots[0]]).map(contender).collect();
    await_contenders(&roots[0], 34);
    ask(&roots[1], "PUT s/locks/job?ttl=1h&wait=1s 8", 429);
    assert_eq!(ask(&roots[1], "PUT s/locks/job?ttl=1d&token=1 7", 200).body["token"], 1);
    drop(crowd);
    await_contenders(&roots[0], 0);
    ask(&roots[2], "PUT s/keys/a?fence=1:job 2", 200);
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| ask(&roots[1], "PUT s/locks/job?ttl=1h&wait=30s 8", 200));
        await_contenders(&roots[0], 1);
        ask(&roots[2], "DELETE s/locks/job?token=1", 200);
        assert_eq!(waiting.join().expect("no panic").body["token"], 5, "those that have hung up get nothing");
    });
    for line in ["PUT s/keys/a?fence=1:job 3", "PUT s/locks/job?ttl=1h&token=1 7", "DELETE s/locks/job?token=1"] {
        let found = json!({"kind": "fence", "record": 0, "expected": 1, "found": 5});
        assert_eq!(ask(&roots[2], line, 412).body["condition"], found);
    }
    assert_eq!(column(&ask(&roots[2], "GET s/locks", 200).body["entries"], "value"), ["8"]);
}

#[test]
fn values_do_not_pass_a_peer_port_that_accepts_unauthenticated_clients() {
    let folder = tempfile::tempdir().expect("a directory");
    let (_cluster, _, roots) = secured(&folder, 2, &[]);
    ask(&roots[0], "PUT s/keys/a 1", 200);
    for line in ["GET s/keys/a", "PUT s/keys/a 2"] {
        assert_eq!(ask(&roots[1], line, 403).body["error"], "PEER_NOT_AUTHENTICATED");
    }
}

#[test]
fn a_store_with_too_many_keys_is_not_healthy_but_holds_up_no_restart() {
    let (_folder, broker, shell) = shell::start();
    let http = Http::to(&broker);
    assert_eq!(broker.connect().create_topic("s", 1, STORE.configs), 0);
    ask(&http, &format!("PUT s/keys/{} 1", "k".repeat(2_000)), 200);
    let health = || http.get("cluster/health").body;
    shell.run("topic alter s --config conditional.append.max.bytes=1000", 0);
    let cause = until("a cause", || health()["causes"].get(0).cloned());
    assert_eq!(json!([cause["kind"], cause["status"], cause["topics"]]), json!(["too-many-keys", "degraded", ["s"]]));
    let explanation = ask(&http, "GET s/explain", 200).body["partitions"][0].clone();
    assert!(explanation["health"] == "unwritable" && explanation.to_string().contains("max.bytes"), "{explanation}");
    shell.run("cluster wait", 0);
    shell.run("topic alter s --delete-config conditional.append.max.bytes", 0);
    until("health", || (health()["status"] == "healthy").then_some(()));
}

#[test]
fn keys_have_any_bytes_and_each_refusal_has_its_cause() {
    let folder = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(folder.path(), &[]);
    let http = Http::to(&broker);
    let mut client = broker.connect();
    let small = [ENABLED, ("cleanup.policy", "compact,delete"), ("conditional.append.max.bytes", "2000")];
    for (name, count, configs) in [("s", 1, &small[..]), ("two", 2, &small), ("log", 2, &[ENABLED]), ("plain", 1, &[])]
    {
        assert_eq!(client.create_topic(name, count, configs), 0);
    }
    naming(&http);
    for (line, cause) in [
        ("PUT s/keys/ 1", "name the key"),
        ("PUT s/keys/100% 1", "%25"),
        ("PUT s/keys/a?fense=1:job 1", "unknown parameter"),
        ("PUT s/keys/a?fence= 1", "TOKEN:LOCK"),
        ("PUT s/locks/a?ttl=10 1", "with a unit"),
        ("PUT s/locks/a?ttl=1s&token= 1", "no number"),
        ("GET s/watch?from=99", "beyond"),
        ("GET two/keys", "?partition=N"),
        ("PUT log/keys/a 1", "cleanup.policy"),
        ("PUT plain/keys/a 1", ENABLED.0),
        (&format!("PUT s/keys/{} 1", "k".repeat(2_000)), "conditional.append.max.bytes"),
    ] {
        let answer = ask(&http, line, 400);
        assert!(answer.body.to_string().contains(cause), "{line}: {answer:?}");
    }
    for (name, value) in [("If-Match", ""), ("If-Match", "*"), ("If-Match", "1, 2"), ("If-None-Match", "1")] {
        ask(&http.with(name, value), "PUT s/keys/a 1", 400);
    }
    let bytes = ask(&http, "GET s/keys", 200).body["bytes"].as_f64().expect("a number");
    let gauges = ["bytes", "fullest_ratio"].map(|name| metric(&http, &format!("millrace_key_index_{name}")));
    assert_eq!(json!(gauges), json!([bytes, bytes / 2_000.0]));
    appending(&http);

    let mut watch = Tail::open(&http, "s/watch?prefix=k/&from=1");
    assert_eq!(watch.next("change")["revision"], 2);
    let resuming = http.with("Last-Event-ID", &watch.id);
    assert_eq!(Tail::open(&resuming, "s/watch?prefix=k/&from=1").next("change")["revision"], 3);
    let partition = DeleteRecordsPartition::default().with_offset(4);
    let topic = DeleteRecordsTopic::default().with_name(TopicName(text("s"))).with_partitions(vec![partition]);
    client.call(&DeleteRecordsRequest::default().with_timeout_ms(30_000).with_topics(vec![topic]), 2);
    assert_eq!(ask(&http, "GET s/watch?from=3", 410).body["error"], "REVISION_GONE");
    ask(&resuming, "GET s/watch", 410);
    assert_eq!(Tail::open(&http, "s/watch?from=0").next("change")["revision"], 4);

    ask(&http, "PUT two/locks/brief?partition=1&ttl=100ms 1", 200);
    assert_eq!(ask(&http, "PUT two/locks/brief?partition=1&ttl=1s&wait=30s 2", 200).body["token"], 2);
}

fn naming(http: &Http) {
    let paths = ["?key=", "?key=..", "k/%0A", "k/%2541", "k//b/", "k/a%20b+c", "k/%FF"];
    for (revision, path) in paths.iter().enumerate() {
        assert_eq!(ask(http, &format!("PUT s/keys/{path} {revision}"), 200).body["revision"], revision);
        let answer = ask(http, &format!("GET s/keys/{}", path.replace('/', "%2F")), 200);
        assert!(answer.body == revision && answer.head.contains(&format!("etag: \"{revision}\"")), "{answer:?}");
    }
    let first = ask(http, "GET s/keys?prefix=k/&limit=4", 200).body;
    assert_eq!(column(&first["entries"], "key"), ["k/\n", "k/%41", "k//b/", "k/a b+c"]);
    let last = ask(http, &format!("GET s/keys?prefix=k/&cursor={}", first["cursor"].as_str().expect("more")), 200).body;
    assert_eq!(last["entries"], json!([{"key_base64": "ay//", "value": "6", "revision": 6}]));
    assert_eq!((&last["cursor"], &last["next_revision"]), (&Value::Null, &json!(7)));
    ask(&http.with("If-Match", "\"6\""), "PUT s/keys/k/%FF 1", 200);
    assert_eq!(ask(&http.with("If-Match", "6"), "DELETE s/keys/k/%FF", 412).body["condition"]["found"], 7);
    ask(&http.with("If-Match", "7"), "DELETE s/keys/k/%FF", 200);
    ask(http, "GET s/keys/k/%FF", 404);
}

fn appending(http: &Http) {
    let append = |topic: &str, partition: i32, name: &str, value: &str| {
        let headers = json!([{"key": format!("millrace.{name}"), "value": value}]);
        let records = json!({"records": [{"partition": 0}, {"partition": partition, "headers": headers}]});
        http.send("POST", &format!("topics/{topic}/records"), &records)
    };
    for (answer, status, cause) in [
        (append("log", 0, "expected.offset", "5"), 412, "would get offset 1"),
        (append("log", 0, "expected.offset", "x"), 400, "decimal text"),
        (append("log", 0, "expected.ofset", "1"), 400, "is unknown"),
        (append("log", 1, "expected.offset", "0"), 400, "one `partition`"),
        (append("plain", 0, "expected.offset", "1"), 400, ENABLED.0),
    ] {
        assert!(answer.status == status && answer.body.to_string().contains(cause), "{cause}: {answer:?}");
    }
    assert_eq!(column(&append("log", 0, "expected.offset", "1").body["results"], "offset"), [0, 1]);
    assert_eq!(column(&append("plain", 0, "other", "1").body["results"], "offset"), [0, 1]);
    assert_eq!(column(&append("plain", 0, "fenced.by", "1").body["results"], "offset"), [2, 3]);
}
