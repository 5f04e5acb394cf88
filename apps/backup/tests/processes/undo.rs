//! Brings topics and the offsets of groups back into a running cluster.

use std::time::Duration;

use millrace_client::{Consumer, ConsumerConfig, OffsetReset, Producer, ProducerConfig, ProducerRecord};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::admin_login::{Http, root, settings};
use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::shell::Shell;
use crate::common::site::{Site, TIERED, create};
use crate::common::streams_app::{CHANGELOG, GROUP, INPUT, StreamsApp};
use crate::common::{Broker, DEADLINE, commit, until};

/// Only commands and new topics cause points.
const RARELY: &str = "remote.backup.interval.ms=1h";

/// Starts a broker with three records in `t`, and the group `g` at offset 2.
fn with_records(site: &Site, more: &[&str]) -> Broker {
    let broker = site.start("c", &[&[RARELY], more].concat());
    create(&broker, "t", 1, &[TIERED]);
    assert_eq!(broker.connect().produce("t", 0, &["a", "b", "c"]), Ok(0));
    commit(&mut broker.connect(), "g", "t", 0, 2);
    broker
}

/// Deletes `topic`, and returns the command that the deletion recommends.
fn delete(site: &Site, broker: &Broker, topic: &str) -> String {
    let output = site.ends(broker, &format!("topic delete {topic}"), 0, "can be undone until");
    assert!(output.contains("Later records do not return"), "{output}");
    output.split('`').nth(1).and_then(|line| line.strip_prefix("millrace ")).expect("a command").to_owned()
}

#[tokio::test]
async fn a_deleted_topic_returns_while_its_producer_and_its_group_run() {
    let site = Site::new();
    let store = site.store();
    let own = [store.as_str(), RARELY, "offsets.topic.num.partitions=1", "auto.create.topics.enable=false"];
    let cluster = Cluster::start(3, &[SharedTopic { name: "t", partitions: 1, configs: &[TIERED] }], &own);
    let bootstrap = cluster.bootstrap();
    let admin = cluster.broker(3).admin;
    // The clients go on while a command blocks.
    let run = async |line: &str, code: i32| {
        let shell = Shell(bootstrap.clone());
        let line = line.to_owned();
        tokio::task::spawn_blocking(move || shell.run(&line, code)).await.expect("the expected exit code")
    };
    let producer = Producer::connect(ProducerConfig::new(&bootstrap)).await.expect("connected");
    let mut config = ConsumerConfig::new(&bootstrap);
    config.group_id = Some("g".into());
    config.auto_commit = false;
    config.offset_reset = OffsetReset::Earliest;
    let consumer = Consumer::connect(config).await.expect("connected");
    consumer.subscribe(&["t"]).expect("subscribed");
    let pass = async |value: &'static str, offset: i64| {
        producer.send(ProducerRecord::to("t").value(value)).await.expect("accepted").await.expect("written");
        loop {
            // A poll may report that the topic was missing.
            if let Some(record) = consumer.poll(Duration::from_millis(100)).await.unwrap_or_default().first() {
                assert_eq!((record.offset, &*record.value_text()), (offset, value));
                break;
            }
        }
    };
    timeout(DEADLINE, pass("a", 0)).await.expect("read");
    consumer.commit().await.expect("committed");
    // Broker 3 is not the executor.
    run(&format!("backup create --name first --admin {admin}"), 0).await;
    assert!(run("group restore g --point first", 5).await.contains("has a member"));
    run("topic delete t", 0).await;
    assert!(run("topic restore t", 0).await.contains("the offsets of: g"));
    assert!(run("group restore g --point first --dry-run", 0).await.contains("t-0: 1 -> 1"));
    timeout(DEADLINE, pass("b", 1)).await.expect("read");
    assert_eq!(run("consume t --from-beginning --exit-at-end", 0).await, "a\nb\n");
    assert!(run(&format!("backup erase t --yes --admin {admin}"), 0).await.contains("the topic exists"));
    run("topic restore t --as u --point first", 4).await;
}

#[test]
fn a_topic_returns_under_another_name_or_in_place_of_the_present_one() {
    let site = Site::new();
    let broker = with_records(&site, &[]);
    site.ok(&broker, "backup create --name first");
    let saved = site.records(&broker, "t");
    assert_eq!(broker.connect().produce("t", 0, &["wrong"]), Ok(3));
    for line in ["absent", "t --point absent", "t --before -1h"] {
        site.ends(&broker, &format!("topic restore {line}"), 4, "no restore point");
    }
    site.ends(&broker, "topic restore t --point first", 5, "--replace");
    site.ends(&broker, "topic restore t --before now --as u --dry-run", 0, "would restore u");
    site.ends(&broker, "topic restore t --point first --as u --config retention.ms=3d", 0, "offsets 0 to 3");
    site.ends(&broker, "topic describe u --json", 0, "259200000");
    assert_eq!(["t", "u"].map(|name| site.records(&broker, name).len()), [4, 3]);
    site.ends(&broker, "topic restore t --point first --replace", 0, "without the transactions that ended later");
    assert_eq!(site.records(&broker, "t"), saved);
}

#[test]
fn a_group_returns_to_its_offsets_except_in_a_topic_that_was_created_again() {
    let site = Site::new();
    let broker = with_records(&site, &[]);
    create(&broker, "again", 1, &[TIERED]);
    commit(&mut broker.connect(), "g", "again", 0, 0);
    site.ok(&broker, "backup create --name first");
    site.ok(&broker, "topic delete again");
    create(&broker, "again", 1, &[]);
    commit(&mut broker.connect(), "g", "t", 0, 3);
    site.ends(&broker, "group restore g --point first --dry-run", 0, "skipped again");
    site.ends(&broker, "group restore g --point first", 0, "t-0: 3 -> 2");
    site.ok(&broker, "topic delete-records t --before end");
    site.ends(&broker, "group restore g --point first --topic t", 0, "t-0: 2 -> 3");
    site.ends(&broker, "group restore g --point first --topic again", 5, "were deleted");
    site.ends(&broker, "group restore absent --point first", 4, "no such offsets");
    site.ends(&broker, "topic delete again", 0, "cannot be undone");
}

#[test]
fn a_streams_group_gets_its_offsets_back_and_its_changelog_is_named() {
    let site = Site::new();
    let broker = site.start("c", &[RARELY]);
    create(&broker, INPUT, 1, &[TIERED]);
    assert_eq!(broker.connect().produce(INPUT, 0, &["a", "b", "c"]), Ok(0));
    let mut app = StreamsApp::start(&broker);
    app.commit(2);
    site.ok(&broker, "backup create --name first");
    app.commit(3);
    let warning = format!("not rewound {CHANGELOG}");
    let restore_group = format!("group restore {GROUP} --point first");
    site.ends(&broker, &restore_group, 5, "has a member");
    app.stop();
    assert!(site.ends(&broker, &restore_group, 0, "-0: 3 -> 2").contains(&warning));

    let mut app = StreamsApp::start(&broker);
    assert_eq!(app.position(), 2);
    app.commit(3);
    app.stop();
    site.ends(&broker, &format!("topic restore {INPUT} --point first --replace"), 0, &warning);
    assert_eq!(StreamsApp::start(&broker).position(), 2);
}

#[test]
fn an_undo_needs_rights_on_its_topics_and_none_on_the_cluster() {
    let site = Site::new();
    let settings = settings(&site.0, "SASL_PLAINTEXT");
    let broker = with_records(&site, &settings.iter().map(String::as_str).collect::<Vec<_>>());
    let root = root(&Http::to(&broker));
    let alice = Http::to(&broker).basic("alice", "alice-secret");
    assert_eq!(root.send("POST", "restore-points", &json!({"name": "first"})).status, 200);
    until("the point", || (root.get("restore-points/first").status == 200).then_some(()));
    let deleted = root.send("DELETE", "topics/t", &Value::Null);
    let undo = deleted.head.split_once("topic restore t --point ").and_then(|(_, rest)| rest.split_once('`'));
    let (id, _) = undo.expect(&deleted.head);
    assert!(deleted.status == 204 && id.len() == 8, "{deleted:?}");
    assert_eq!(root.get(&format!("restore-points/{id}")).status, 200);
    let order = || alice.send("POST", "topics/t/restore", &json!({"replace": true}));
    for operation in ["READ", "CREATE", "DELETE"] {
        let refused = order();
        assert!(refused.status == 403 && refused.body.to_string().contains(operation), "{refused:?}");
        root.allow("alice", &operation.to_lowercase(), "topic", "t");
    }
    let begun = order().body;
    assert_eq!(begun["groups"], json!([]), "{begun}");
    let state = |epoch: &Value| alice.get(&format!("topics/t/restore?epoch={epoch}")).body["state"].clone();
    until("the topic", || (state(&begun["epoch"]) == "done").then_some(()));
    assert_eq!(state(&json!(u64::MAX)), "copying", "a broker that lags shows no earlier restore");
    root.allow("alice", "alter", "cluster", "kafka-cluster");
    assert_eq!(alice.get("restore-points/first").body["groups"], json!([]));
    assert_eq!(alice.send("DELETE", "topics/other/restore-points", &Value::Null).status, 403);
    assert!(broker.stop().success());
    assert!(std::fs::read_to_string(site.path("audit.log")).expect("a log").contains("began to restore topic t"));
}

#[test]
fn a_named_point_keeps_a_deleted_topic_until_it_is_erased() {
    let site = Site::new();
    let broker = with_records(&site, &["remote.sweep.interval.ms=50"]);
    create(&broker, "other", 1, &[TIERED]);
    let found: Value = serde_json::from_str(&site.ok(&broker, "backup create --name first --json")).expect("JSON");
    let path = found["points"][0]["path"].as_str().expect("a path");
    site.ends(&broker, "backup create --name first", 5, "already");
    site.ends(&broker, "backup list", 0, "named first");
    let folder = broker.json("GET", "/api/v1/topics/t/undo", "").1["folder"].clone();
    let objects = || site.files(&format!("{}0/data", folder.as_str().expect("a folder")));
    delete(&site, &broker, "t");
    site.ends(&broker, &format!("backup show {path}"), 0, "deleted since");
    let id = found["points"][0]["id"].as_str().expect("an id");
    site.ends(&broker, "backup list", 0, &format!(" {id} "));
    site.ends(&broker, &format!("topic restore t --point {id} --dry-run"), 0, &format!("from point {id}"));
    site.ends(&broker, "backup erase t", 2, "--yes");
    assert!(!objects().is_empty());
    site.ends(&broker, "backup erase t --yes", 0, "erased t");
    site.ends(&broker, "topic restore t", 4, "no restore point");
    until("the purge", || objects().is_empty().then_some(()));
    site.ends(&broker, "backup delete first", 0, path);
    site.ends(&broker, "backup show first", 4, "no restore point");

    let large = format!("{}\"survey\"", " ".repeat(3 << 20));
    assert_eq!(broker.http("POST", "/api/v1/restore", &large).0, 200, "a step may exceed other bodies");
}

#[test]
fn one_setting_backs_up_a_later_topic_without_tiering_it() {
    let site = Site::new();
    let broker = site.start("c", &[RARELY, "remote.backup.all.enable=true"]);
    site.ok(&broker, "backup create");
    create(&broker, "t", 1, &[]);
    assert_eq!(broker.connect().produce("t", 0, &["a"]), Ok(0));
    site.ok(&broker, "backup create");
    site.ok(&broker, &delete(&site, &broker, "t"));
    assert_eq!(site.records(&broker, "t").len(), 1);
    assert_eq!(broker.json("GET", "/api/v1/topics", "").1[0]["tiered"], false);
}
