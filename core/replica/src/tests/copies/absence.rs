//! Replicas that return to, or join, a partition that was compacted without them.

use millrace_raft::mutation::Mutation as RaftMutation;
use millrace_storage::CrashKind;

use super::*;
use crate::FORCE_TIMEOUT;
use crate::mutation::{Mutation, assert_noticed};

/// All replicas have a value of the key `k`. One follower then stops, and misses the tombstone. Returns that follower.
fn deleted_in_absence() -> (Copies, usize) {
    let mut copies = Copies::new(1, 0);
    let (_, _, away) = copies.roles();
    copies.pad(9);
    copies.put("k", Some("old"));
    copies.pad(9);
    copies.cluster.crash(away, CrashKind::Process);
    copies.put("k", None);
    copies.pad(9);
    (copies, away)
}

fn a_follower_inside_a_filler_goes_on_from_there() {
    let mut copies = Copies::new(1, 0);
    let (leader, _, away) = copies.roles();
    copies.put("k", Some("first"));
    copies.cluster.crash(away, CrashKind::Process);
    copies.put("k", Some("second"));
    copies.put("k", Some("third"));
    copies.pad(5);
    copies.compact(leader);
    copies.cluster.start(away);
    copies.cluster.run(600);
    assert!(copies.cluster.agree());
    copies.expect_everywhere(Some("third"));
    let first = copies.cluster.view(away).log.read(0, 1, 1 << 20, true).expect("readable").bytes;
    assert!(!BatchHeader::parse(&first).expect("a batch").is_filler(), "the follower has kept its log");
}

fn a_deleted_key_stays_deleted_after_a_long_absence() {
    let (mut copies, away) = deleted_in_absence();
    copies.purge(copies.roles().0);
    copies.cluster.start(away);
    copies.expect_everywhere(None);
}

fn a_transaction_ends_although_its_marker_was_removed() {
    let mut copies = Copies::new(1, 0);
    let (leader, _, away) = copies.roles();
    copies.write(&Write::Record("k".to_owned(), Some("aborted".to_owned()), Some(7)));
    copies.cluster.crash(away, CrashKind::Process);
    copies.write(&Write::End(7, TransactionOutcome::Abort));
    copies.pad(9);
    copies.purge(leader);
    copies.cluster.start(away);
    copies.expect_everywhere(None);
}

/// The first leader has removed value and tombstone, and the second has both. The follower copies the value from the
/// second, and would miss the tombstone under the first.
fn a_deleted_key_stays_deleted_under_two_leaders_in_turn() {
    let (mut copies, away) = deleted_in_absence();
    let (first, second, _) = copies.roles();
    copies.purge(first);
    copies.cluster.start(away);
    let end = |cluster: &Cluster| cluster.view(away).log.log_end();
    copies.cluster.run_until("the copy has begun", |cluster| (1..9).contains(&end(cluster)));
    for (next, reached) in [(second, 10..19), (first, 29..30)] {
        copies.cluster.isolate(away, false);
        copies.cluster.run(600);
        copies.hand_over(next);
        copies.cluster.isolate(away, true);
        copies.cluster.run_until("the copy goes on", |cluster| reached.contains(&end(cluster)));
    }
    copies.expect_everywhere(None);
}

/// A new replica copies a log without the tombstone, and never compacts itself. It then leads when the follower
/// returns.
fn a_learner_knows_what_its_source_had_removed() {
    let (mut copies, away) = deleted_in_absence();
    let (leader, _, _) = copies.roles();
    copies.purge(leader);
    copies.cluster.move_to(&[leader, away, 3], 1);
    // The move has started the follower's process, which has not fetched yet.
    copies.cluster.crash(away, CrashKind::Process);
    copies.cluster.run_until("the learner votes", |cluster| cluster.votes(3) && cluster.view(leader).in_sync() > 1);
    copies.cluster.crash(3, CrashKind::Power);
    copies.cluster.start(3);
    copies.cluster.run(1_500);
    copies.hand_over(3);
    copies.cluster.start(away);
    copies.cluster.run_until("the move", |cluster| !cluster.reached.is_empty());
    copies.cluster.finish_move();
    copies.cluster.run_until("the former replica is gone", |cluster| (0..3).any(|at| cluster.nodes[at].retired));
    copies.expect_everywhere(None);
}

/// A response waits for room in the send queue. Meanwhile the leader takes the follower for unreachable, and removes a
/// tombstone that the response would have carried.
fn a_delayed_response_does_not_skip_a_removed_tombstone() {
    let mut copies = Copies::new(1, 0);
    let (leader, _, slow) = copies.roles();
    copies.put("k", Some("old"));
    let send_budget = copies.cluster.send_budget(leader);
    let instance = copies.cluster.nodes[slow].storage.me();
    let broker = instance.key.broker;
    let last_frame = copies.cluster.now.instant;
    copies.cluster.run(10);
    send_budget.set_queued(broker, 1 << 30);
    copies.cluster.step(leader, ReplicaEvent::SessionDown { broker, last_frame });
    copies.put("k", None);
    copies.pad(9);
    copies.purge(leader);
    send_budget.set_queued(broker, 0);
    copies.cluster.run(100);
    copies.cluster.step(leader, ReplicaEvent::SessionUp(instance));
    copies.expect_everywhere(None);
}

/// The operator gives up a newer value, for which the other replicas had dropped the older one.
fn a_forced_recovery_brings_the_older_value_back_everywhere() {
    let mut copies = Copies::new(1, 0);
    let (one, other, survivor) = copies.roles();
    copies.put("k", Some("old"));
    copies.pad(5);
    copies.cluster.crash(survivor, CrashKind::Process);
    copies.put("k", Some("given up"));
    copies.pad(5);
    for at in [one, other] {
        copies.compact(at);
    }
    for at in [one, other] {
        copies.cluster.crash(at, CrashKind::Process);
    }
    copies.cluster.start(survivor);
    copies.cluster.run(u64::try_from(FORCE_TIMEOUT.as_millis()).expect("small") + 100);
    let voters = vec![copies.cluster.nodes[survivor].storage.me().key.broker];
    copies.cluster.step(survivor, ReplicaEvent::Force { token: 1, voters });
    copies.cluster.run_until("the survivor leads", |cluster| cluster.leader() == Some(survivor));
    copies.pad(9);
    copies.cluster.move_to(&[survivor, one, other], 1);
    copies.cluster.run_until("three replicas", |cluster| cluster.are_members(&[survivor, one, other]));
    copies.expect_everywhere(Some("old"));
}

#[test]
fn the_rules_of_the_consensus_for_compacted_logs_hold_on_real_logs() {
    let stories: [(RaftMutation, fn()); 4] = [
        (RaftMutation::KeepLogAfterAbsence, a_deleted_key_stays_deleted_after_a_long_absence),
        (RaftMutation::KeepLogAfterAbsence, a_transaction_ends_although_its_marker_was_removed),
        (RaftMutation::CopyAcrossLeaders, a_deleted_key_stays_deleted_under_two_leaders_in_turn),
        (RaftMutation::TruncateCompacted, a_forced_recovery_brings_the_older_value_back_everywhere),
    ];
    for (_, story) in stories {
        story();
    }
    millrace_raft::mutation::assert_noticed("the stories of absent followers", &stories);
}

#[test]
fn followers_and_learners_copy_compacted_logs() {
    let stories: [(Mutation, fn()); 3] = [
        (Mutation::ServeWholeFiller, a_follower_inside_a_filler_goes_on_from_there),
        (Mutation::ForgetSourceCompaction, a_learner_knows_what_its_source_had_removed),
        (Mutation::ServeAfterRemoval, a_delayed_response_does_not_skip_a_removed_tombstone),
    ];
    for (_, story) in stories.iter() {
        story();
    }
    assert_noticed("followers_and_learners_copy_compacted_logs", &stories);
}

#[test]
fn a_leader_keeps_tombstones_for_a_follower_that_is_reachable_but_behind() {
    let mut copies = Copies::new(1, 0);
    let (leader, _, slow) = copies.roles();
    copies.put("k", Some("old"));
    copies.cluster.run(10);
    copies.cluster.lost = vec![(leader, slow, "FetchResponse")];
    copies.put("k", None);
    copies.pad(9);
    copies.set_compaction(leader, true);
    copies.cluster.run(3 * RETENTION);
    let removed = |cluster: &Cluster| cluster.replica(leader).consensus().compacted().purged;
    assert_eq!(removed(&copies.cluster), 0);
    copies.cluster.lost.clear();
    copies.cluster.run_until("the tombstone goes", |cluster| removed(cluster) == 2);
    copies.expect_everywhere(None);
}
