//! Tests of the rules for topics, and of the pools of replicas, disk space and segments.

use std::any::Any;
use std::path::{Path, PathBuf};

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{MetadataRequest, ProduceRequest, TopicName};
use millrace_types::ErrorCode;
use serde_json::json;

use super::rig::{Teams, Trial};
use crate::common::{produce_request, text, until};

const NO_FLUSH: (&str, &str) = ("flush.messages", "1000000");
const SMALL_SEGMENTS: &[(&str, &str)] = &[("segment.bytes", "4096"), ("retention.ms", "-1"), NO_FLUSH];

pub(super) const REPLICAS: Trial = Trial {
    settings: &["max.replicas=64"],
    flood: take_replicas,
    work: |teams, user| teams.topic(user, &teams.fresh(user), 1, &[]),
};

pub(super) const DISK: Trial =
    Trial { settings: &["max.log.bytes=2MiB"], flood: take_disk, work: |teams, user| write(teams, user, &[]) };

pub(super) const SEGMENTS: Trial = Trial {
    settings: &["max.replicas=64"],
    flood: take_segments,
    work: |teams, user| {
        let before = segments(teams);
        write(teams, user, SMALL_SEGMENTS);
        assert!(segments(teams) >= before + 2);
    },
};

fn is_full(teams: &Teams, pool: &str) -> bool {
    teams.metric(&format!("millrace_pool_full{{pool=\"{pool}\"}}")) > 0.0
}

fn files(path: &Path) -> Vec<PathBuf> {
    match path.read_dir() {
        Ok(entries) => entries.flatten().flat_map(|entry| files(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

fn segments(teams: &Teams) -> usize {
    let files = files(&teams.folder.path().join("data/topics"));
    files.iter().filter(|file| file.extension() == Some("log".as_ref())).count()
}

fn take_replicas(teams: &Teams, size: usize) -> Box<dyn Any> {
    let mut red = teams.wire("red");
    let created = (0..size * 10 / 8).filter(|_| red.create_topic(&teams.fresh("red"), 8, &[]) == 0).count();
    assert_eq!(created * 8, size * 7 / 8);
    let (status, why) = teams.http("red", "POST", "topics", r#"{"name": "red.more"}"#);
    assert!(status == 400 && why.contains("pool `replicas` has no room for User:red"), "{why}");
    until("the measurement", || is_full(teams, "replicas").then_some(()));
    Box::new(())
}

fn take_disk(teams: &Teams, size: usize) -> Box<dyn Any> {
    teams.topic("red", "red.table", 1, &[("cleanup.policy", "compact")]);
    fill(teams, "red", "red.flood", "User:red");
    let answers = pipeline(teams, size * 9 / 200_000, 200_000);
    assert!(answers.iter().all(|answer| answer.error_code != 0));
    let tombstone = json!({"records": [{"key": "k".repeat(40_000), "value": null}]});
    teams.must("red", "POST", "topics/red.table/records", &tombstone.to_string());
    Box::new(())
}

/// Each record asks for a segment of its own. All are taken, but the later ones share a segment.
fn take_segments(teams: &Teams, size: usize) -> Box<dyn Any> {
    teams.topic("red", "red.flood", 1, SMALL_SEGMENTS);
    for _ in 0..10 {
        assert!(pipeline(teams, size, 2_100).iter().all(|answer| answer.error_code == 0));
        until("the measurement", || is_full(teams, "segments").then_some(()));
    }
    assert!(segments(teams) < 2 * size);
    Box::new(())
}

fn pipeline(teams: &Teams, count: usize, bytes: usize) -> Vec<PartitionProduceResponse> {
    let mut client = teams.wire("red");
    let request = produce_request("red.flood", 0, &[&"x".repeat(bytes)], -1);
    for _ in 0..count {
        client.send(&request, 9);
    }
    (0..count)
        .map(|_| client.receive::<ProduceRequest>(9).1.responses.remove(0).partition_responses.remove(0))
        .collect()
}

/// Writes to a new `topic` until the disk's pool refuses its `owner`.
fn fill(teams: &Teams, user: &str, topic: &str, owner: &str) {
    teams.topic(user, topic, 1, &[NO_FLUSH]);
    let mut client = teams.wire(user);
    let request = produce_request(topic, 0, &[&"x".repeat(16_000)], -1);
    let refusal = until("a refusal", || {
        let mut answers = (0..30).map(|_| client.call(&request, 9).responses.remove(0).partition_responses.remove(0));
        answers.find(|answer| answer.error_code != 0).filter(|_| is_full(teams, "disk"))
    });
    assert_eq!(refusal.error_code, ErrorCode::KafkaStorageError.code());
    let why = refusal.error_message.expect("a message").to_string();
    assert!(why.contains(&format!("pool `disk` has no room for {owner}")), "{why}");
}

fn write(teams: &Teams, user: &str, configs: &[(&str, &str)]) {
    let name = teams.fresh(user);
    let mut client = teams.wire(user);
    teams.topic(user, &name, 1, configs);
    for offset in 0..2 {
        assert_eq!(client.produce(&name, 0, &[&"x".repeat(3_000)]), Ok(offset));
    }
}

#[test]
fn a_topic_without_a_user_leaves_disk_space_for_others_and_its_deletion_frees_the_rest() {
    let teams = Teams::start(DISK.settings);
    fill(&teams, "admin", "flood", "Topic:flood");
    teams.topic("admin", "next", 1, &[]);
    let mut admin = teams.wire("admin");
    assert_eq!(admin.produce("next", 0, &[&"x".repeat(100_000)]), Ok(0));
    teams.must("admin", "DELETE", "topics/flood", "");
    until("room", || admin.produce("next", 0, &[&"x".repeat(500_000)]).ok());
}

#[test]
fn the_administrator_gets_the_last_replicas() {
    let teams = Teams::start(&["max.replicas=9"]);
    let mut admin = teams.wire("admin");
    let codes = [("a", 7), ("b", 2), ("c", 1)].map(|(name, partitions)| admin.create_topic(name, partitions, &[]));
    assert_eq!(codes, [0, 0, ErrorCode::PolicyViolation.code()]);
}

#[test]
fn a_rule_holds_on_every_path() {
    let teams = Teams::start(&[]);
    teams.topic("red", "red.old", 3, &[("retention.ms", "3600000")]);
    let rules = json!({"configs": {"topic.rules": "red.*: partitions=..2, retention.ms=..1d, deletion=false"}});
    teams.must("admin", "PATCH", "cluster/configs", &rules.to_string());
    for (method, path, body, bound) in [
        ("POST", "topics", r#"{"name": "red.new"}"#, "retention.ms=..1d"),
        ("POST", "topics", r#"{"name": "red.new", "validate_only": true}"#, "retention.ms=..1d"),
        ("PATCH", "topics/red.old", r#"{"configs": {"retention.ms": null}}"#, "retention.ms=..1d"),
        ("PATCH", "topics/red.old", r#"{"partitions": 4}"#, "partitions=..2"),
        ("DELETE", "topics/red.old/records?before=end", "", "deletion=false"),
        ("DELETE", "topics/red.old", "", "deletion=false"),
    ] {
        let (_, why) = teams.http("red", method, path, body);
        assert!(why.contains("POLICY_VIOLATION") && why.contains(bound), "{method} {path}: {why}");
    }
    let missing = MetadataRequestTopic::default().with_name(Some(TopicName(text("red.new"))));
    let request = MetadataRequest::default().with_topics(Some(vec![missing])).with_allow_auto_topic_creation(true);
    let mut red = teams.wire("red");
    assert_eq!(red.call(&request, 9).topics[0].error_code, ErrorCode::PolicyViolation.code());
    assert_eq!(red.produce("red.old", 2, &["x"]), Ok(0));
    teams.topic("blue", "blue.new", 3, &[]);
}

#[test]
fn a_topic_cannot_preallocate_the_disk() {
    let teams = Teams::start(&[]);
    write(&teams, "red", &[("preallocate", "true"), ("segment.bytes", "67108864")]);
    let files = files(&teams.folder.path().join("data/topics"));
    let used: u64 = files.iter().map(|file| file.metadata().map_or(0, |file| file.len())).sum();
    assert!((1..1 << 20).contains(&used), "{used}");
}
