//! The APIs that a share group's coordinator answers (KIP-932).

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};

use super::*;

fn beat(epoch: i32) -> ShareGroupHeartbeatRequest {
    let request = ShareGroupHeartbeatRequest::default().with_group_id(group("g")).with_member_id(string("m"));
    request.with_member_epoch(epoch).with_subscribed_topic_names(Some(vec![topic("t")]))
}

fn alter() -> AlterShareGroupOffsetsRequest {
    let partition = AlterShareGroupOffsetsRequestPartition::default().with_partition_index(1).with_start_offset(7);
    let of = |name| {
        AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(topic(name))
            .with_partitions(vec![partition.clone()])
    };
    AlterShareGroupOffsetsRequest::default().with_group_id(group("g")).with_topics(vec![of("t"), of("none")])
}

#[test]
fn share_groups_wait_for_the_end_of_an_upgrade() {
    let mut apis = GroupApis::with_offsets_topic();
    let response = apis.ask(1, &beat(0));
    assert!(response.error_message.expect("a reason").contains("millrace cluster finalize"));
    let codes =
        [response.error_code, apis.ask(0, &alter()).error_code, apis.ask(1, &ShareFetchRequest::default()).error_code];
    assert_eq!(codes, [ErrorCode::UnsupportedVersion.code(); 3]);
}

#[test]
fn a_member_is_shown_by_every_api_and_keeps_other_kinds_of_members_out() {
    let mut apis = GroupApis::with_offsets_topic();
    apis.world.finalize();
    let joined = apis.ask(1, &beat(0));
    assert_eq!(joined.assignment.expect("an assignment").topic_partitions[0].partitions, [0, 1]);
    assert_eq!(joined.heartbeat_interval_ms, 5_000);
    let groups =
        apis.ask(1, &ShareGroupDescribeRequest::default().with_group_ids(vec![group("g"), group("none")])).groups;
    assert_eq!((&*groups[0].group_state, groups[0].members[0].member_epoch), ("Stable", joined.member_epoch));
    assert_eq!(groups[0].members[0].assignment.topic_partitions[0].topic_name, topic("t"));
    assert_eq!(groups[1].error_code, ErrorCode::GroupIdNotFound.code());
    for (filter, count) in [("Share", 1), ("consumer", 0)] {
        let listed = apis.ask(5, &ListGroupsRequest::default().with_types_filter(vec![string(filter)])).groups;
        assert_eq!(listed.iter().filter(|group| &*group.group_type == "share").count(), count);
    }
    let describe = DescribeGroupsRequest::default().with_groups(vec![group("g")]);
    assert_eq!(&*apis.ask(5, &describe).groups[0].protocol_type, "share");
    assert_eq!(apis.ask(6, &describe).groups[0].error_code, ErrorCode::GroupIdNotFound.code());
    let classic = join(3, "").with_group_id(group("g"));
    assert_eq!(apis.ask(3, &classic).error_code, ErrorCode::InconsistentGroupProtocol.code());
    assert_eq!(apis.ask(0, &alter()).error_code, ErrorCode::NonEmptyGroup.code());
    assert_eq!(apis.ask(1, &beat(-1)).member_epoch, -1);
    let deleted = apis.ask(2, &DeleteGroupsRequest::default().with_groups_names(vec![group("g")]));
    assert_eq!(deleted.results[0].error_code, 0);
}

#[test]
fn start_offsets_are_altered_described_and_deleted() {
    let mut apis = GroupApis::with_offsets_topic();
    apis.world.finalize();
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    let altered = apis.ask(0, &alter()).responses;
    assert!(altered.iter().map(|topic| topic.partitions[0].error_code).eq([0, unknown]));
    let all = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group("g")).with_topics(None);
    let describe = DescribeShareGroupOffsetsRequest::default().with_groups(vec![all]);
    let found = apis.ask(0, &describe).groups.remove(0).topics.remove(0);
    assert_eq!(
        (found.topic_name, found.partitions[0].partition_index, found.partitions[0].start_offset),
        (topic("t"), 1, 7)
    );
    let committed = apis.ask(7, &OffsetFetchRequest::default().with_group_id(group("g")).with_topics(None));
    assert_eq!(committed.topics[0].partitions[0].committed_offset, 7);
    let topics = vec![DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic("t"))];
    let delete = DeleteShareGroupOffsetsRequest::default().with_group_id(group("g")).with_topics(topics);
    assert_eq!([(); 2].map(|()| apis.ask(0, &delete).responses[0].error_code), [0, unknown]);
    assert!(apis.ask(0, &describe).groups[0].topics.is_empty());
    assert_eq!(apis.ask(0, &delete.with_group_id(group("none"))).error_code, ErrorCode::GroupIdNotFound.code());
}

#[test]
fn a_partition_without_a_start_offset_is_described_as_in_kafka() {
    let mut apis = GroupApis::with_offsets_topic();
    apis.world.finalize();
    for name in ["t", "none"] {
        let asked =
            DescribeShareGroupOffsetsRequestTopic::default().with_topic_name(topic(name)).with_partitions(vec![0]);
        let asked =
            DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group("g")).with_topics(Some(vec![asked]));
        let response = apis.ask(0, &DescribeShareGroupOffsetsRequest::default().with_groups(vec![asked]));
        let found = &response.groups[0].topics[0].partitions[0];
        assert_eq!((found.error_code, found.start_offset, found.leader_epoch), (0, -1, 0));
    }
}

#[test]
fn a_guard_explains_why_it_keeps_a_queue_from_version_3_on() {
    let mut apis = GroupApis::with_offsets_topic();
    apis.world.finalize();
    apis.configure_group(&[("share.ordering", "key")]);
    apis.failure = Some(ErrorCode::CoordinatorNotAvailable);
    for version in 2..=3 {
        let result =
            apis.ask(version, &DeleteGroupsRequest::default().with_groups_names(vec![group("g")])).results.remove(0);
        assert_eq!(result.error_code, ErrorCode::RequestTimedOut.code());
        let is_explained = result.error_message.is_some_and(|text| text.contains("Queue 'g' may have unfinished jobs"));
        assert_eq!(is_explained, version == 3);
    }
}
