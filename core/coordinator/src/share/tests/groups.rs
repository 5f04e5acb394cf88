//! Stories about members and administrators.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::{ErrorCode, TopicId};

use super::stage::{Metadata, Stage, offer};
use crate::*;

#[test]
fn every_partition_has_a_member_and_every_member_a_partition() {
    let mut stage = Stage::new(|config| config.share.max_size = 4);
    assert_eq!(stage.beat("a", 2), Ok((3, Some(vec![0, 2]))));
    assert_eq!(stage.beat("a", 2), Ok((3, Some(vec![0, 2]))), "the response was lost");
    stage.restart();
    assert_eq!((stage.beat("a", 3), stage.beat("b", 3)), (Ok((3, None)), Ok((3, None))));
    assert_eq!((stage.beat("c", 0), stage.beat("d", 0)), (Ok((4, Some(vec![2]))), Ok((5, Some(vec![0])))));
    assert_eq!(stage.beat("e", 0), Err(ErrorCode::GroupMaxSizeReached));
    stage.set_metadata(Metadata(6, 5));
    assert_eq!(stage.beat("a", 5), Ok((6, Some(vec![0, 4]))));
    assert_eq!(stage.beat("a", 7), Err(ErrorCode::FencedMemberEpoch));
    assert_eq!(stage.beat(&"x".repeat(65), 0), Err(ErrorCode::InvalidRequest));
    stage.pass(44_000);
    assert_eq!(stage.beat("a", 6), Ok((6, None)));
    stage.pass(1_000);
    assert_eq!(stage.beat("a", 6), Ok((9, Some(vec![0, 1, 2, 3, 4]))));
    assert_eq!((stage.beat("b", 3), stage.shard.members()), (Err(ErrorCode::UnknownMemberId), 1));
}

fn join(group: &str) -> GroupRequest {
    GroupRequest::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
        group: group.into(),
        rebalance_timeout: Some(Duration::ZERO),
        topics: Some(vec!["t".into()]),
        owned: Some(Default::default()),
        ..Default::default()
    }))
}

/// Metadata in which every group has the settings of a queue.
#[derive(Debug)]
struct Queues(Metadata);

impl Catalog for Queues {
    fn version(&self) -> i64 {
        self.0.version()
    }

    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.0.topic(name)
    }

    fn topic_name(&self, id: TopicId) -> Option<Arc<str>> {
        self.0.topic_name(id)
    }

    fn topic_names(&self) -> Arc<[Arc<str>]> {
        self.0.topic_names()
    }

    fn timing(&self, _group: &str, defaults: ConsumerTiming) -> ConsumerTiming {
        defaults
    }

    fn protects_jobs(&self, _group: &str) -> bool {
        true
    }
}

#[test]
fn a_queue_without_a_group_keeps_its_id_and_an_older_consumer_group_goes_on() {
    let mut stage = Stage::new(|_| {});
    stage.ask(join("old"));
    stage.shard.set_catalog(Arc::new(Queues(Metadata(6, 3))));
    assert!(matches!(stage.ask(join("old")), GroupResponse::ConsumerHeartbeat(Ok(_))));
    assert!(matches!(stage.ask(join("q")), GroupResponse::ConsumerHeartbeat(Err(_))));
    let offset =
        CommitOffset { partition: 0, offset: 1, leader_epoch: -1, metadata: "".into(), commit_timestamp: None };
    stage.ask(GroupRequest::Commit(CommitOffsets {
        group: "q".into(),
        member_id: "".into(),
        instance_id: None,
        generation: -1,
        retention: None,
        knows_missing_group: true,
        topics: vec![CommitTopic { name: "t".into(), partitions: vec![offset] }],
    }));
    let topics = Some(vec!["t".into()]);
    let worker = ShareHeartbeat { group: "q".into(), member_id: "a".into(), topics, ..Default::default() };
    assert!(matches!(stage.share(ShareRequest::Heartbeat(worker)), ShareResponse::Heartbeat(Ok(_))));
}

#[test]
pub(super) fn a_group_id_has_one_type() {
    let mut stage = Stage::new(|_| {});
    let GroupResponse::ConsumerHeartbeat(refused) = stage.ask(join("g")) else { panic!() };
    assert_eq!(refused.map_err(|refusal| refusal.error), Err(ErrorCode::GroupIdNotFound));
    stage.ask(join("other"));
    let topics = Some(vec!["t".into()]);
    let share = ShareHeartbeat { group: "other".into(), member_id: "a".into(), topics, ..Default::default() };
    let ShareResponse::Heartbeat(refused) = stage.share(ShareRequest::Heartbeat(share)) else { panic!() };
    assert_eq!(refused.map_err(|refusal| refusal.error), Err(ErrorCode::GroupIdNotFound));
    let nameless = ShareHeartbeat { group: "other".into(), ..Default::default() };
    let ShareResponse::Heartbeat(refused) = stage.share(ShareRequest::Heartbeat(nameless)) else { panic!() };
    assert_eq!(refused.map_err(|refusal| refusal.error), Err(ErrorCode::InvalidRequest), "the form is checked first");
}

#[test]
fn only_an_empty_group_is_reset_or_deleted() {
    // The group and two partitions fit.
    let mut stage = Stage::new(|config| drop(config.pools.stored.sized(10_500)));
    let alter = |stage: &mut Stage| {
        let offsets = vec![("t".into(), vec![(0, 7, 1), (1, 8, 1), (2, 9, 1), (3, 0, 1)])];
        let ShareResponse::Offsets(result) = stage.share(ShareRequest::AlterOffsets("g".into(), offsets)) else {
            panic!()
        };
        let errors =
            |topics: Vec<ShareTopic>| topics[0].partitions.iter().map(|offset| offset.error).collect::<Vec<_>>();
        result.map(errors).map_err(|refusal| refusal.error)
    };
    let delete = |stage: &mut Stage| stage.ask(GroupRequest::DeleteGroups(vec!["g".into()]));
    let deleted = |error| GroupResponse::DeleteGroups(vec![("g".into(), error)]);
    stage.fetch("a", 1, offer(0, 10, &[0..=9]));
    assert_eq!(
        (alter(&mut stage), delete(&mut stage)),
        (Err(ErrorCode::NonEmptyGroup), deleted(ErrorCode::NonEmptyGroup))
    );
    assert!(stage.beat("a", -1).is_ok() && stage.beat("b", -1).is_ok());
    let errors = vec![ErrorCode::None, ErrorCode::None, ErrorCode::PolicyViolation, ErrorCode::UnknownTopicOrPartition];
    assert_eq!(alter(&mut stage), Ok(errors));
    stage.restart();
    assert_eq!(stage.start(), 7);
    let waiting = stage.wait("a", SharePosition::Blocked);
    assert_eq!(delete(&mut stage), deleted(ErrorCode::None));
    assert!(stage.replies.contains_key(&waiting));
    stage.restart();
    assert!(stage.shard.is_empty() && stage.log.iter().all(|record| record.value.is_none()));
    assert_eq!(delete(&mut stage), deleted(ErrorCode::GroupIdNotFound));
}

#[test]
fn a_partition_that_a_reset_names_many_times_is_written_once() {
    let mut stage = Stage::new(|_| {});
    assert!(stage.beat("a", -1).is_ok() && stage.beat("b", -1).is_ok());
    let written = stage.log.len();
    let topics = vec![("t".into(), vec![(0, 7, 1), (0, -1, 1), (0, 8, 1)]); 2];
    let ShareResponse::Offsets(Ok(topics)) = stage.share(ShareRequest::AlterOffsets("g".into(), topics)) else {
        panic!()
    };
    let offsets = topics.iter().flat_map(|topic| &topic.partitions);
    let refused = offsets.filter(|offset| offset.error == ErrorCode::InvalidRequest).count();
    assert_eq!((refused, stage.log.len() - written, stage.start()), (5, 1, 7));
}

#[test]
fn a_description_has_the_assignments_that_the_members_were_told() {
    let mut stage = Stage::new(|_| {});
    for members in [&["a", "b"][..], &["a", "b", "c", "d"]] {
        members.iter().for_each(|member| assert!(stage.beat(member, 0).is_ok()));
        let told: Vec<_> = members.iter().map(|member| stage.beat(member, 0).unwrap().1.unwrap()).collect();
        let ShareResponse::Describe(mut groups) = stage.share(ShareRequest::Describe(vec!["g".into()])) else {
            panic!()
        };
        let described = groups.remove(0).unwrap().members;
        assert!(described.iter().map(|member| &member.assignment[0].partitions).eq(&told));
    }
}
