//! A share group on three broker processes that are killed in turn. `MILLRACE_KILL_ROUNDS` sets the number of kills.

use std::collections::BTreeSet;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, FindCoordinatorRequest, GroupId,
    ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest, TopicName,
};
use uuid::Uuid;

use crate::common::cluster::{Cluster, SharedTopic};
use crate::common::numbers::setting;
use crate::common::{Client, program, text, until};

const PARTITIONS: i32 = 3;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;

/// Opens a share session on the leader of `partition`, and fetches one batch. Accepts its first offset and releases the
/// others. Returns that offset if the broker has confirmed it.
fn accept_one(leader: &mut Client, topic: Uuid, partition: i32) -> Option<i64> {
    let group = Some(GroupId(text("g")));
    let member = Some(text("m"));
    let wanted = vec![FetchPartition::default().with_partition_index(partition)];
    let fetch = ShareFetchRequest::default().with_group_id(group.clone()).with_member_id(member.clone());
    let fetch = fetch.with_topics(vec![FetchTopic::default().with_topic_id(topic).with_partitions(wanted)]);
    let response = leader.call(&fetch.with_max_records(1).with_max_wait_ms(100), 1);
    let acquired = response.responses.first()?.partitions[0].acquired_records.first()?;
    let types = (acquired.first_offset..=acquired.last_offset)
        .map(|at| if at == acquired.first_offset { ACCEPT } else { RELEASE });
    let batch =
        AcknowledgementBatch::default().with_first_offset(acquired.first_offset).with_last_offset(acquired.last_offset);
    let batches = vec![batch.with_acknowledge_types(types.collect())];
    let verdicts =
        vec![AcknowledgePartition::default().with_partition_index(partition).with_acknowledgement_batches(batches)];
    let close =
        ShareAcknowledgeRequest::default().with_group_id(group).with_member_id(member).with_share_session_epoch(-1);
    let close = close.with_topics(vec![AcknowledgeTopic::default().with_topic_id(topic).with_partitions(verdicts)]);
    (leader.call(&close, 1).responses[0].partitions[0].error_code == 0).then_some(acquired.first_offset)
}

fn coordinator(cluster: &Cluster) -> Option<Client> {
    let found = cluster.broker(1).connect().call(&FindCoordinatorRequest::default().with_key(text("g")), 3);
    Some(cluster.broker(usize::try_from(found.node_id.0).ok().filter(|id| *id > 0)?).connect())
}

/// Returns the lag of `partition` if it is known.
fn lag(cluster: &Cluster, partition: i32) -> Option<i64> {
    let topic = DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(TopicName(text("t")));
    let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(GroupId(text("g")));
    let group = group.with_topics(Some(vec![topic.with_partitions(vec![partition])]));
    let response =
        coordinator(cluster)?.try_call(&DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]), 1)?;
    Some(response.groups.first()?.topics.first()?.partitions.first()?.lag).filter(|lag| *lag >= 0)
}

/// Creates the group at offset 0 with one member, and returns the id of the topic.
fn join(cluster: &Cluster) -> Uuid {
    let start = |partition| AlterShareGroupOffsetsRequestPartition::default().with_partition_index(partition);
    let starts = AlterShareGroupOffsetsRequestTopic::default().with_partitions((0..PARTITIONS).map(start).collect());
    let alter = AlterShareGroupOffsetsRequest::default().with_group_id(GroupId(text("g")));
    let alter = alter.with_topics(vec![starts.with_topic_name(TopicName(text("t")))]);
    let beat = ShareGroupHeartbeatRequest::default().with_group_id(GroupId(text("g"))).with_member_id(text("m"));
    let beat = beat.with_subscribed_topic_names(Some(vec![TopicName(text("t"))]));
    until("the member has joined", || {
        let mut coordinator = coordinator(cluster)?;
        coordinator.call(&alter, 0).responses.first().filter(|topic| topic.partitions[0].error_code == 0)?;
        Some(coordinator.call(&beat, 1).assignment?.topic_partitions.first()?.topic_id)
    })
}

#[test]
fn no_accepted_record_returns_and_none_is_skipped_while_brokers_are_killed() {
    let topic = SharedTopic { name: "t", partitions: 3, configs: &[("min.insync.replicas", "2")] };
    let settings = ["offsets.topic.num.partitions=1", "group.share.session.timeout.ms=3600000"];
    let mut cluster = Cluster::start(3, &[topic], &settings);
    let topic = join(&cluster);
    let leader =
        |cluster: &Cluster, partition: i32, not| cluster.broker(cluster.leader("t", partition as usize, not)).connect();
    let rounds = setting("MILLRACE_KILL_ROUNDS", 3);
    for partition in 0..PARTITIONS {
        for _ in 0..=rounds {
            until("produced", || leader(&cluster, partition, None).produce("t", partition, &["a", "b", "c"]).ok());
        }
    }
    let mut accepted = BTreeSet::new();
    let mut consume = |cluster: &Cluster, not| {
        for partition in 0..PARTITIONS {
            // The leader may change between the fetch and the acknowledgement. The record is then delivered again.
            let offset = until("accepted", || accept_one(&mut leader(cluster, partition, not), topic, partition));
            assert!(accepted.insert((partition, offset)), "{partition}: {offset} is delivered after it was accepted");
            assert!(offset == 0 || accepted.contains(&(partition, offset - 1)), "{partition}: a gap before {offset}");
        }
    };
    for (_, killed) in (0..rounds).zip((1..=3).cycle()) {
        consume(&cluster, None);
        cluster.kill(killed);
        consume(&cluster, Some(killed));
        cluster.restart(killed);
    }
    consume(&cluster, None);

    let group = until("the group is described", || {
        Some(cluster.broker(1).json("GET", "/api/v1/groups/g", "")).filter(|found| found.0 == 200)
    })
    .1;
    assert_eq!(
        (&group["group_type"], &group["offsets"][0]["offset"]),
        (&"share".into(), &(2 * rounds + 1).into()),
        "{group}"
    );
    for partition in 0..PARTITIONS {
        let end = leader(&cluster, partition, None).fetch_all("t", partition).len() as i64;
        assert_eq!(until("the lag", || lag(&cluster, partition)), end - accepted.len() as i64 / i64::from(PARTITIONS));
    }
    let described =
        program().args(["group", "describe", "g", "--bootstrap", &cluster.bootstrap()]).output().expect("it runs");
    assert!(String::from_utf8_lossy(&described.stdout).contains("state Stable  members 1"), "{described:?}");
}
