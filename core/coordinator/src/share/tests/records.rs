//! Stories about the delivery of records.

use millrace_types::{ErrorCode, TopicPartition};

use super::stage::{ACCEPT, Metadata, RELEASE, Stage, TOPIC, offer, plain, thirty};
use crate::mutation::{Mutation, assert_noticed};
use crate::*;

#[test]
fn members_get_different_batches_and_only_released_records_again() {
    let mut stage = Stage::new(|_| {});
    assert_eq!(stage.fetch("a", 15, thirty()), [(0, 19, 1)]);
    assert_eq!(stage.fetch("outsider", 15, thirty()), []);
    assert_eq!(stage.fetch("b", 15, thirty()), [(20, 29, 1)]);
    assert_eq!(stage.acknowledge("a", &[(0, 2, ACCEPT), (3, 4, RELEASE), (5, 19, ACCEPT)]), ErrorCode::None);
    stage.restart();
    assert_eq!((stage.start(), stage.offset().finished), (3, 18));
    assert_eq!(stage.fetch("b", 100, thirty()), [(3, 4, 2)]);
    assert_eq!(stage.acknowledge("b", &[(3, 4, ACCEPT), (20, 29, ACCEPT)]), ErrorCode::None, "locks outlive a restart");
    assert_eq!(stage.acknowledge("b", &[(20, 29, ACCEPT)]), ErrorCode::None, "it may be repeated");
    assert_eq!(stage.acknowledge("b", &[(29, 30, ACCEPT)]), ErrorCode::InvalidRecordState);
    assert_eq!(stage.start(), 30);
}

#[test]
fn an_expired_lock_passes_to_another_member() {
    let mut stage = Stage::new(|_| {});
    stage.fetch("a", 1, thirty());
    stage.pass(20_000);
    assert_eq!(stage.fetch("a", 1, thirty()), [(10, 19, 1)]);
    stage.pass(10_000);
    assert_eq!(stage.fetch("b", 1, thirty()), [(0, 9, 2)]);
    assert_eq!(stage.acknowledge("a", &[(9, 9, RELEASE), (10, 19, ACCEPT)]), ErrorCode::InvalidRecordState);
    assert_eq!(stage.acknowledge("b", &[(0, 9, ACCEPT)]), ErrorCode::None);
    assert_eq!(stage.start(), 10, "a refused acknowledgement changes nothing");
}

#[test]
fn a_record_is_given_up_at_the_delivery_limit() {
    let mut stage = Stage::new(|config| config.share.delivery_limit = 2);
    for (first, last, count) in std::iter::once((0, 9, 1)).chain((0..10).map(|offset| (offset, offset, 2))) {
        assert_eq!(stage.fetch("a", 1, thirty()), [(first, last, count)]);
        stage.acknowledge("a", &[(first, last, RELEASE)]);
    }
    assert_eq!(stage.fetch("a", 1, thirty()), [(10, 19, 1)]);
}

#[test]
fn an_offer_must_begin_at_the_first_undelivered_record() {
    let mut stage = Stage::new(|_| {});
    let result = stage.call("a", 100, false, offer(10, 20, &[10..=19]));
    assert_eq!((result.acquired, result.position), (vec![], SharePosition::At(0)));
}

#[test]
fn offsets_without_records_for_the_group_are_passed() {
    let mut stage = Stage::new(|_| {});
    assert_eq!(stage.fetch("a", 100, offer(0, 1_000_000, &[5..=6, 900..=901])), [(5, 6, 1), (900, 901, 1)]);
    stage.acknowledge("a", &[(5, 6, RELEASE), (900, 901, RELEASE)]);
    // Compaction has removed the first batch.
    assert_eq!(stage.fetch("a", 100, offer(5, 902, &[900..=901])), [(900, 901, 2)]);
    assert_eq!(stage.start(), 900);
    let result = stage.call("a", 1, false, PartitionExchange { log_start: 2_000_000, ..plain() });
    assert_eq!((result.position, stage.start()), (SharePosition::At(2_000_000), 2_000_000));
}

#[test]
fn records_in_flight_are_limited() {
    let mut stage = Stage::new(|config| config.share.max_locks = 15);
    assert_eq!(stage.fetch("a", 100, thirty()), [(0, 9, 1)]);
    assert_eq!(stage.fetch("b", 100, thirty()), [(10, 14, 1)]);
    assert_eq!(stage.call("b", 100, false, thirty()).position, SharePosition::Blocked);
    let waiting = stage.wait("a", SharePosition::Blocked);
    assert!(stage.replies.is_empty());
    stage.acknowledge("b", &[(10, 14, ACCEPT)]);
    assert!(stage.replies.contains_key(&waiting));
    assert_eq!(stage.fetch("b", 100, thirty()), [(15, 19, 1)], "one slow record does not hold up the others");
}

#[test]
fn locks_end_with_the_session_the_member_or_the_leader() {
    let mut stage = Stage::new(|config| config.share.lock_duration *= 2);
    stage.fetch("a", 1, thirty());
    stage.call("a", 0, true, plain());
    assert_eq!(stage.fetch("b", 1, thirty()), [(0, 9, 2)]);
    stage.pass(40_000);
    assert!(stage.beat("a", 2).is_ok());
    stage.pass(5_000);
    assert_eq!(stage.fetch("a", 1, thirty()), [(0, 9, 3)]);
    stage.epochs.push((2, 30));
    assert_eq!(stage.fetch("a", 1, thirty()), [(0, 9, 3)]);
    assert!(stage.beat("a", -1).is_ok());
    assert_eq!(stage.acknowledge("a", &[(0, 9, ACCEPT)]), ErrorCode::None, "a client leaves before it acknowledges");
}

#[test]
fn a_wait_ends_with_a_release_its_timeout_or_the_next_wait() {
    let mut stage = Stage::new(|_| {});
    stage.fetch("a", 100, thirty());
    let first = stage.wait("b", SharePosition::At(30));
    let second = stage.wait("b", SharePosition::At(30));
    stage.acknowledge("a", &[(0, 9, ACCEPT)]);
    assert!(stage.replies.keys().eq(&[first]));
    stage.acknowledge("a", &[(10, 19, RELEASE)]);
    let late = stage.wait("b", SharePosition::At(30));
    let outsider = stage.wait("outsider", SharePosition::Blocked);
    assert!(stage.replies.keys().eq(&[first, second, late]));
    stage.pass(1_000);
    assert!(stage.replies.contains_key(&outsider));
}

#[test]
fn the_state_of_a_topic_is_dropped_only_when_the_topic_is_deleted() {
    let mut stage = Stage::new(|_| {});
    stage.fetch("a", 1, thirty());
    stage.acknowledge("a", &[(0, 9, ACCEPT)]);
    stage.set_metadata(Metadata(4, 0));
    stage.restart();
    stage.set_metadata(Metadata(5, 3));
    assert_eq!(stage.start(), 10);
    stage.set_metadata(Metadata(6, 0));
    stage.run(|shard, now, out| shard.forget_topics(now, &["t".into()].into(), out));
    assert_eq!(stage.fetch("a", 1, thirty()), []);
    stage.set_metadata(Metadata(7, 3));
    stage.restart();
    assert_eq!(stage.start(), -1);
}

#[test]
fn damaged_records_and_calls_are_refused_without_a_panic() {
    let mut stage = Stage::new(|_| {});
    stage.fetch("a", 15, thirty());
    let member = "a".into();
    let origin = Some(stage.origin);
    let partitions = vec![thirty()];
    let call = ShareCall::Exchange { member, origin, max_records: 5, is_exact: true, closes: false, partitions };
    let variants = |bytes: &[u8]| {
        let changed = |(at, byte): (usize, u8)| [&bytes[..at], &[byte], &bytes[at + 1..]].concat();
        (0..bytes.len()).flat_map(|at| [(at, 0), (at, 0x7f), (at, 0xff)]).map(changed).collect::<Vec<_>>()
    };
    for damaged in variants(&call.encode()).iter().filter_map(|bytes| ShareCall::decode(bytes).ok()) {
        if matches!(damaged, ShareCall::Exchange { .. }) {
            Stage::new(|_| {}).share(ShareRequest::Call("g".into(), damaged));
        }
    }
    for Record { key, value } in stage.log.clone() {
        let value = value.expect("nothing is deleted");
        assert!((0..value.len()).all(|length| stage.shard.replay(&key, Some(&value[..length])).is_err()));
        for damaged in variants(&value) {
            let _ = stage.shard.replay(&key, Some(&damaged));
            stage.run(GroupShard::loaded);
            stage.fetch("b", 100, thirty());
        }
        stage.shard.replay(&key, Some(&value)).expect("it is intact");
    }
}

#[test]
fn a_record_limit_cuts_new_and_released_batches() {
    let mut stage = Stage::new(|_| {});
    stage.is_exact = true;
    assert_eq!(stage.fetch("a", 13, thirty()), [(0, 12, 1)]);
    stage.acknowledge("a", &[(0, 4, RELEASE)]);
    assert_eq!(stage.fetch("b", 3, thirty()), [(0, 2, 2)]);
    assert_eq!(stage.fetch("b", 4, thirty()), [(3, 4, 2), (13, 14, 1)]);
    assert_eq!(stage.fetch("b", 100, thirty()), [(15, 29, 1)]);
}

#[test]
fn a_renewed_lock_has_its_full_time_again() {
    let mut stage = Stage::new(|config| config.share.session_timeout *= 10);
    stage.fetch("a", 1, thirty());
    stage.pass(20_000);
    assert_eq!(stage.acknowledge("b", &[(0, 4, AckType::Renew)]), ErrorCode::InvalidRecordState);
    assert_eq!(stage.acknowledge("a", &[(0, 4, AckType::Renew), (5, 5, ACCEPT)]), ErrorCode::None);
    stage.pass(29_999);
    assert_eq!(stage.fetch("b", 1, thirty()), [(6, 9, 2)]);
    stage.pass(1);
    assert_eq!(stage.fetch("b", 1, thirty()), [(0, 4, 2)]);
}

#[test]
fn a_partition_that_is_added_later_is_read_from_its_start() {
    let mut stage = Stage::new(|_| {});
    let latest =
        |number| PartitionExchange { partition: TopicPartition::new(TOPIC, number), initial: Some(30), ..thirty() };
    assert_eq!(stage.fetch("a", 1, latest(1)), []);
    stage.set_metadata(Metadata(6, 5));
    stage.restart();
    let delivered = [4, 0, 2, 3].map(|number| stage.fetch("a", 1, latest(number)));
    assert_eq!(delivered, [vec![(0, 9, 1)], vec![], vec![], vec![(0, 9, 1)]]);
}

#[test]
fn the_stories_notice_broken_rules() {
    assert_noticed(
        "the_stories_notice_broken_rules",
        &[
            (Mutation::KeepDeliveryInMemory, members_get_different_batches_and_only_released_records_again),
            (Mutation::AcknowledgeWithoutLock, an_expired_lock_passes_to_another_member),
            (Mutation::TakeOfferBehindPosition, an_offer_must_begin_at_the_first_undelivered_record),
            (Mutation::DeliverWithoutLimit, a_record_is_given_up_at_the_delivery_limit),
            (Mutation::ForgetUnknownShareTopic, the_state_of_a_topic_is_dropped_only_when_the_topic_is_deleted),
            (Mutation::TwoGroupsWithOneId, super::groups::a_group_id_has_one_type),
            (Mutation::DeliverSuspectsTogether, super::suspects::a_poison_record_takes_no_other_record_along),
            (Mutation::KeepPositionAfterLoss, super::leaders::a_group_goes_back_to_where_the_logs_differ),
            (Mutation::TrustReusedEpoch, super::leaders::a_group_notices_a_log_that_has_passed_its_epochs_again),
            (Mutation::ServeDeposedLeader, super::leaders::a_deposed_leader_changes_nothing),
            (Mutation::SkipAddedPartition, a_partition_that_is_added_later_is_read_from_its_start),
            (Mutation::RefuseRepeatedRelease, super::calls::acknowledgements_whose_answer_was_lost_succeed_again),
            (Mutation::CountLostDelivery, super::calls::records_whose_answer_was_lost_come_with_the_next_call),
            (Mutation::CloseReleasesAllLocks, super::calls::a_late_close_leaves_the_locks_of_the_next_connection),
        ],
    );
}
