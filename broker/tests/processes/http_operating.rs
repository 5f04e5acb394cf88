//! Tests the HTTP routes with which an operator looks up and moves single partitions, groups and users.

use millrace_client::{ProducerConfig, ProducerRecord, TransactionConfig, TransactionalProducer};
use serde_json::{Value, json};

use crate::admin_login::Http;
use crate::common::joined::Joined;
use crate::common::shell::Shell;
use crate::common::{Broker, until};

#[track_caller]
fn must(http: &Http, method: &str, path: &str, body: &Value, status: u16) -> Value {
    let answer = http.send(method, path, body);
    assert_eq!(answer.status, status, "{method} {path}: {answer:?}");
    answer.body
}

fn three() -> (Joined, Http) {
    let joined = Joined::start(3, &[]);
    Shell(joined.bootstrap()).run("cluster wait", 0);
    let http = Http::to(joined.broker(1));
    (joined, http)
}

fn replicas(http: &Http) -> Value {
    let partitions = http.get("topics/t/partitions").body;
    partitions.as_array().expect("partitions").iter().map(|one| one["replicas"].clone()).collect()
}

#[test]
fn the_replication_factor_changes_in_one_request_and_a_preview_changes_nothing() {
    let (_joined, http) = three();
    let created = http.send("POST", "topics", &json!({"name": "t", "replicas": [[1], [1], [2]]}));
    assert!(created.status == 201 && created.head.contains("location: /api/v1/topics/t"), "{created:?}");
    until("a record", || {
        (http.send("POST", "topics/t/records", &json!({"records": [{}]})).status == 200).then_some(())
    });

    let change = json!({"replication_factor": 2, "partitions": 4, "configs": {"retention.ms": "1s"}, "dry_run": true});
    let preview = must(&http, "PATCH", "topics/t", &change, 200);
    assert_eq!((&preview["new_partitions"], &preview["configs"][0]["to"]), (&json!(1), &json!("1000")));
    let targets: Value =
        preview["moves"]["moves"].as_array().expect("moves").iter().map(|it| it["to"].clone()).collect();
    assert_eq!(targets, json!([[1, 3], [1, 2], [2, 3]]));
    let moved = must(&http, "PATCH", "topics/t/partitions/0", &json!({"replicas": [3], "dry_run": true}), 200);
    assert_eq!(moved["moves"][0]["from"], json!([1]));
    let levelled = must(&http, "POST", "cluster/operations", &json!({"kind": "rebalance", "dry_run": true}), 200);
    assert_eq!(levelled["moves"][0]["to"], json!([3]), "{levelled}");
    for change in [json!({"replication_factor": 4, "partitions": 4}), json!({"configs": {"x": 1}, "dry_run": true})] {
        must(&http, "PATCH", "topics/t", &change, 400);
    }
    assert_eq!((replicas(&http), http.get("cluster/operations").body), (json!([[1], [1], [2]]), json!([])));

    must(&http, "PATCH", "topics/t", &json!({"replication_factor": 2}), 200);
    until("the moves have ended", || (http.get("cluster/moves").body == json!([])).then_some(()));
    assert_eq!(replicas(&http), targets);
    must(&http, "PATCH", "topics/t/partitions/1", &json!({"replicas": [1]}), 204);
    until("the least factor", || (http.get("topics/t").body["replication_factor"] == 1).then_some(()));
    assert_eq!(http.get("topics").body[0]["replication_factor"], 1);
    assert_eq!([2, 3].map(|number| http.get(&format!("topics/t/partitions/{number}")).status), [200, 404]);
    for wrong in [json!([]), json!([1, 1])] {
        must(&http, "PATCH", "topics/t/partitions/0", &json!({"replicas": wrong}), 400);
    }
}

#[test]
fn a_move_to_a_dead_broker_is_listed_and_advice_names_the_field() {
    let (mut joined, http) = three();
    must(&http, "POST", "topics", &json!({"name": "wide", "replication_factor": 3}), 201);
    for dry_run in [true, false] {
        let removal = json!({"kind": "decommission", "broker": 3, "dry_run": dry_run});
        let advice = must(&http, "POST", "cluster/operations", &removal, 409)["message"].to_string();
        assert!(advice.contains("with `reduce_replicas`") && !advice.contains("--"), "{advice}");
    }
    assert!(Shell(joined.bootstrap()).run("cluster decommission 3", 5).contains("--reduce-replicas"));

    let dead = joined.id(3);
    must(&http, "POST", "topics", &json!({"name": "t", "replicas": [[joined.id(1)]]}), 201);
    drop(joined.take(3));
    until("the move", || {
        (http.send("PATCH", "topics/t/partitions/0", &json!({"replicas": [dead]})).status == 204).then_some(())
    });
    let listed = until("the cause", || {
        Some(http.get("cluster/moves?topic=t").body[0].clone()).filter(|it| it["waits_for"].is_string())
    });
    assert_eq!(
        (&listed["catching_up"], &listed["waits_for"]),
        (&json!([dead]), &json!(format!("broker {dead} is unreachable")))
    );
    assert_eq!(http.get("cluster/moves?topic=wide").body, json!([]));
    must(&http, "PATCH", "topics/t/partitions/0", &json!({"replicas": listed["from"]}), 204);
    until("the move is cancelled", || (http.get("cluster/moves").body == json!([])).then_some(()));
}

#[test]
fn the_offsets_and_settings_of_a_group_and_one_user_can_be_read() {
    let folder = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(folder.path(), &["offsets.topic.num.partitions=1"]);
    let http = Http::to(&broker);
    for topic in ["t", "u"] {
        must(&http, "POST", "topics", &json!({"name": topic, "partitions": 1}), 201);
    }
    let reset = || http.send("PATCH", "groups/g/offsets", &json!({"to": 0, "topics": ["t", "u"]}));
    until("the group has offsets", || (reset().status == 200).then_some(()));
    let count = |query| http.get(&format!("groups/g/offsets{query}")).body.as_array().map(Vec::len);
    assert_eq!(["", "?topic=u", "?topic=v"].map(count), [2, 1, 0].map(Some));

    let key = "consumer.session.timeout.ms";
    for (dry_run, source) in [(true, "default"), (false, "group")] {
        must(&http, "PATCH", "groups/g/configs", &json!({"configs": {key: "50s"}, "dry_run": dry_run}), 204);
        let settings = http.get("groups/g/configs").body;
        let setting = settings.as_array().expect("settings").iter().find(|it| it["key"] == key).expect("the key");
        assert_eq!((setting["source"] == source, setting["value"] == "50000"), (true, !dry_run), "{setting}");
    }
    must(&http, "POST", "users", &json!({"name": "shop", "password": "secret"}), 204);
    assert_eq!((http.get("users/shop").body, http.get("users/x").status), (http.get("users").body[0].clone(), 404));
}

#[tokio::test]
async fn an_aborted_transaction_cannot_commit() {
    let folder = tempfile::tempdir().expect("a directory");
    let broker = Broker::start(folder.path(), &["transaction.state.log.num.partitions=1"]);
    let http = Http::to(&broker);
    let config = ProducerConfig::new(&broker.address.to_string());
    let mut producer = TransactionalProducer::connect_lazy(config, TransactionConfig::new("stuck")).expect("valid");
    producer.init().await.expect("an id");
    producer.begin().expect("no other transaction");
    producer.send(ProducerRecord::to("t").value("x")).await.expect("queued").await.expect("written");
    let abort = || http.send("DELETE", "transactions/stuck", &Value::Null).status;
    assert_eq!([abort(), abort()], [204, 404]);
    assert!(producer.commit().await.is_err());
    assert_eq!(http.get("topics/t/records?isolation=read_committed").body["records"], json!([]));
}
