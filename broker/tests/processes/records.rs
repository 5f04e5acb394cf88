//! Tests the HTTP routes for records on three brokers with logins and ACLs.

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::TcpStream;

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{DeleteRecordsRequest, TopicName};
use millrace_client::core::producer::partitioner::partition_of_key;
use serde_json::{Value, json};

use crate::admin_login::{Http, root, settings};
use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::users::initial_users;
use crate::common::{Broker, DEADLINE, program, text, until};

/// The events of a tail.
pub(crate) struct Tail {
    lines: Lines<BufReader<TcpStream>>,
    target: String,
    pub(crate) id: String,
}

impl Tail {
    /// Returns once the tail has fixed its start.
    pub(crate) fn open(http: &Http, path: &str) -> Self {
        let mut socket = TcpStream::connect(http.address).expect("the interface listens");
        socket.set_read_timeout(Some(DEADLINE)).expect("set");
        let target = format!("/api/v1/topics/{path}");
        write!(socket, "GET {target} HTTP/1.1\r\nHost: localhost\r\n{}\r\n", http.headers).expect("sent");
        let mut lines = BufReader::new(socket).lines();
        let head: Vec<_> = lines.by_ref().map(|line| line.expect("read")).take_while(|line| !line.is_empty()).collect();
        assert_eq!(head[0], "HTTP/1.1 200 OK");
        millrace_kit::openapi::check("GET", &target, &(head.join("\r\n") + "\r\n\r\n"));
        Self { lines, target, id: String::new() }
    }

    /// Returns the data of the next event of this name. The events are small, so no chunk of HTTP ends within one.
    pub(crate) fn next(&mut self, wanted: &str) -> Value {
        let mut name = String::new();
        let began = std::time::Instant::now();
        loop {
            assert!(began.elapsed() < DEADLINE, "no event {wanted}");
            let line = self.lines.next().expect("the tail goes on").expect("read");
            if let Some(data) = line.strip_prefix("data: ") {
                millrace_kit::openapi::check_event(&self.target, &name, data);
            }
            match line.split_once(": ") {
                Some(("id", id)) => id.clone_into(&mut self.id),
                Some(("event", event)) => event.clone_into(&mut name),
                Some(("data", data)) if name == wanted => return serde_json::from_str(data).expect("JSON"),
                Some(("data", data)) => assert_eq!(name, "notice", "{data}"),
                _ => {}
            }
        }
    }
}

fn produce(http: &Http, topic: &str, records: Value) -> Value {
    let answer = http.send("POST", &format!("topics/{topic}/records"), &json!({"records": records}));
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.body["results"].clone()
}

pub(crate) fn column(rows: &Value, name: &str) -> Vec<Value> {
    rows.as_array().unwrap_or_else(|| panic!("no list: {rows}")).iter().map(|row| row[name].clone()).collect()
}

/// Returns the values of all pages of a search, each page from another broker.
fn values(brokers: &[Http], query: &str) -> Vec<Value> {
    let mut values = Vec::new();
    let mut cursor = String::new();
    for http in brokers.iter().cycle().take(100) {
        let page = http.get(&format!("topics/orders/records?{query}&cursor={cursor}")).body;
        assert_eq!(page["unreachable"], json!([]), "{page}");
        values.extend(column(&page["records"], "value"));
        let Some(next) = page["cursor"].as_str() else { break };
        next.clone_into(&mut cursor);
    }
    values
}

fn value(number: i64) -> Value {
    format!(r#"{{"n":{number}}}"#).into()
}

#[test]
fn records_are_produced_searched_and_followed_through_any_broker() {
    let folder = tempfile::tempdir().expect("a directory");
    let mut settings = settings(&folder, "SASL_PLAINTEXT");
    let key = folder.path().join("cluster.key");
    std::fs::write(&key, "0123456789abcdef".repeat(4)).expect("written");
    settings.retain(|setting| !setting.starts_with("audit"));
    settings.push(format!("cluster.key.file={}", key.display()));
    let compacted = [("cleanup.policy", "compact"), ("max.message.bytes", "200")];
    let topics = [
        SharedTopic { name: "orders", partitions: 3, configs: &[("retention.ms", "-1")] },
        SharedTopic { name: "table", partitions: 1, configs: &compacted },
    ];
    let mut cluster = Cluster::start(3, &topics, &settings.iter().map(String::as_str).collect::<Vec<_>>());
    cluster.create(1, &SharedTopic { name: "single", partitions: 3, configs: &[] }, 1);
    let outsiders = [1, 2, 3].map(|id| Http::to(cluster.broker(id)));
    let roots = outsiders.each_ref().map(root);
    let alices = outsiders.each_ref().map(|it| it.basic("alice", "alice-secret"));
    for topic in ["orders", "table"] {
        until("the replicas are in sync", || {
            let in_sync = column(&roots[0].get(&format!("topics/{topic}/partitions")).body, "in_sync_replicas");
            in_sync.iter().all(|brokers| brokers[2].is_number()).then_some(())
        });
    }
    roots[0].allow("alice", "read", "topic", "orders");
    for alice in &alices {
        until("each broker has the ACL", || (alice.get("topics/orders").status == 200).then_some(()));
    }
    for path in ["table/records", "table/tail", "table/timeline", "missing/records", "__consumer_offsets/records"] {
        assert_eq!(alices[0].get(&format!("topics/{path}")).status, 403, "{path}");
    }
    assert_eq!(alices[0].send("POST", "topics/orders/records", &json!({"records": [{}]})).status, 403);
    producing(&roots[0]);
    searching(&cluster, &alices);
    following(&cluster, &roots, &alices);
    throttling(&roots[0], &alices[0]);

    let lost = (0..3).find(|partition| cluster.leader("single", *partition, None) == 3).expect("one on each broker");
    produce(&roots[0], "single", json!([{"partition": 0}, {"partition": 1}, {"partition": 2}]));
    let mut tail = Tail::open(&roots[2], "single/tail");
    cluster.stop(3);
    assert_eq!(tail.next("end")["reason"], "stopping");
    let page = roots[0].get("topics/single/records").body;
    assert_eq!((column(&page["records"], "offset").len(), &page["stopped"]), (2, &json!("end")), "{page}");
    assert_eq!(column(&page["unreachable"], "partition"), [lost]);

    let again = format!("topics/single/records?cursor={}", page["cursor"].as_str().expect("a cursor"));
    let mut tail = Tail::open(&roots[0], "single/tail?partition=0-2");
    assert_eq!(roots[0].send("DELETE", "topics/single", &Value::Null).status, 204);
    assert_eq!(tail.next("end")["reason"], "topic_deleted");
    cluster.create(1, &SharedTopic { name: "single", partitions: 3, configs: &[] }, 1);
    assert!(roots[0].get(&again).body["message"].as_str().is_some_and(|text| text.contains("was deleted")));
}

#[test]
fn an_interface_without_a_login_serves_no_records_if_clients_need_one() {
    let folder = tempfile::tempdir().expect("a directory");
    let users = initial_users(folder.path(), &[("alice", "alice-secret")]);
    let settings = ["listener.security.protocol.map=PLAINTEXT:SASL_PLAINTEXT", &users];
    let broker = Broker::start(&folder.path().join("data"), &settings);
    let http = Http::to(&broker);
    let records = json!({"records": [{}]});
    assert_eq!(http.send("POST", "topics", &json!({"name": "t"})).status, 201);
    let reads = ["records", "tail", "timeline"]
        .map(|route| http.send("HEAD", &format!("topics/t/{route}"), &Value::Null).status);
    assert_eq!(reads, [403; 3]);
    assert_eq!(http.send("POST", "topics/t/records", &records).body["error"], "LOGIN_NOT_CONFIGURED");
    let proxy = http.with("Content-Type", "application/vnd.kafka.binary.v2+json");
    assert_eq!(proxy.send("POST", "/topics/t", &records).body["error_code"], 40301);
}

/// Writes the records 0 to 29 to `orders`, with one second between them.
fn producing(root: &Http) {
    let record = |n: i64| {
        let headers = json!([{"key": "odd", "value": (n % 2).to_string()}]);
        json!({"key": format!("k{n}"), "value": value(n), "timestamp": 1_700_000_000_000 + n * 1_000, "headers": headers})
    };
    let results = produce(root, "orders", (0..30).map(record).collect());
    let by_murmur2: Vec<i32> = (0..30).map(|n| partition_of_key(format!("k{n}").as_bytes(), 3)).collect();
    assert_eq!(column(&results, "partition"), by_murmur2, "{results}");

    let large = json!({"key": "a", "value": "x".repeat(200)});
    let fitting = json!({"key": "b", "value": "x".repeat(80)});
    let results = produce(root, "table", json!([{"key": "a"}, {}, large, fitting, fitting, {"partition": 1}]));
    assert_eq!(json!(column(&results, "offset")), json!([0, null, null, 1, 2, null]), "{results}");
    let errors = json!([null, "INVALID_RECORD", "MESSAGE_TOO_LARGE", null, null, "UNKNOWN_TOPIC_OR_PARTITION"]);
    assert_eq!(json!(column(&results, "error")), errors);
    let refused = root.send("POST", "topics/table/records", &json!({"records": [{"key": "a"}, {"vaule": ""}]}));
    assert_eq!(refused.body["message"], "records[1]: unknown field \"vaule\"");

    let proxy = root.with("Content-Type", "application/vnd.kafka.json.v2+json");
    let answer = proxy.send("POST", "/topics/table", &json!({"records": [{"key": "a b", "value": {"n": 1}}]}));
    assert_eq!(answer.body["offsets"], json!([{"partition": 0, "offset": 3, "error_code": null, "error": null}]));
    assert_eq!(proxy.send("POST", "/topics/table/partitions/1", &json!({"records": []})).body["error_code"], 40402);
    let stored = root.get("topics/table/records?from=-1").body["records"][0].clone();
    assert_eq!((&stored["key"], &stored["value"]), (&json!("\"a b\""), &value(1)));
}

fn searching(cluster: &Cluster, alices: &[Http; 3]) {
    assert_eq!(values(alices, "limit=7"), (0..30).map(value).collect::<Vec<_>>());
    assert_eq!(values(alices, "limit=7&order=Newest"), (0..30).rev().map(value).collect::<Vec<_>>());
    assert_eq!(values(alices, "key=k17&isolation=read_committed"), [value(17)]);
    assert_eq!(values(alices, "header=odd=1&contains=k2"), [21, 23, 25, 27, 29].map(value));
    assert_eq!(values(alices, "from=2023-11-14T23:13:25+01:00&to=@1700000007"), [5, 6].map(value));
    assert_eq!(values(alices, "field=/n=2&to=2100-01-01"), [value(2)]);
    for query in ["limit=501", "form=1", "cursor=AAAA", "from=1700000000000", "field=$.n"] {
        assert_eq!(alices[0].get(&format!("topics/orders/records?{query}")).status, 400, "{query}");
    }
    let spans = alices[1].get("topics/orders/timeline?to=@1700000030").body["spans"].clone();
    assert_eq!(column(&spans, "records"), [1, 0].repeat(30), "{spans}");

    let mut consume = program();
    consume.args(["consume", "orders", "--bootstrap", &cluster.bootstrap(), "-e", "--json"]);
    let printed = consume.args(["--field", "/n=9", "--header", "odd", "--key", "k9"]).output().expect("it runs").stdout;
    let printed: Value = serde_json::from_slice(&printed).expect("one record");
    assert_eq!(alices[2].get("topics/orders/records?key=k9").body["records"], json!([printed]));

    let cursors = ["oldest", "newest"].map(|order| {
        alices[0].get(&format!("topics/orders/records?partition=0&limit=1&order={order}")).body["cursor"].clone()
    });
    let partition = DeleteRecordsPartition::default().with_offset(3);
    let topic = DeleteRecordsTopic::default().with_name(TopicName(text("orders"))).with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_timeout_ms(30_000).with_topics(vec![topic]);
    cluster.broker(cluster.leader("orders", 0, None)).connect().call(&request, 2);
    for (cursor, first) in cursors.iter().zip([1, 0]) {
        let page = alices[1].get(&format!("topics/orders/records?cursor={}", cursor.as_str().expect("more"))).body;
        assert_eq!((&page["skipped"][0]["from"], &page["skipped"][0]["to"]), (&json!(first), &json!(3)), "{page}");
        assert_eq!(column(&page["records"], "offset").iter().filter_map(Value::as_i64).min(), Some(3));
    }
}

fn following(cluster: &Cluster, roots: &[Http; 3], alices: &[Http; 3]) {
    let (browser, token) = Http::to(cluster.broker(1)).log_in("alice", "alice-secret");
    let mut tail = Tail::open(&browser, "orders/tail?key=new");
    let new = |value: &str| json!({"key": "new", "value": value});
    produce(&roots[1], "orders", json!([{"key": "other"}, new("first"), new("second")]));
    assert_eq!(tail.next("record")["value"], "first");
    let mut resumed = Tail::open(&alices[2].with("Last-Event-ID", &tail.id), "orders/tail?key=new");
    assert_eq!([&resumed.next("record")["value"], &tail.next("record")["value"]], ["second"; 2]);
    let own = browser.with("X-CSRF-Token", &token).with("Origin", &format!("http://{}", browser.address));
    assert_eq!(own.send("DELETE", "session", &Value::Null).status, 204);
    assert_eq!(tail.next("end")["reason"], "login_ended");
    let acl = "acls?principal=User:alice&operation=READ&resource_type=TOPIC&resource_name=orders";
    assert_eq!(roots[0].send("DELETE", acl, &Value::Null).status, 204);
    assert_eq!(resumed.next("end")["reason"], "permission_ended");
}

fn throttling(root: &Http, alice: &Http) {
    root.allow("alice", "write", "topic", "orders");
    let quota = json!({"entity": {"user": "alice"}, "quotas": {"producer_byte_rate": 100}});
    assert_eq!(root.send("PATCH", "quotas", &quota).status, 204);
    let records = json!({"records": [{"value": "x".repeat(50_000)}]});
    until("the quota applies", || (alice.send("POST", "topics/orders/records", &records).status == 429).then_some(()));
}
