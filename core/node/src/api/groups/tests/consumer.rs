//! The APIs of groups with the consumer protocol (KIP-848), and the versions of the offset APIs that have topic ids.

use millrace_types::acl::{Operation, Permission, ResourceType};
use uuid::Uuid;

use super::*;

fn apis() -> (GroupApis, Uuid) {
    let mut apis = GroupApis::with_offsets_topic();
    apis.world.finalize();
    let id = apis.world.shared.directory.image().topic("t").expect("it exists").id.0;
    (apis, id)
}

fn join() -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(string("g")))
        .with_member_id(string("m"))
        .with_rebalance_timeout_ms(1_000)
        .with_subscribed_topic_names(Some(vec![TopicName(string("t"))]))
        .with_topic_partitions(Some(Vec::new()))
}

#[test]
fn the_consumer_protocol_waits_for_the_end_of_an_upgrade() {
    let response = GroupApis::with_offsets_topic().ask(1, &join());
    assert_eq!(response.error_code, ErrorCode::UnsupportedVersion.code());
    assert!(response.error_message.expect("a reason").contains("millrace cluster finalize"));
}

#[test]
fn the_consumer_protocol_can_be_switched_off() {
    for (protocols, error) in [("classic", ErrorCode::UnsupportedVersion), ("classic,consumer", ErrorCode::None)] {
        let mut apis = GroupApis::with_config(&[("group.coordinator.rebalance.protocols", protocols)]);
        apis.create_offsets_topic();
        apis.world.finalize();
        assert_eq!(apis.ask(1, &join()).error_code, error.code(), "{protocols}");
    }
}

#[test]
fn a_member_joins_and_is_shown_by_every_api() {
    for version in 0..=1 {
        let (mut apis, topic) = apis();
        let joined = apis.ask(version, &join());
        let assigned = &joined.assignment.expect("an assignment").topic_partitions[0];
        assert_eq!((joined.member_epoch, assigned.topic_id, &assigned.partitions[..]), (2, topic, &[0, 1][..]));

        let ids = vec![GroupId(string("g")), GroupId(string("none"))];
        let groups = apis.ask(version, &ConsumerGroupDescribeRequest::default().with_group_ids(ids.clone())).groups;
        assert_eq!(
            (&*groups[0].group_state, &*groups[0].assignor_name, groups[0].group_epoch),
            ("Stable", "uniform", 2)
        );
        assert_eq!(groups[0].members[0].target_assignment.topic_partitions[0].topic_name.as_str(), "t");
        assert_eq!(groups[0].members[0].subscribed_topic_regex.as_deref(), Some(""));
        assert_eq!(groups[0].members[0].member_type, if version == 0 { -1 } else { 1 });
        assert_eq!(groups[1].error_code, ErrorCode::GroupIdNotFound.code());

        let describe = DescribeGroupsRequest::default().with_groups(ids);
        assert_eq!(apis.ask(5, &describe).groups[0].members.len(), 1);
        assert_eq!(apis.ask(6, &describe).groups[0].error_code, ErrorCode::GroupIdNotFound.code());

        for (kind, state, count) in [("Consumer", "stable", 1), ("classic", "stable", 0), ("consumer", "Empty", 0)] {
            let list = ListGroupsRequest::default().with_types_filter(vec![string(kind)]);
            let listed = apis.ask(5, &list.with_states_filter(vec![string(state)])).groups;
            assert_eq!(listed.iter().filter(|group| &*group.group_type == "consumer").count(), count);
        }
    }
}

#[test]
fn offsets_are_committed_and_fetched_by_topic_id() {
    let (mut apis, topic) = apis();
    apis.ask(1, &join());
    let ids = [Uuid::from_u128(5), topic];
    let unknown = ErrorCode::UnknownTopicId.code();
    let offset =
        OffsetCommitRequestPartition::default().with_committed_offset(7).with_committed_metadata(Some(string("x")));
    let offsets = |id| OffsetCommitRequestTopic::default().with_topic_id(id).with_partitions(vec![offset.clone()]);
    let commit = OffsetCommitRequest::default()
        .with_group_id(GroupId(string("g")))
        .with_member_id(string("m"))
        .with_generation_id_or_member_epoch(2)
        .with_topics(ids.map(offsets).to_vec());
    let committed = apis.ask(10, &commit).topics;
    let committed: Vec<_> = committed.iter().map(|topic| (topic.topic_id, topic.partitions[0].error_code)).collect();
    assert_eq!(committed, [(ids[0], unknown), (topic, 0)]);

    let wanted = |id| OffsetFetchRequestTopics::default().with_topic_id(id).with_partition_indexes(vec![0]);
    let mut fetch = |epoch, topics| {
        let group = OffsetFetchRequestGroup::default().with_group_id(GroupId(string("g"))).with_topics(topics);
        let group = group.with_member_id(Some(string("m"))).with_member_epoch(epoch);
        let group = apis.ask(10, &OffsetFetchRequest::default().with_groups(vec![group])).groups.remove(0);
        let topics =
            group.topics.iter().map(|at| (at.topic_id, at.partitions[0].committed_offset, at.partitions[0].error_code));
        (group.error_code, topics.collect::<Vec<_>>())
    };
    assert_eq!(fetch(2, Some(ids.map(wanted).to_vec())), (0, vec![(topic, 7, 0), (ids[0], -1, unknown)]));
    assert_eq!(fetch(2, None), (0, vec![(topic, 7, 0)]));
    assert_eq!(fetch(1, None), (ErrorCode::StaleMemberEpoch.code(), vec![]));
}

#[test]
fn a_member_learns_nothing_of_a_topic_that_it_may_not_describe() {
    let config = [("authorizer.class.name", "standard"), ("allow.everyone.if.no.acl.found", "true")];
    let mut apis = GroupApis::with_config(&config);
    apis.create_offsets_topic();
    apis.world.finalize();
    let hidden = apis.world.topic("tx", 1, &[]).0;
    let visible = apis.world.topic("ty", 1, &[]).0;
    let offsets = OffsetCommitRequestTopic::default().with_topic_id(hidden);
    let commit = OffsetCommitRequest::default()
        .with_group_id(GroupId(string("g")))
        .with_topics(vec![offsets.with_partitions(vec![OffsetCommitRequestPartition::default()])]);
    assert_eq!(apis.ask(10, &commit).topics[0].partitions[0].error_code, 0);
    apis.world.acl(Permission::Deny, "ANONYMOUS", Operation::All, ResourceType::Topic, "tx");

    let refused = ErrorCode::TopicAuthorizationFailed.code();
    assert_eq!(apis.ask(10, &commit).topics[0].partitions[0].error_code, refused);
    let mut fetch = |topics| {
        let group = OffsetFetchRequestGroup::default().with_group_id(GroupId(string("g"))).with_topics(topics);
        let mut groups = apis.ask(10, &OffsetFetchRequest::default().with_groups(vec![group])).groups;
        let partitions = groups.remove(0).topics.into_iter().flat_map(|topic| topic.partitions);
        partitions.map(|at| (at.committed_offset, at.error_code)).collect::<Vec<_>>()
    };
    let wanted = OffsetFetchRequestTopics::default().with_topic_id(hidden).with_partition_indexes(vec![0]);
    assert_eq!((fetch(Some(vec![wanted])), fetch(None)), (vec![(-1, refused)], vec![]));

    let by_pattern = join().with_subscribed_topic_names(None).with_subscribed_topic_regex(Some(string("t.")));
    let assigned = apis.ask(1, &by_pattern).assignment.expect("an assignment").topic_partitions;
    assert!(assigned.iter().map(|topic| topic.topic_id).eq([visible]));
}
