//! Tests of OffsetCommit, OffsetFetch and OffsetDelete.

use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};

use super::*;

#[test]
fn offsets_are_committed_and_fetched_at_every_version() {
    for version in 2..=9 {
        let mut apis = GroupApis::with_offsets_topic();
        let member = become_member(&mut apis, 9, 5);
        let asked = [("t", 1), ("nowhere", 0), ("t", 7), ("t", 0)];
        let committed = apis.ask(version, &commit(version, &member, 1, &asked));
        let errors: Vec<_> = committed.topics.iter().map(|topic| topic.partitions[0].error_code).collect();
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        assert_eq!(errors, [0, unknown, unknown, 0], "the results are in the order of the request");
        let refused = apis.ask(version, &commit(version, &member, 9, &asked));
        assert_eq!(refused.topics[0].partitions[0].error_code, ErrorCode::IllegalGeneration.code());
        assert_eq!(refused.topics[1].partitions[0].error_code, unknown);
    }
    for version in 1..=7 {
        let mut apis = GroupApis::with_offsets_topic();
        apis.ask(9, &commit(9, &string(""), -1, &[("t", 1)]));
        let fetched = apis.ask(version, &fetch_old(Some(&["t", "u"])));
        assert_eq!((fetched.error_code, fetched.topics.len()), (0, 2));
        let partitions = &fetched.topics[0].partitions;
        assert_eq!((partitions[0].committed_offset, partitions[1].committed_offset), (-1, 42));
        assert_eq!(partitions[1].metadata.as_deref(), Some("note"));
        assert_eq!(partitions[1].committed_leader_epoch, if version >= 5 { 3 } else { -1 });
        if version >= 2 {
            let all = apis.ask(version, &fetch_old(None));
            assert_eq!((all.topics.len(), all.topics[0].partitions.len()), (1, 1));
        }
    }
    for version in 8..=9 {
        let mut apis = GroupApis::with_offsets_topic();
        apis.ask(9, &commit(9, &string(""), -1, &[("t", 1)]));
        let fetched = apis.ask(version, &fetch_new(&["g", "none"], Some(&["t"])));
        let offset = |at: usize| fetched.groups[at].topics[0].partitions[1].committed_offset;
        assert_eq!((offset(0), offset(1)), (42, -1));
        let all = apis.ask(version, &fetch_new(&["none", "g"], None));
        assert_eq!((all.groups[0].topics.len(), all.groups[1].topics.len()), (0, 1));
        assert_eq!(all.groups[1].topics[0].partitions[0].committed_leader_epoch, 3);
    }
}

#[test]
fn offsets_of_subscribed_and_unknown_topics_are_not_deleted() {
    let mut apis = GroupApis::with_offsets_topic();
    apis.world.topic("u", 1, &[]);
    let member = become_member(&mut apis, 9, 5);
    apis.ask(9, &commit(9, &member, 1, &[("t", 0), ("u", 0)]));
    let of_topic = |name: &str| {
        let partition = OffsetDeleteRequestPartition::default().with_partition_index(0);
        OffsetDeleteRequestTopic::default().with_name(topic(name)).with_partitions(vec![partition])
    };
    let topics = ["nowhere", "t", "u"].map(of_topic).to_vec();
    let request = OffsetDeleteRequest::default().with_group_id(group("g")).with_topics(topics);
    let deleted = apis.ask(0, &request);
    let errors: Vec<_> = deleted.topics.iter().map(|t| ErrorCode::from_code(t.partitions[0].error_code)).collect();
    let unknown = ErrorCode::UnknownTopicOrPartition;
    let subscribed = ErrorCode::GroupSubscribedToTopic;
    assert_eq!(errors, [unknown, subscribed, ErrorCode::None]);
    let mut mistyped = request;
    for topic in &mut mistyped.topics {
        topic.partitions.insert(0, OffsetDeleteRequestPartition::default().with_partition_index(99));
    }
    let rows = apis.ask(0, &mistyped).topics.into_iter().flat_map(|topic| topic.partitions);
    let errors: Vec<_> = rows.map(|row| ErrorCode::from_code(row.error_code)).collect();
    assert_eq!(errors, [unknown, unknown, unknown, subscribed, unknown, ErrorCode::None]);
    let missing = apis.ask(0, &OffsetDeleteRequest::default().with_group_id(group("none")));
    assert_eq!(missing.error_code, ErrorCode::GroupIdNotFound.code());
}
