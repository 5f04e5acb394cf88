//! One story for each rule of the consumer protocol.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_types::ErrorCode;

use super::stage::{Stage, commit_of, full, partitions, plain};
use crate::mutation::{Mutation, assert_noticed};
use crate::*;

/// The epoch and the partition numbers of a response.
fn told(result: Result<ConsumerHeartbeatResult, ErrorCode>) -> (i32, Option<Vec<i32>>) {
    let beat = result.expect("the heartbeat is accepted");
    (beat.epoch, beat.assignment.map(|topics| partitions(topics).iter().map(|at| at.partition).collect()))
}

/// A group in which `one` owns everything, and has just been told to give the partitions 2 and 3 to `two`.
fn revoking() -> Stage {
    let mut stage = Stage::new(|_| {});
    assert_eq!(told(stage.beat(full("one", 0, &[]))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(told(stage.beat(full("two", 0, &[]))), (3, Some(vec![])));
    assert_eq!(told(stage.beat(plain("one", 2))), (2, Some(vec![0, 1])));
    stage
}

#[test]
fn a_partition_moves_only_after_its_owner_has_given_it_up() {
    let mut stage = revoking();
    assert_eq!(told(stage.beat(plain("one", 2))), (2, None));
    stage.restart();
    assert_eq!(told(stage.beat(plain("two", 3))), (3, None));
    assert_eq!(stage.describe().unwrap().state, ConsumerState::Reconciling);
    assert_eq!(told(stage.beat(full("one", 2, &[0, 1]))), (3, Some(vec![0, 1])));
    assert_eq!(told(stage.beat(plain("two", 3))), (3, Some(vec![2, 3])));
    assert_eq!(stage.describe().unwrap().state, ConsumerState::Stable);
}

#[test]
fn a_member_is_described_with_the_partitions_that_it_has_yet_to_give_up() {
    let mut stage = revoking();
    let of_one = |stage: &Stage| stage.describe().unwrap().members[0].assignment[0].partitions.clone();
    assert_eq!(of_one(&stage), [0, 1, 2, 3]);
    told(stage.beat(full("one", 2, &[0, 1])));
    assert_eq!(of_one(&stage), [0, 1]);
}

#[test]
fn lost_responses_cost_no_rebalance() {
    let mut stage = revoking();
    assert_eq!(told(stage.beat(full("one", 2, &[0, 1]))).0, 3);
    stage.set_topic("a", 6);
    assert_eq!(told(stage.beat(full("one", 2, &[0, 1]))).0, 4);
    assert_eq!(told(stage.beat(full("one", 2, &[0, 1]))).0, 4);
    for request in [full("one", 2, &[0, 1, 2]), full("one", 1, &[0]), full("one", 5, &[0])] {
        assert_eq!(stage.beat(request), Err(ErrorCode::FencedMemberEpoch));
    }
    assert_eq!(stage.beat(plain("three", 4)), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn a_pattern_is_checked_after_the_member_and_its_epoch() {
    let mut stage = revoking();
    for (request, error) in [
        (plain("three", 3), ErrorCode::UnknownMemberId),
        (plain("two", 9), ErrorCode::FencedMemberEpoch),
        (plain("two", 3), ErrorCode::InvalidRegularExpression),
    ] {
        assert_eq!(stage.beat(ConsumerHeartbeat { pattern: Some("(".into()), ..request }), Err(error));
    }
}

#[test]
fn a_late_heartbeat_releases_no_partition() {
    let mut stage = revoking();
    let late = full("one", 3, &[0, 1]);
    stage.beat(full("one", 2, &[0, 1])).unwrap();
    stage.beat(plain("two", -1)).unwrap();
    assert_eq!(told(stage.beat(late.clone())), (4, Some(vec![0, 1, 2, 3])));
    stage.beat(full("one", 4, &[0, 1, 2, 3])).unwrap();
    stage.beat(full("two", 0, &[])).unwrap();
    assert_eq!(stage.beat(late), Err(ErrorCode::FencedMemberEpoch));
    assert_eq!(told(stage.beat(full("two", 5, &[]))), (5, Some(vec![])));
}

#[test]
fn an_old_epoch_may_commit_only_partitions_that_the_member_has_kept() {
    let mut stage = revoking();
    assert_eq!(stage.commit("one", 2, 3), ErrorCode::None);
    stage.beat(full("one", 2, &[0, 1])).unwrap();
    stage.restart();
    assert_eq!(stage.commit("one", 2, 0), ErrorCode::None);
    assert_eq!(stage.commit("one", 2, 3), ErrorCode::StaleMemberEpoch);
    stage.beat(plain("two", -1)).unwrap();
    assert_eq!(told(stage.beat(plain("one", 3))), (4, Some(vec![0, 1, 2, 3])));
    assert_eq!(stage.commit("one", 2, 3), ErrorCode::StaleMemberEpoch, "another member may have owned it since");
    assert_eq!(stage.commit("one", 5, 0), ErrorCode::StaleMemberEpoch);
    assert_eq!(stage.commit("", -1, 0), ErrorCode::UnknownMemberId);
}

#[test]
fn a_static_member_keeps_its_partitions_for_its_next_process() {
    let fixed = |request| ConsumerHeartbeat { instance_id: Some("i".into()), ..request };
    let mut stage = Stage::new(|_| {});
    stage.beat(fixed(full("old", 0, &[]))).unwrap();
    assert_eq!(stage.beat(fixed(full("new", 0, &[]))), Err(ErrorCode::UnreleasedInstanceId));
    assert_eq!(told(stage.beat(fixed(plain("old", -2)))), (-2, None));
    stage.restart();
    assert_eq!(told(stage.beat(fixed(full("new", 0, &[])))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(stage.beat(fixed(plain("old", 2))), Err(ErrorCode::FencedInstanceId));
    stage.beat(fixed(plain("new", -2))).unwrap();
    stage.pass(45_000);
    assert_eq!(stage.describe().unwrap().state, ConsumerState::Empty);
}

#[test]
fn the_stories_notice_broken_rules() {
    assert_noticed(
        "the_stories_notice_broken_rules",
        &[
            (Mutation::GiveUnreleasedPartition, a_partition_moves_only_after_its_owner_has_given_it_up),
            (Mutation::SilenceReleasesPartitions, a_partition_moves_only_after_its_owner_has_given_it_up),
            (Mutation::FenceAfterLostResponse, lost_responses_cost_no_rebalance),
            (Mutation::AcceptLateHeartbeat, a_late_heartbeat_releases_no_partition),
            (Mutation::CommitByFormerOwner, an_old_epoch_may_commit_only_partitions_that_the_member_has_kept),
            (Mutation::ReplaceLiveStaticMember, a_static_member_keeps_its_partitions_for_its_next_process),
        ],
    );
}

#[test]
fn a_member_that_does_not_give_up_its_partitions_is_removed_even_after_a_failover() {
    let mut stage = revoking();
    stage.pass(20_000);
    stage.restart();
    stage.pass(29_000);
    assert!(stage.beat(plain("one", 2)).is_ok() && stage.beat(plain("two", 3)).is_ok());
    stage.pass(1_000);
    assert_eq!(stage.beat(plain("one", 2)), Err(ErrorCode::UnknownMemberId));
    assert_eq!(told(stage.beat(plain("two", 3))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn heartbeats_can_keep_their_interval() {
    let mut stage = Stage::new(|config| config.consumer.shortens_heartbeats = false);
    stage.beat(full("one", 0, &[])).unwrap();
    assert_eq!(stage.beat(full("two", 0, &[])).unwrap().interval, Duration::from_secs(5), "it waits for partitions");
}

#[test]
fn heartbeats_are_timed_for_the_next_change() {
    let mut stage = revoking();
    let interval = |stage: &mut Stage| stage.beat(plain("two", 3)).unwrap().interval.as_millis();
    assert_eq!(interval(&mut stage), 250, "it waits for partitions");
    stage.beat(full("one", 2, &[0, 1])).unwrap();
    assert_eq!(interval(&mut stage), 5_000);
    stage.pass(43_000);
    assert_eq!(interval(&mut stage), 2_050, "the session of the silent member ends in 2 s");
}

#[test]
fn members_that_join_together_share_one_assignment() {
    let mut stage = Stage::new(|config| config.consumer.timing.assignment_interval = Duration::from_secs(1));
    assert_eq!(told(stage.beat(full("one", 0, &[]))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(told(stage.beat(full("two", 0, &[]))), (2, Some(vec![])));
    assert_eq!(told(stage.beat(full("three", 0, &[]))), (2, Some(vec![])));
    assert_eq!(stage.describe().unwrap().state, ConsumerState::Assigning);
    stage.pass(1_000);
    assert_eq!(told(stage.beat(plain("two", 2))).0, 4);
}

#[test]
fn only_a_member_that_drops_a_topic_skips_the_assignment_interval() {
    let mut stage = Stage::new(|config| config.consumer.timing.assignment_interval = Duration::from_secs(1));
    let to = |names: Vec<Arc<str>>| ConsumerHeartbeat { topics: Some(names), ..plain("one", 2) };
    stage.beat(full("one", 0, &[])).unwrap();
    assert_eq!(told(stage.beat(to(vec!["a".into(), "b".into()]))), (2, None));
    assert_eq!(told(stage.beat(to(vec!["b".into()]))), (2, Some(vec![])));
}

#[test]
fn a_new_member_without_topics_causes_no_rebalance() {
    let mut stage = Stage::new(|_| {});
    stage.beat(full("one", 0, &[])).unwrap();
    assert_eq!(told(stage.beat(ConsumerHeartbeat { topics: Some(vec![]), ..full("two", 0, &[]) })), (2, Some(vec![])));
    stage.restart();
    assert_eq!(stage.describe().unwrap().state, ConsumerState::Stable);
}

#[test]
fn a_pattern_matches_whole_names_in_slices_and_follows_the_topics() {
    let mut stage = Stage::new(|_| {});
    stage.topics.topics.extend((0..10_000).map(|at| (Arc::from(format!("topic-{at}")), (100 + at, 1))));
    stage.set_topic("z", 1);
    let by = |pattern: &str| ConsumerHeartbeat { topics: None, pattern: Some(pattern.into()), ..full("one", 0, &[]) };
    for bad in ["(", "a)(b", "(a{1000}){1000}"] {
        assert_eq!(stage.beat(by(bad)), Err(ErrorCode::InvalidRegularExpression), "{bad}");
    }
    assert_eq!(told(stage.beat(by("topic-7.|z"))), (1, Some(vec![])), "one slice does not reach the end");
    stage.pass(0);
    let (epoch, assigned) = told(stage.beat(plain("one", 1)));
    assert_eq!(assigned.unwrap().len(), 11);
    let written = stage.log.len();
    stage.set_topic("other", 1);
    stage.beat(plain("one", epoch)).unwrap();
    stage.pass(0);
    assert_eq!((told(stage.beat(plain("one", epoch))), stage.log.len()), ((epoch, None), written));
    stage.set_topic("topic-7x", 2);
    stage.beat(plain("one", epoch)).unwrap();
    stage.pass(0);
    assert_eq!(told(stage.beat(plain("one", epoch))).1.unwrap().len(), 13);
}

#[test]
fn a_pattern_is_expanded_once_for_all_subscriptions_that_share_it() {
    let mut stage = Stage::new(|_| {});
    (0..100).for_each(|at| stage.set_topic(&format!("shared-{at}"), 1));
    (0..19).for_each(|at| stage.set_topic(&format!("own-{at}"), 1));
    for at in 0..20 {
        let topics = Some(vec![format!("own-{at}").into(), "shared-0".into()]);
        stage.topics.lookups.store(0, Ordering::Relaxed);
        stage
            .beat(ConsumerHeartbeat { topics, pattern: Some("shared-.*".into()), ..full(&format!("{at:02}"), 0, &[]) })
            .unwrap();
    }
    // The last member's join hashes the subscribed topics once, and assigns them once.
    assert!(stage.topics.lookups.load(Ordering::Relaxed) <= 2 * (100 + 20));
    assert_eq!(stage.shard.groups["g"].consumer().unwrap().subscribed_names().count(), 100 + 2 * 20);
    let members = stage.describe().unwrap().members;
    let names = |at: usize| members[at].target.iter().map(|topic| &*topic.name).collect::<Vec<_>>();
    assert!((0..19).all(|at| names(at).contains(&&*format!("own-{at}"))));
    assert_eq!((0..20).map(|at| names(at).len()).sum::<usize>(), 119);
    assert!((0..20).all(|at| (5..=6).contains(&names(at).len())));
}

#[test]
fn invalid_requests_and_limits_leave_no_trace() {
    let mut stage = Stage::new(|config| {
        config.consumer.max_size = 1;
        config.max_record_bytes = 1_000;
    });
    let join = || full("one", 0, &[]);
    for (request, error) in [
        (plain("one", 0), ErrorCode::InvalidRequest),
        (plain("one", -2), ErrorCode::InvalidRequest),
        (full("one", 0, &[1]), ErrorCode::InvalidRequest),
        (ConsumerHeartbeat { names_itself: true, ..full("", 0, &[]) }, ErrorCode::InvalidRequest),
        (ConsumerHeartbeat { rack: Some("r".repeat(40_000).into()), ..join() }, ErrorCode::InvalidRequest),
        (ConsumerHeartbeat { assignor: Some("sticky".into()), ..join() }, ErrorCode::UnsupportedAssignor),
        (ConsumerHeartbeat { rack: Some("r".repeat(1_000).into()), ..join() }, ErrorCode::GroupMaxSizeReached),
        (plain("one", 1), ErrorCode::UnknownMemberId),
    ] {
        assert_eq!(stage.beat(request), Err(error));
    }
    assert!(stage.log.is_empty() && stage.shard.is_empty());
    assert!(!stage.beat(full("", 0, &[])).unwrap().member_id.is_empty());
    assert_eq!(stage.beat(join()), Err(ErrorCode::GroupMaxSizeReached));
}

#[test]
fn an_assignment_that_exceeds_the_memory_limit_is_not_made() {
    let mut stage = Stage::new(|config| drop(config.pools.members.sized(21_000)));
    stage.beat(full("one", 0, &[])).unwrap();
    stage.set_topic("a", 1_000);
    assert_eq!(told(stage.beat(full("one", 2, &[]))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(stage.describe().unwrap().state, ConsumerState::Assigning);
}

#[test]
fn a_doubted_clock_expires_no_offset() {
    let mut stage = Stage::new(|config| {
        config.offsets_retention = Duration::from_secs(1);
        config.offsets_retention_check_interval = Duration::from_secs(1);
    });
    stage.beat(full("one", 0, &[])).unwrap();
    stage.commit("one", 2, 0);
    stage.beat(plain("one", -1)).unwrap();
    for (doubt, offsets) in [(i64::MAX, 1), (4_000, 1), (0, 0)] {
        stage.shard.set_clock_doubt(doubt);
        stage.pass(2_000);
        assert_eq!(stage.shard.offsets(), offsets);
    }
}

#[test]
fn offsets_expire_a_retention_after_the_last_member_has_left_and_then_the_group() {
    let mut stage = Stage::new(|config| {
        config.offsets_retention = Duration::from_secs(20);
        config.offsets_retention_check_interval = Duration::from_secs(1);
    });
    stage.beat(full("one", 0, &[])).unwrap();
    stage.commit("one", 2, 0);
    stage.pass(40_000);
    let refused = GroupResponse::DeleteGroups(vec![("g".into(), ErrorCode::NonEmptyGroup)]);
    assert_eq!(stage.ask(GroupRequest::DeleteGroups(vec!["g".into()])), refused);
    stage.beat(plain("one", -1)).unwrap();
    stage.restart();
    stage.pass(19_000);
    assert_eq!(stage.shard.offsets(), 1);
    stage.pass(1_000);
    assert!(stage.shard.is_empty() && stage.shard.usage == Default::default());
    stage.restart();
    assert!(stage.shard.is_empty());
}

#[test]
fn a_refused_commit_creates_no_group() {
    let mut stage = Stage::new(|_| {});
    let mut commit = commit_of("", -1, 0);
    commit.topics[0].partitions[0].metadata = "m".repeat(5_000).into();
    let GroupResponse::Commit(topics) = stage.ask(GroupRequest::Commit(commit)) else { panic!("no commit") };
    assert_eq!(topics[0].partitions[0].1, ErrorCode::OffsetMetadataTooLarge);
    assert!(stage.shard.is_empty());
}

#[test]
fn a_group_that_never_had_members_outlasts_its_offsets_until_the_next_scan() {
    let mut stage = Stage::new(|config| config.offsets_retention_check_interval = Duration::from_secs(1));
    assert_eq!(stage.commit("", -1, 0), ErrorCode::None);
    let topics = vec![TopicPartitions { name: "a".into(), partitions: vec![0] }];
    stage.ask(GroupRequest::DeleteOffsets(DeleteOffsets { group: "g".into(), topics }));
    assert_eq!((stage.shard.len(), stage.shard.offsets()), (1, 0));
    stage.pass(1_000);
    assert!(stage.shard.is_empty());
}

#[test]
fn the_records_of_a_join_are_one_batch_in_the_format_of_kafka() {
    let mut stage = Stage::new(|_| {});
    stage.set_topic("a", 1);
    let request = GroupRequest::ConsumerHeartbeat(Box::new(full("m", 0, &[])));
    let atomic = stage.run(|shard, now, out| shard.handle(now, 0, request, out));
    assert_eq!((atomic.len(), atomic[0].len()), (1, stage.log.len()));
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let topic = "02 00000000000000000000000000000001 02 00000000";
    for (key, value) in [
        ("0005 0001 67 0001 6d", "0000 00 00 01 01 02 0261 01 00007530 00 01 00 01 00".to_owned()),
        ("0006 0001 67", "0000 00000002 01 00 08 0000010000000000".to_owned()),
        ("0007 0001 67 0001 6d", format!("0000 {topic} 00 00")),
        ("0008 0001 67 0001 6d", format!("0000 00000002 00000000 00 {topic} 01 00 05 02 00000002 01 00")),
    ] {
        let record = stage.log.iter().rfind(|record| hex(&record.key) == key.replace(' ', "")).expect(key);
        assert_eq!(hex(record.value.as_ref().unwrap()), value.replace(' ', ""), "{key}");
    }
}

#[test]
fn a_log_that_has_lost_any_one_record_still_loads() {
    for lost in 0..revoking().log.len() {
        let mut stage = revoking();
        stage.log.remove(lost);
        stage.restart();
        assert!(stage.beat(full("three", 0, &[])).is_ok(), "without record {lost}");
    }
}
