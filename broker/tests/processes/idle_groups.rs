//! Abandoned groups fill their pool: the refusals name the cause, and the printed command makes room.

use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, GroupId, OffsetCommitRequest, TopicName};
use serde_json::Value;
use tempfile::tempdir;

use crate::common::shell::{self, Shell};
use crate::common::{Broker, Client, text, until};

const POLICY_VIOLATION: i16 = 44;

fn commit(client: &mut Client, group: &str) -> i16 {
    let topic = OffsetCommitRequestTopic::default().with_name(TopicName(text("t")));
    let topics = vec![topic.with_partitions(vec![OffsetCommitRequestPartition::default()])];
    let request = OffsetCommitRequest::default().with_group_id(GroupId(text(group))).with_topics(topics);
    client.call(&request.with_generation_id_or_member_epoch(-1), 8).topics[0].partitions[0].error_code
}

fn join(client: &mut Client, group: &str) -> (i16, String) {
    let beat = ConsumerGroupHeartbeatRequest::default().with_group_id(GroupId(text(group))).with_member_id(text("m"));
    let beat = beat.with_rebalance_timeout_ms(600_000).with_topic_partitions(Some(Vec::new()));
    let response = client.call(&beat.with_subscribed_topic_names(Some(vec![TopicName(text("t"))])), 1);
    (response.error_code, response.error_message.unwrap_or_default().to_string())
}

/// Returns a client of a broker with the topic `t`, and the idle group `other`.
fn prepare(broker: &Broker, shell: &Shell) -> Client {
    shell.run("topic create t", 0);
    shell.run("group reset-offsets other --topic t --to-earliest", 0);
    broker.connect()
}

fn idle_seconds(broker: &Broker, group: &str) -> Value {
    broker.json("GET", &format!("/api/v1/groups?q={group}"), "").1["groups"][0]["idle_seconds"].clone()
}

#[test]
fn a_full_pool_names_its_idle_groups_and_the_command_that_frees_it() {
    let directory = tempdir().expect("a directory");
    let settings = ["group.state.total.bytes=256KiB", "offsets.topic.num.partitions=1"];
    let broker = Broker::start(directory.path(), &settings);
    let shell = Shell(broker.address.to_string());
    let mut client = prepare(&broker, &shell);
    let refusal = (0..1_000).map(|number| commit(&mut client, &format!("job-{number}"))).find(|code| *code != 0);
    assert_eq!(refusal, Some(POLICY_VIOLATION));

    let (code, message) = join(&mut client, "job-new");
    assert!(code == POLICY_VIOLATION && message.contains("pool `groups`") && message.contains("--idle"), "{message}");
    let classic = shell.run("consume t --group job-new --exit-at-end", 5);
    assert!(classic.contains("group delete --idle") && !classic.contains("number of members"), "{classic}");
    assert!(broker.logged("clients lack room in a pool").contains("Prefix:job*"));

    let [full, note] = ["pool-full", "idle-groups"].map(|kind| {
        until(kind, || {
            let health = broker.json("GET", "/api/v1/cluster/health", "").1;
            health["causes"].as_array()?.iter().find(|cause| cause["kind"] == kind).cloned()
        })
    });
    // These three name a fixed hour, for which no group has been idle yet. The note names the time that frees the pool.
    for advice in [&*message, &*classic, full["advice"].as_str().expect("advice")] {
        let command = advice.split('`').find_map(|part| part.strip_prefix("millrace ")).expect(advice);
        assert!(shell.run(command, 0).contains("no group has been idle"));
    }
    assert!(note["summary"].as_str().is_some_and(|summary| summary.contains("such as job-")), "{note}");
    let command = note["advice"].as_str().and_then(|advice| advice.split('`').nth(1)?.strip_prefix("millrace "));
    let command = command.expect("a command");
    assert!(shell.run(command, 0).contains("job-0: idle for"));
    assert_eq!(join(&mut client, "job-new").0, POLICY_VIOLATION, "the list has deleted nothing");
    assert!(shell.run(&format!("{command} --yes"), 0).contains("deleted job-0"));
    assert_eq!(join(&mut client, "job-new").0, 0);
    assert!(idle_seconds(&broker, "other").is_u64(), "another owner's group is kept");
}

#[test]
fn a_group_with_a_member_or_a_recent_commit_is_not_idle() {
    let (_directory, broker, shell) = shell::start();
    let mut client = prepare(&broker, &shell);
    until("a member", || (join(&mut client, "joined").0 == 0).then_some(()));
    assert!(idle_seconds(&broker, "joined").is_null());
    assert!(shell.run("group delete --idle 1h --yes", 0).contains("no group has been idle"));
    until("a commit that resets the time", || {
        let before = idle_seconds(&broker, "other").as_u64().filter(|seconds| *seconds > 0)?;
        assert_eq!(commit(&mut client, "other"), 0);
        (idle_seconds(&broker, "other").as_u64()? < before).then_some(())
    });
    shell.run("group delete other --dry-run", 2);
    shell.run("group delete --prefix other --yes", 2);
    assert_eq!(shell.run("group delete --idle 0s --yes", 0), "deleted other\n");
}
