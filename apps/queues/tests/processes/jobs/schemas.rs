//! Tests of producing to a topic that validates schemas, and of the reports about its refusals.

use serde_json::json;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::until;
use crate::registry::{register, run};

#[test]
fn producers_follow_the_strategy_and_a_missing_subject_is_reported() {
    let topic = SharedTopic { name: "t", partitions: 1, configs: &[] };
    let cluster = Cluster::start(1, &[topic], &["schema.registry.enable=true"]);
    let broker = cluster.broker(cluster.leader("t", 0, None));
    let settings =
        "confluent.value.schema.validation=true --set confluent.value.subject.name.strategy=TopicRecordNameStrategy";
    assert_eq!(run(&cluster, &format!("topic alter t --set {settings}"), "").0, 0);
    let add = |name: &str| {
        let schema = json!({"type": "record", "name": name, "fields": [{"name": "b", "type": "bytes"}]});
        assert_eq!(register(&cluster, 1, &format!("t-{name}"), &schema.to_string()).0, 200);
    };
    let record = json!({"value": {"b": "test"}, "headers": {"__value_schema_id": "\0\0\0\0\x01"}});
    let body = json!({"value_schema": {}, "records": [record]}).to_string();
    let post = || broker.http("POST", "/api/v1/topics/t/records", &body);
    let health = || broker.json("GET", "/api/v1/topics/t/explain", "").1["partitions"][0]["health"].clone();

    add("A");
    assert_eq!(post().0, 200);
    assert_eq!(run(&cluster, "produce t --json-input --value-schema latest --avro-json", &record.to_string()).0, 0);
    assert_eq!(run(&cluster, "consume t -e --decode", "").1, "{\"b\":\"test\"}\n{\"b\":\"dGVzdA==\"}\n");
    assert_ne!(health(), "unwritable");
    add("B");
    assert!(post().1.contains("t-A or t-B"));

    for subject in ["t-A", "t-B"] {
        assert_eq!(broker.http("DELETE", &format!("/registry/subjects/{subject}"), "").0, 200);
    }
    until("the explanation", || (health() == "unwritable").then_some(()));
    for value in ["plain", "\0\0\0\0\x01\0"] {
        assert!(broker.connect().produce("t", 0, &[value]).is_err());
    }
    let counted = "millrace_schema_refused_batches_total{topic=\"t\"} 2\n";
    until("the metric", || broker.http("GET", "/metrics", "").1.contains(counted).then_some(()));
}
