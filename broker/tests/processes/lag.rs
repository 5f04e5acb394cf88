//! Tests of lag, resets, transactions, and the figures that brokers sample.

use std::time::{Duration, SystemTime};

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, GroupId, JoinGroupRequest, ShareGroupHeartbeatRequest,
    StreamsGroupHeartbeatRequest, SyncGroupRequest, TopicName,
};
use millrace_client::core::assignor::protocol::write_assignment;
use millrace_client::{ProducerConfig, ProducerRecord, TopicPartition, TransactionConfig, TransactionalProducer};
use millrace_protocol::{BatchBuilder, Codec};
use serde_json::{Value, json};

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::{Broker, Client, commit, produce_request, program, text, until};

/// The ages of the records in each partition of `t`, in seconds.
const AGES: [i64; 4] = [4_000, 3_000, 2_000, 1_000];

fn start() -> Cluster {
    start_with(&[])
}

fn start_with(more: &[&str]) -> Cluster {
    let settings = [
        "offsets.topic.num.partitions=2",
        "transaction.state.log.num.partitions=1",
        "group.initial.rebalance.delay.ms=0",
        "group.streams.initial.rebalance.delay.ms=0",
    ];
    let topics = [("t", 2), ("paid", 1)].map(|(name, partitions)| SharedTopic { name, partitions, configs: &[] });
    let cluster = Cluster::start(3, &topics, &[&settings, more].concat());
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64;
    for partition in 0..2 {
        let batch = BatchBuilder::new(now - AGES[0] * 1_000, Codec::Zstd);
        let batch = AGES.iter().fold(batch, |batch, age| batch.push_at(now - age * 1_000, None, Some(b"v")));
        let mut request = produce_request("t", partition, &["replaced"], -1);
        request.topic_data[0].partition_data[0].records = Some(batch.build().expect("small"));
        until("the records", || {
            let response = cluster.broker(cluster.leader("t", partition as usize, None)).connect().call(&request, 9);
            (response.responses[0].partition_responses[0].error_code == 0).then_some(())
        });
    }
    cluster
}

fn coordinator(cluster: &Cluster, group: &str) -> Client {
    let request = FindCoordinatorRequest::default().with_key(text(group));
    let found = || usize::try_from(cluster.broker(1).connect().call(&request, 3).node_id.0).ok();
    cluster.broker(until("a coordinator", found)).connect()
}

/// Gives a group of each protocol a member that owns both partitions of `t`. The members end with the connections.
fn join(cluster: &Cluster) -> [Client; 3] {
    let [mut classic, mut newer, mut queue] = ["classic", "newer", "queue"].map(|group| coordinator(cluster, group));
    commit(&mut classic, "classic", "t", 0, 3);
    let join = JoinGroupRequest::default()
        .with_group_id(GroupId(text("classic")))
        .with_session_timeout_ms(600_000)
        .with_rebalance_timeout_ms(600_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("range"))]);
    let joined = classic.call(&join, 3);
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(joined.member_id.clone())
        .with_assignment(write_assignment(&[0, 1].map(|partition| TopicPartition::new("t", partition))));
    let sync = SyncGroupRequest::default().with_group_id(join.group_id).with_generation_id(joined.generation_id);
    assert_eq!(
        classic.call(&sync.with_member_id(joined.member_id).with_assignments(vec![assignment]), 2).error_code,
        0
    );

    let topics = Some(vec![TopicName(text("t"))]);
    let beat = ConsumerGroupHeartbeatRequest::default().with_group_id(GroupId(text("newer"))).with_member_id(text("m"));
    let beat = beat.with_rebalance_timeout_ms(600_000).with_topic_partitions(Some(Vec::new()));
    let beat = beat.with_subscribed_topic_names(topics.clone());
    until("a member of KIP-848", || (newer.call(&beat, 1).error_code == 0).then_some(()));
    let beat = ShareGroupHeartbeatRequest::default().with_group_id(GroupId(text("queue"))).with_member_id(text("m"));
    let beat = beat.with_subscribed_topic_names(topics);
    until("a member of a share group", || (queue.call(&beat, 1).error_code == 0).then_some(()));
    [classic, newer, queue]
}

fn get(cluster: &Cluster, path: &str) -> Value {
    let (status, body) = cluster.broker(2).json("GET", &format!("/api/v1/{path}"), "");
    assert_eq!(status, 200, "{path}: {body}");
    body
}

/// Returns the age of a record of `t` at its creation. The test takes less than 1,000 seconds.
fn age(seconds: &Value) -> i64 {
    seconds.as_f64().map_or(-1, |seconds| seconds as i64 / 1_000 * 1_000)
}

fn run(cluster: &Cluster, line: &str) -> String {
    let output = program().args(line.split(' ')).args(["--bootstrap", &cluster.bootstrap()]).output().expect("it runs");
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn document(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(run(cluster, line).lines().next().expect("a line")).expect("JSON")
}

#[test]
fn lag_is_true_in_routes_commands_samples_and_metrics() {
    let cluster = start();
    let _members = join(&cluster);
    for (group, lag) in [("classic", 5), ("newer", 8), ("queue", 8)] {
        let found = get(&cluster, &format!("groups/{group}"));
        assert_eq!((&found["total_lag"], age(&found["lag_seconds"])), (&json!(lag), 4_000), "{found}");
        let last = &found["offsets"][1];
        assert!(last["lag_at_most"] == true && last["offset"] == -1 && last["member"].is_string(), "{found}");
    }
    let first = &get(&cluster, "groups/classic")["offsets"][0];
    assert_eq!((&first["next_offset"], age(&first["lag_seconds"])), (&json!(3), 1_000), "{first}");
    let rows = &document(&cluster, "group describe classic --json")["partitions"];
    assert_eq!(
        [0, 1].map(|at| (rows[at]["lag"].clone(), age(&rows[at]["lag_seconds"]))),
        [(json!(1), 1_000), (json!(4), 4_000)]
    );

    check_resets(&cluster);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
    let mut producer = runtime.block_on(begin_transaction(&cluster));
    commit(&mut coordinator(&cluster, "billing"), "billing", "paid", 0, 0);
    assert_eq!(get(&cluster, "groups?q=BILL")["total"], 1, "a group is listed before its first sample");
    assert_eq!(cluster.broker(cluster.leader("t", 0, None)).connect().fetch("t", 0, 1, 0).0.len(), 3);
    check_samples(&cluster);
    let open = &get(&cluster, "transactions")["transactions"][0];
    let held = json!([{"topic": "paid", "partition": 0, "first_offset": 0, "records_held_back": 2}]);
    assert_eq!((&open["partitions"], &open["groups"]), (&held, &json!(["billing"])), "{open}");
    assert!(run(&cluster, "transaction list").contains("cashier"));
    assert_eq!(document(&cluster, "transaction describe cashier --json")["partitions"], held);

    let states = || {
        let found = get(&cluster, "topics/paid/records");
        found["records"].as_array().expect("records").iter().map(|one| one["transaction"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(states(), ["undecided"; 2]);

    runtime.block_on(producer.abort()).expect("aborted");
    until("the marker", || (get(&cluster, "transactions")["total"] == 0).then_some(()));
    assert_eq!(states(), ["aborted"; 2]);
    let found = get(&cluster, "groups/billing");
    assert_eq!((&found["offsets"][0]["high_watermark"], &found["total_lag"]), (&json!(3), &json!(0)), "{found}");
    assert_eq!((&found["lag_seconds"], &found["catch_up_seconds"]), (&json!(0.0), &json!(0.0)));
    check_unknown_age(&cluster);
}

/// The first heartbeat of the member `m`, which reads `source` into a store.
fn streams_join(group: &str, source: &str) -> StreamsGroupHeartbeatRequest {
    let part = Subtopology::default()
        .with_subtopology_id(text("0"))
        .with_source_topics(vec![TopicName(text(source))])
        .with_state_changelog_topics(vec![TopicInfo::default().with_name(TopicName(text(&format!("{group}-log"))))]);
    streams_beat(group, 0)
        .with_process_id(Some(text("p")))
        .with_rebalance_timeout_ms(600_000)
        .with_topology(Some(Topology::default().with_subtopologies(vec![part])))
        .with_active_tasks(Some(Vec::new()))
        .with_standby_tasks(Some(Vec::new()))
        .with_warmup_tasks(Some(Vec::new()))
}

fn streams_beat(group: &str, epoch: i32) -> StreamsGroupHeartbeatRequest {
    let beat = StreamsGroupHeartbeatRequest::default().with_group_id(GroupId(text(group)));
    beat.with_member_id(text("m")).with_member_epoch(epoch)
}

#[test]
fn commands_routes_and_metrics_know_a_streams_group() {
    let cluster = start();
    let mut client = coordinator(&cluster, "app");
    commit(&mut client, "app", "t", 0, 3);
    let mut epoch = until("a member", || {
        let joined = client.call(&streams_join("app", "t"), 0);
        (joined.error_code == 0).then_some(joined.member_epoch)
    });
    let mut beat = || {
        let response = client.call(&streams_beat("app", epoch), 0);
        assert_eq!(response.error_code, 0, "{response:?}");
        epoch = response.member_epoch;
    };
    until("a stable group", || {
        beat();
        (get(&cluster, "groups/app")["state"] == "Stable").then_some(())
    });
    let route = get(&cluster, "groups/app");
    let command = document(&cluster, "group describe app --json");
    assert!(route["group_type"] == "streams" && route["offsets"][1]["member"] == "m", "{route}");
    assert!(command["protocol_type"] == "streams" && command["partitions"][1]["member"] == "m", "{command}");
    let details = json!({
        "not_ready_reason": null,
        "subtopologies": [{"id": "0", "input_topics": ["t"], "changelog_topics": ["app-log"]}],
        "members": [{"id": "m", "process_id": "p", "active_tasks": ["0_0", "0_1"], "standby_tasks": []}],
    });
    for found in [route, command] {
        assert_eq!((&found["streams"], &found["total_lag"]), (&details, &json!(5)), "{found}");
    }
    let printed = run(&cluster, "group describe app");
    assert!(printed.contains("type streams  state Stable") && printed.contains("0_0,0_1"), "{printed}");
    until("a sample", || {
        beat();
        (document(&cluster, "group list --json")["lag"] == 5).then_some(())
    });
    assert_eq!((1..=3).map(|id| cluster.metric(id, "millrace_groups_streams")).sum::<f64>(), 1.0);
    let reset = ("PATCH", "/api/v1/groups/app/offsets", r#"{"to": "latest"}"#);
    for (method, path, body) in [reset, ("DELETE", "/api/v1/groups/app", "")] {
        assert_eq!(cluster.broker(1).json(method, path, body).1["error"], "NON_EMPTY_GROUP");
    }

    assert_eq!(client.call(&streams_beat("app", -1), 0).error_code, 0);
    assert_eq!(run(&cluster, "group reset-offsets app --to-earliest"), "t-0: 3 -> 0\n");
    let empty = get(&cluster, "groups/app");
    assert!(empty["state"] == "Empty" && empty["group_type"] == "streams" && empty["total_lag"] == 8, "{empty}");
    assert_eq!(document(&cluster, "group describe app --json")["total_lag"], 8, "t-1 counts without a commit");
    run(&cluster, "group delete app");
    assert_eq!(get(&cluster, "groups")["total"], 0);

    let mut client = coordinator(&cluster, "early");
    until("a member", || (client.call(&streams_join("early", "none"), 0).error_code == 0).then_some(()));
    for found in [get(&cluster, "groups/early"), document(&cluster, "group describe early --json")] {
        assert_eq!(found["state"], "NotReady");
        assert_eq!(found["streams"]["not_ready_reason"], "source topics are missing: none");
    }
    assert!(run(&cluster, "group describe early").contains("not ready: source topics are missing: none"));
    assert_eq!(get(&cluster, "groups?state=NotReady")["groups"][0]["group_type"], "streams");
}

#[test]
fn a_reset_leaves_out_the_repartition_topics_of_a_streams_group() {
    let cluster = start_with(&["authorizer.class.name=standard", "allow.everyone.if.no.acl.found=true"]);
    let mut client = coordinator(&cluster, "app");
    let repartition = TopicName(text("paid"));
    let mut join = streams_join("app", "t");
    let parts = &mut join.topology.as_mut().unwrap().subtopologies;
    parts[0].repartition_sink_topics.push(repartition.clone());
    let source = TopicInfo::default().with_name(repartition).with_partitions(1);
    parts.push(Subtopology::default().with_subtopology_id(text("1")).with_repartition_source_topics(vec![source]));
    commit(&mut client, "app", "t", 0, 3);
    commit(&mut client, "app", "paid", 0, 0);
    until("a member", || (client.call(&join, 0).error_code == 0).then_some(()));
    assert_eq!(client.call(&streams_beat("app", -1), 0).error_code, 0);

    assert_eq!(run(&cluster, "group reset-offsets app --to-earliest"), "t-0: 3 -> 0\n");
    assert_eq!(run(&cluster, "group reset-offsets app --topic paid --to-earliest"), "paid-0: 0 -> 0\n");
    let (_, reset) = cluster.broker(1).json("PATCH", "/api/v1/groups/app/offsets", r#"{"to": "earliest"}"#);
    let topics: Vec<_> = reset["offsets"].as_array().unwrap().iter().map(|moved| &moved["topic"]).collect();
    assert_eq!(topics, ["t", "t"]);

    // The changelog gets an ACL, so that it is no longer open to everyone. The topology is then withheld.
    run(&cluster, "acl add --principal bob --consumer --topic app-log --group other");
    until("the ACL", || (cluster.broker(1).json("GET", "/api/v1/groups/app", "").0 == 403).then_some(()));
    let (status, refusal) = cluster.broker(1).json("PATCH", "/api/v1/groups/app/offsets", r#"{"to": "latest"}"#);
    assert!(status == 403 && refusal.to_string().contains("topology cannot be read"), "{refusal}");
    let line = ["group", "reset-offsets", "app", "--to-latest", "--bootstrap", &cluster.bootstrap()];
    let refused = program().args(line).output().expect("it runs");
    assert!(!refused.status.success() && refused.stdout.is_empty(), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("topology cannot be read"), "{refused:?}");
    assert_eq!(run(&cluster, "group reset-offsets app --topic t --partition 0 --to-latest"), "t-0: 0 -> 4\n");
}

/// A record without a timestamp must not hide the age in the group's other partition.
fn check_unknown_age(cluster: &Cluster) {
    let mut request = produce_request("t", 0, &["replaced"], -1);
    let batch = BatchBuilder::new(0, Codec::None).push_at(0, None, Some(b"v"));
    request.topic_data[0].partition_data[0].records = Some(batch.build().expect("small"));
    let response = cluster.broker(cluster.leader("t", 0, None)).connect().call(&request, 9);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    let mut client = coordinator(cluster, "timeless");
    commit(&mut client, "timeless", "t", 0, 4);
    commit(&mut client, "timeless", "t", 1, 0);
    for found in [get(cluster, "groups/timeless"), document(cluster, "group describe timeless --json")] {
        assert_eq!((&found["total_lag"], age(&found["lag_seconds"])), (&json!(5), 4_000), "{found}");
        assert!(found["lag_seconds_at_least"] == true && found["lag_at_least"] == false, "{found}");
    }
    assert!(run(cluster, "group describe timeless").contains("lag 5  behind >=1h"));
}

async fn begin_transaction(cluster: &Cluster) -> TransactionalProducer {
    let config = ProducerConfig::new(&cluster.bootstrap());
    let mut transactions = TransactionConfig::new("cashier");
    transactions.timeout = Duration::from_secs(600);
    let mut producer = TransactionalProducer::connect(config, transactions).await.expect("initialized");
    producer.begin().expect("the first one");
    for _ in 0..2 {
        producer.send(ProducerRecord::to("paid").value("1")).await.expect("accepted").await.expect("written");
    }
    producer
}

fn check_resets(cluster: &Cluster) {
    let send = |id: usize, method: &str, path: &str, body: &Value| {
        cluster.broker(id).json(method, &format!("/api/v1/groups/{path}"), &body.to_string())
    };
    let (_, preview) = send(1, "PATCH", "classic/offsets", &json!({"to": "-2500s", "dry_run": true}));
    let offsets = json!([
        {"topic": "t", "partition": 0, "old": 3, "offset": 2}, {"topic": "t", "partition": 1, "old": null, "offset": 2}
    ]);
    assert!(
        preview["offsets"] == offsets && preview["applied"] == false && preview["blocked_by"].is_string(),
        "{preview}"
    );
    assert_eq!(run(cluster, "group reset-offsets classic --to-earliest --dry-run"), "t-0: 3 -> 0\n");
    assert_eq!(send(1, "PATCH", "classic/offsets", &json!({"offsets": offsets})).1["error"], "NON_EMPTY_GROUP");
    assert_eq!(send(1, "DELETE", "classic", &Value::Null).1["error"], "NON_EMPTY_GROUP");
    for (body, status) in [
        (json!({"to": "latest"}), 404),
        (json!({"to": "latest", "topics": ["none"]}), 404),
        (json!({"to": "latest", "topics": ["t"], "dryrun": true}), 400),
        (json!({"to": "soon", "topics": ["t"]}), 400),
        (json!({"offsets": [offsets[0], {"topic": "t", "partition": 1, "offset": 5}]}), 409),
    ] {
        assert_eq!(send(1, "PATCH", "new/offsets", &body).0, status, "{body}");
    }
    for id in 1..=3 {
        assert_eq!(send(id, "GET", "new", &Value::Null).0, 404, "a refused reset changes nothing");
        assert_eq!(send(id, "PATCH", "new/offsets", &json!({"offsets": offsets})).1["applied"], true);
        assert_eq!(get(cluster, "groups/new")["total_lag"], 4);
        assert_eq!([204, 404], [(); 2].map(|()| send(id, "DELETE", "new", &Value::Null).0));
    }
}

/// Waits for a sample, which takes up to ten seconds.
fn check_samples(cluster: &Cluster) {
    let sampled = |id: usize| {
        let (_, list) = cluster.broker(id).json("GET", "/api/v1/groups?sort=lag", "");
        let lags: Vec<Value> = list["groups"].as_array()?.iter().map(|group| group["lag"].clone()).collect();
        // A sample enters the trend only once the broker's clock is confirmed (rule V10).
        (lags == [2, 5, 8, 8] && list["groups"][1]["trend"] != json!([])).then_some(())
    };
    until("a sample of all groups", || sampled(2).and_then(|()| sampled(1)).and_then(|()| sampled(3)));
    let page = get(cluster, "groups?topic=t&sort=-lag&offset=2&limit=5");
    let row = &page["groups"][0];
    assert_eq!((&page["total"], &row["id"], &row["members"]), (&json!(3), &json!("classic"), &json!(1)), "{page}");
    assert_eq!(
        (row["trend"].as_array().and_then(|trend| trend.last()), age(&row["lag_seconds"])),
        (Some(&json!(5.0)), 4_000)
    );
    assert_eq!(document(cluster, "group list --json")["lag"], 2);
    let known = |path: &str, series: &str| -> Vec<f64> {
        get(cluster, path)["series"][series].as_array().expect("points").iter().filter_map(Value::as_f64).collect()
    };
    until("the lag in the history", || (known("history?group=classic", "lag").last() == Some(&5.0)).then_some(()));
    for path in ["history", "history?topic=t", "history?range=24h"] {
        assert!(known(path, "records_in").iter().sum::<f64>() > 0.0, "{path}");
    }
    let metrics: String = (1..=3).map(|id| cluster.broker(id).http("GET", "/metrics", "").1).collect();
    let sum = |name: &str| -> f64 {
        let values = metrics.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        values.map(|value| value.parse::<f64>().expect("a number")).sum()
    };
    assert_eq!(sum(r#"millrace_topic_received_records_total{topic="t"}"#), 8.0, "followers do not count");
    assert_eq!(sum("millrace_received_records_total"), 10.0, "internal topics do not count");
    assert_eq!(sum(r#"millrace_topic_sent_records_total{topic="t"}"#), 3.0);
    assert_eq!(sum(r#"millrace_group_lag_records{group="classic"}"#), 5.0);
    assert!(sum("millrace_transaction_oldest_age_seconds") > 0.0 && sum("millrace_process_memory_bytes") > 1e6);
    assert_eq!(cluster.broker(1).connect().produce("t", 9, &["x"]), Err(3));
    let errors = r#"millrace_request_errors_total{api="Produce",error="UNKNOWN_TOPIC_OR_PARTITION"}"#;
    assert!(cluster.metric(1, errors) >= 1.0);
}

#[test]
fn a_broker_without_gossip_has_its_load_and_the_records_of_its_topics() {
    let folder = tempfile::tempdir().expect("a folder");
    let broker = Broker::start(folder.path(), &[]);
    assert_eq!(broker.json("POST", "/api/v1/topics", r#"{"name": "t", "partitions": 1}"#).0, 201);
    until("the records", || broker.connect().produce("t", 0, &["a", "b", "c"]).ok());
    until("a sample", || (broker.json("GET", "/api/v1/topics", "").1[0]["records"] == 3).then_some(()));
    let status = broker.json("GET", "/api/v1/cluster/status", "").1;
    let own = &status["brokers"][0];
    assert!(own["gossip"].is_null() && own["load"]["stored_bytes"].as_u64() > Some(0), "{own}");
}
