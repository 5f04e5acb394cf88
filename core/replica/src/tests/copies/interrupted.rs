//! Copies of a compacted log that are interrupted: by pauses, by restarts of the follower, and by changes of leader.

use millrace_raft::mutation::{Mutation as RaftMutation, with_broken};
use millrace_storage::CrashKind;

use super::*;
use crate::mutation::{Mutation, assert_noticed};

/// Returns a partition with a stopped follower, and that follower. It has missed the tombstone of `k`, which the two
/// other replicas have removed. `write` adds the records in between.
fn purged_in_absence(write: impl Fn(&mut Copies)) -> (Copies, usize) {
    let mut copies = Copies::new(1, 0);
    let (first, second, away) = copies.roles();
    copies.put("k", Some("old"));
    copies.cluster.crash(away, CrashKind::Process);
    write(&mut copies);
    copies.put("k", None);
    copies.pad(9);
    for at in [first, second] {
        copies.purge(at);
    }
    (copies, away)
}

fn end(copies: &Copies, at: usize) -> Offset {
    copies.cluster.view(at).log.log_end()
}

/// Runs until the replica `at` has appended one more response.
fn advance(copies: &mut Copies, at: usize) {
    let view = copies.cluster.view(at);
    let before = end(copies, at);
    copies.cluster.run_until("the copy moves", |_| view.log.log_end() != before);
    assert!(view.log.log_end() > before, "the copy begins again after offset {before}");
}

/// Starts the replica `away`, and runs until it has dropped its log and appended the first response.
fn begin_copy(copies: &mut Copies, away: usize) {
    copies.cluster.start(away);
    copies.cluster.run_until("the reset", |cluster| cluster.replica(away).consensus().counters().log_resets > 0);
    copies.cluster.run_until("an empty log", |cluster| cluster.view(away).log.log_end() == 0);
    advance(copies, away);
}

/// Calls `interrupt` after each of the first responses of a copy, while keys are being deleted.
fn copy_goes_on(write: impl Fn(&mut Copies), interrupt: impl Fn(&mut Copies, usize)) {
    let (mut copies, away) = purged_in_absence(write);
    let others: Vec<_> = (0..3).filter(|at| *at != away).collect();
    begin_copy(&mut copies, away);
    for at in others.iter() {
        copies.set_compaction(*at, true);
    }
    for round in 0..4 {
        interrupt(&mut copies, away);
        copies.put(&format!("gone{round}"), None);
        copies.pad(5);
        copies.cluster.run(2 * RETENTION);
        if !copies.cluster.runs(away) {
            copies.cluster.start(away);
        }
        copies.cluster.isolate(away, true);
        advance(&mut copies, away);
    }
    let purged = |cluster: &Cluster, at: usize| cluster.replica(at).consensus().compacted().purged;
    let kept = purged(&copies.cluster, others[0]);
    assert!(end(&copies, away) < kept, "the copy was interrupted below the purged offset");
    copies.expect_everywhere(None);
    copies.cluster.run_until("the tombstones go", |cluster| others.iter().all(|at| purged(cluster, *at) > kept));
}

fn pause(copies: &mut Copies, away: usize) {
    copies.cluster.isolate(away, false);
    copies.cluster.run(600);
}

fn restart(copies: &mut Copies, away: usize) {
    copies.cluster.crash(away, CrashKind::Process);
    copies.cluster.run(600);
}

fn change_leader(copies: &mut Copies, away: usize) {
    pause(copies, away);
    copies.hand_over(3 - away - copies.roles().0);
}

fn restart_leader(copies: &mut Copies, away: usize) {
    pause(copies, away);
    let former = copies.roles().0;
    change_leader(copies, away);
    copies.cluster.crash(former, CrashKind::Process);
    copies.cluster.start(former);
    copies.cluster.isolate(away, false);
    copies.set_compaction(former, true);
    copies.cluster.run(1_500);
}

fn plain(copies: &mut Copies) {
    copies.pad(40);
}

/// Writes transactions of three batches, so that most segments end inside one.
fn transactions(copies: &mut Copies) {
    for id in 100..130 {
        copies.write(&Write::Record(format!("t{id}"), Some("x".to_owned()), Some(id)));
        copies.pad(1);
        copies.write(&Write::End(id, TransactionOutcome::Commit));
    }
}

#[test]
fn a_copy_goes_on_after_pauses() {
    copy_goes_on(plain, pause);
    let unkept = || std::panic::catch_unwind(|| copy_goes_on(plain, pause));
    assert!(with_broken(Some(RaftMutation::RemoveDuringCopy), unkept).is_err());
}

#[test]
fn a_copy_goes_on_after_restarts() {
    copy_goes_on(plain, restart);
}

#[test]
fn a_copy_goes_on_under_other_leaders() {
    copy_goes_on(plain, change_leader);
    copy_goes_on(plain, restart_leader);
}

#[test]
fn a_copy_stops_between_transactions_if_a_response_allows_it() {
    let (mut copies, away) = purged_in_absence(transactions);
    begin_copy(&mut copies, away);
    let mut between = 0;
    for _ in 0..12 {
        advance(&mut copies, away);
        if !copies.cluster.view(away).log.has_open_transactions() {
            between += 1;
            restart(&mut copies, away);
            copies.cluster.start(away);
        }
    }
    assert!(between >= 6, "only {between} of 12 responses ended between transactions");
    copies.expect_everywhere(None);
}

/// The follower copies a transaction's record from the first leader. The second one has removed that record and the
/// marker, because it has compacted further, but no later tombstone.
fn a_copy_inside_a_transaction_begins_again_under_another_leader() {
    let (mut copies, away) = purged_in_absence(|copies| {
        copies.write(&Write::Record("t".to_owned(), Some("old".to_owned()), Some(7)));
        copies.pad(20);
        copies.write(&Write::End(7, TransactionOutcome::Commit));
    });
    let second = 3 - away - copies.roles().0;
    copies.put("t", Some("new"));
    copies.pad(9);
    copies.purge(second);
    begin_copy(&mut copies, away);
    advance(&mut copies, away);
    assert!(copies.cluster.view(away).log.has_open_transactions());
    change_leader(&mut copies, away);
    copies.cluster.isolate(away, true);
    copies.expect_everywhere(None);
}

/// The copy begins under a leader that has removed the value of `k` and its tombstone. It goes on under one that has
/// both, and would miss the tombstone under the first one again.
fn a_copy_is_only_as_clean_as_each_of_its_sources() {
    let mut copies = Copies::new(1, 0);
    let (first, _, away) = copies.roles();
    copies.pad(1);
    copies.cluster.crash(away, CrashKind::Process);
    copies.pad(14);
    copies.put("k", Some("old"));
    copies.pad(20);
    copies.put("k", None);
    copies.pad(9);
    copies.purge(first);
    begin_copy(&mut copies, away);
    for reached in [16, 45] {
        change_leader(&mut copies, away);
        copies.cluster.isolate(away, true);
        copies.cluster.run_until("the copy goes on", |cluster| cluster.view(away).log.log_end() >= reached);
    }
    copies.expect_everywhere(None);
}

#[test]
fn a_copy_begins_again_if_it_may_need_what_the_leader_has_removed() {
    let stories: [(Mutation, fn()); 2] = [
        (Mutation::ResumeInTransaction, a_copy_inside_a_transaction_begins_again_under_another_leader),
        (Mutation::OverrateCleanPrefix, a_copy_is_only_as_clean_as_each_of_its_sources),
    ];
    for (_, story) in stories.iter() {
        story();
    }
    assert_noticed("a_copy_begins_again_if_it_may_need_what_the_leader_has_removed", &stories);
}
