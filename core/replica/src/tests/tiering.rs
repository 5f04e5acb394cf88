//! Tiered storage on three replicas: uploads, deposed leaders, retention, and replicas that begin at the tail.

mod lost_log;
mod producers;
mod queues;
mod repair;
mod stage;

use std::panic::catch_unwind;
use std::time::Duration;

use millrace_protocol::{BatchBuilder, Codec};
use millrace_storage::mutation::Mutation as StorageMutation;
use millrace_storage::{CompactionConfig, CrashKind, LogConfig, ReadError};
use millrace_tier::mutation::Mutation;
use millrace_tier::{Failure, Request, StoreError, TieringProblem};
use millrace_types::{Instant, TierSettings};

use self::stage::{Stage, config, place, settings};
use super::forcing::{broker, force, wait_out};
use super::transactions::{abort, answer, begin, delete};
use crate::call::Acks;
use crate::testing::{START_WALL, sequenced};

/// Twenty records that are only in the store.
fn uploaded() -> (Stage, usize) {
    let mut stage = Stage::new(config(settings()));
    stage.write("first", 20);
    let leader = stage.leader();
    (stage, leader)
}

fn is_manifest(request: &Request) -> bool {
    matches!(request, Request::Put(path, parts) if path.contains("manifests") && !parts.is_empty())
}

#[test]
fn segments_leave_every_disk_only_after_their_upload() {
    let (mut stage, leader) = uploaded();
    stage.assert_swept();
    assert_eq!(stage.count("first"), 20);
    assert!(matches!(stage.log(leader).read(3, 20, 100, true), Err(ReadError::Remote)));
    stage.delays = Box::new(|_, _| true);
    stage.write("second", 20);
    stage.cluster.run(400_000);
    assert!((0..3).all(|at| (stage.log(at).log_start(), stage.log(at).local_start()) == (0, 20)));
    assert!(stage.cluster.view(leader).tier_status().is_some_and(|status| status.waiting_bytes > 1_000));
    stage.resume();
    for at in 0..3 {
        stage.cluster.crash(at, CrashKind::Power);
        stage.cluster.start(at);
        assert_eq!((stage.log(at).log_start(), stage.log(at).local_start(), stage.log(at).log_end()), (0, 40, 40));
    }
    stage.settle();
    stage.write("third", 1);
    stage.assert_swept();
}

/// Lets another replica lead, while `old` hears nothing and believes that it still leads.
fn depose(stage: &mut Stage, old: usize) {
    let frozen = stage.cluster.nodes[old].replica.take();
    stage.cluster.isolate(old, false);
    stage.settle();
    assert_ne!(stage.leader(), old);
    stage.cluster.nodes[old].replica = frozen;
    stage.cluster.nodes[old].hold = true;
}

/// Answers the calls of `at` without letting time pass.
fn answer_calls(stage: &mut Stage, at: usize) {
    while let Some((ticket, request)) = stage.cluster.nodes[at].storage.calls.pop() {
        stage.cluster.step(at, crate::ReplicaEvent::Stored(ticket, stage.store.call(&request)));
    }
}

#[test]
fn a_deposed_leader_does_not_confirm_a_manifest_that_its_successor_has_missed() {
    let (mut stage, old) = uploaded();
    stage.delays = Box::new(|_, request| is_manifest(request));
    stage.write("second", 3);
    depose(&mut stage, old);
    answer_calls(&mut stage, old);
    stage.cluster.work(old);
    assert_eq!(stage.log(old).tiered().offset, 20);
    assert!(matches!(stage.problem(old), Some(TieringProblem::Fenced(_))), "{:?}", stage.problem(old));
    stage.resume();
    stage.assert_swept();
}

#[test]
fn a_restored_leader_passes_a_forgotten_claim_but_no_takeover() {
    let takeover = millrace_types::restore_epoch(1);
    for (epoch, is_restored, uploaded) in [(40, true, 3), (40, false, 0), (takeover, true, 0), (takeover + 2, true, 0)]
    {
        let mut stage = Stage::new(config(settings()));
        stage.store.objects.insert(place().manifest(millrace_tier::Name { epoch, counter: 0 }), "".into());
        if is_restored {
            for node in &stage.cluster.nodes {
                node.storage.store.allow_passing_claims();
            }
        }
        stage.write("first", 3);
        stage.settle();
        assert_eq!(stage.count("first"), uploaded, "after a claim of epoch {epoch}");
    }
}

#[test]
fn a_sweep_spares_the_objects_of_a_round_under_way() {
    let (mut stage, _) = uploaded();
    stage.store.objects.insert(format!("{}notes.txt", place().folder()), "of an outsider".into());
    stage.delays = Box::new(|_, request| is_manifest(request));
    stage.write("second", 3);
    stage.resume();
    assert_eq!(stage.count("second"), 3);
    assert!(stage.store.objects.keys().any(|path| path.ends_with("notes.txt")));
}

#[test]
fn retention_counts_each_byte_once_and_deletes_objects_last() {
    let kept = config(TierSettings { local_retention_bytes: -1, ..settings() });
    let (mut stage, leader) = uploaded();
    stage.configure(&LogConfig { retention_bytes: 2_400, ..kept });
    stage.write("second", 20);
    stage.delays = Box::new(|_, request| is_manifest(request));
    stage.cluster.run(400_000);
    stage.settle();
    assert!(stage.log(leader).log_start() > 0);
    assert_eq!(stage.count("first"), 20);
    stage.resume();
    stage.assert_swept();
    assert!((2_400..2_400 + 320).contains(&stage.manifest().1.bytes()), "{:?}", stage.manifest());

    stage.configure(&LogConfig { retention_ms: 1_000, ..config(settings()) });
    stage.cluster.run(400_000);
    stage.settle();
    stage.assert_swept();
    assert_eq!((stage.log(leader).log_start(), stage.store.objects.len()), (40, 1));
}

#[test]
fn each_footer_lists_the_aborted_transactions_that_overlap_it() {
    let mut stage = Stage::new(config(settings()));
    let leader = stage.leader();
    begin(&mut stage.cluster, leader, 0);
    stage.write("between", 20);
    answer(&mut stage.cluster, leader, abort(1));
    stage.settle();
    stage.assert_swept();
    assert!(stage.objects().iter().all(|(_, footer, _)| footer.aborted.len() == 1));
}

#[test]
fn a_follower_begins_at_the_tail_with_producers_and_epochs_wherever_it_crashes() {
    for steps in 0..10 {
        let (mut stage, behind) = uploaded();
        stage.cluster.crash(behind, CrashKind::Power);
        stage.settle();
        let leader = stage.leader();
        stage.cluster.produce(leader, sequenced(9, 0, 0, &["once"]), Acks::All, Instant::NEVER);
        stage.write("second", 20);
        stage.delays = Box::new(|_, _| true);
        stage.cluster.start(behind);
        stage.cluster.nodes[behind].hold = true;
        for _ in 0..steps {
            stage.cluster.run(600);
            stage.cluster.work_once(behind);
        }
        stage.cluster.crash(behind, CrashKind::Power);
        stage.cluster.start(behind);
        stage.settle();
        assert_eq!((stage.log(behind).log_start(), stage.log(behind).local_start()), (0, 41), "{steps}");
        assert_eq!(stage.log(behind).epochs(), stage.log(leader).epochs());
        let to = stage.cluster.replica(behind).consensus().me().key;
        stage.cluster.step(leader, crate::ReplicaEvent::Transfer { to });
        stage.settle();
        let retry = stage.cluster.produce(behind, sequenced(9, 0, 0, &["once"]), Acks::All, Instant::NEVER);
        stage.cluster.run(100);
        assert_eq!(stage.cluster.acknowledged(retry), 20, "{steps}");
    }
}

#[test]
fn a_forced_leader_cuts_the_manifest_and_the_others_follow() {
    let (mut stage, survivor) = uploaded();
    stage.cluster.isolate(survivor, false);
    stage.settle();
    stage.write("lost", 20);
    assert_eq!(stage.count("lost"), 20);
    let others = [(survivor + 1) % 3, (survivor + 2) % 3];
    for at in others {
        stage.cluster.crash(at, CrashKind::Power);
    }
    wait_out(&mut stage.cluster);
    let me = broker(&stage.cluster, survivor);
    let before = stage.store.objects.clone();
    force(&mut stage.cluster, survivor, &[me]).expect("forced");
    stage.settle();
    stage.write("kept", 30);
    stage.assert_swept();
    assert!(before.keys().all(|path| stage.store.objects.contains_key(path)), "the lost records stay");
    assert_eq!([stage.count("first"), stage.count("lost"), stage.count("kept")], [20, 0, 30]);

    stage.cluster.heal();
    stage.cluster.retarget();
    stage.settle();
    stage.cluster.run_until("agreement", crate::testing::Cluster::agree);
    assert!((0..3).all(|at| stage.log(at).log_start() == 0 && stage.log(at).epochs() == stage.log(survivor).epochs()));
}

#[test]
fn a_leader_that_finds_no_manifest_deletes_nothing_until_the_records_are_given_up() {
    let (mut stage, old) = uploaded();
    stage.store.objects.remove(&stage.manifest().0);
    let before = stage.store.objects.clone();
    stage.cluster.crash(old, CrashKind::Process);
    stage.settle();
    stage.write("second", 20);
    let leader = stage.leader();
    assert_eq!((stage.problem(leader), stage.log(leader).local_start()), (Some(TieringProblem::Gap(0, 20)), 20));
    assert!(before.keys().all(|path| stage.store.objects.contains_key(path)));
    answer(&mut stage.cluster, leader, delete(20));
    stage.cluster.run(10_000);
    stage.settle();
    stage.assert_swept();
    assert_eq!((stage.problem(leader), stage.count("second")), (None, 20));
}

#[test]
fn a_corrupt_page_is_reported_and_stops_no_upload() {
    let (mut stage, leader) = uploaded();
    stage.store.objects.insert(place().data(stage.manifest().1.pages[0].name), "corrupt".into());
    stage.cluster.crash(leader, CrashKind::Process);
    stage.settle();
    stage.write("second", 20);
    assert_eq!(stage.manifest().1.end(), 40);
    let problem = stage.problem(stage.leader());
    assert!(matches!(&problem, Some(TieringProblem::Sweep(cause)) if cause.contains("is corrupt")), "{problem:?}");
}

#[test]
fn a_failing_round_is_abandoned_when_its_records_are_deleted() {
    let (mut stage, leader) = uploaded();
    stage.delays = Box::new(|_, request| matches!(request, Request::Put(..)) && !is_manifest(request));
    stage.write("second", 3);
    answer(&mut stage.cluster, leader, delete(23));
    stage.settle();
    let (ticket, _) = stage.cluster.nodes[leader].storage.calls.remove(0);
    let error = StoreError { failure: Failure::Unavailable, cause: "timed out".to_owned() };
    stage.cluster.step(leader, crate::ReplicaEvent::Stored(ticket, Err(error)));
    stage.settle();
    assert_eq!((stage.manifest().1.log_start, stage.problem(leader)), (23, None));
}

#[test]
fn a_copy_waits_until_its_broker_has_found_the_store() {
    let (mut stage, leader) = uploaded();
    let new = (leader + 1) % 3;
    stage.cluster.wipe(new);
    stage.cluster.start(new);
    stage.cluster.retarget();
    stage.cluster.run(10_000);
    assert_eq!(stage.log(new).log_end(), 0);
    stage.settle();
    assert_eq!((stage.log(new).log_start(), stage.log(new).local_start()), (0, 20));
}

#[test]
fn only_metadata_that_has_ended_the_folder_gives_its_records_up() {
    let (mut stage, leader) = uploaded();
    stage.configure(&LogConfig { gone_folder: 4, ..LogConfig::default() });
    stage.settle();
    assert_eq!(stage.log(leader).log_start(), 0);
    stage.configure(&LogConfig { gone_folder: 5, ..LogConfig::default() });
    stage.settle();
    assert!((0..3).all(|at| stage.log(at).log_start() == 20));
}

/// Forty values of one key, which the store has not taken yet.
fn compactable() -> (Stage, usize) {
    let compaction = CompactionConfig { backoff: Duration::from_millis(100), ..CompactionConfig::default() };
    let whole = config(TierSettings { keeps_all_local: true, ..settings() });
    let mut stage = Stage::new(LogConfig { compaction: Some(compaction), ..whole });
    let leader = stage.leader();
    stage.delays = Box::new(|_, _| true);
    for _ in 0..40 {
        let batch = BatchBuilder::new(START_WALL, Codec::None).push(Some(b"key"), Some(b"value")).build();
        stage.cluster.produce(leader, batch.expect("a batch"), Acks::All, Instant::NEVER);
    }
    stage.settle();
    (stage, leader)
}

#[test]
fn a_forced_leader_replaces_a_compacted_copy_even_if_it_has_all_its_offsets() {
    let (mut stage, survivor) = compactable();
    stage.resume();
    stage.settle();
    for step in 1..3 {
        stage.cluster.crash((survivor + step) % 3, CrashKind::Power);
    }
    wait_out(&mut stage.cluster);
    let me = broker(&stage.cluster, survivor);
    force(&mut stage.cluster, survivor, &[me]).expect("forced");
    stage.settle();
    assert_eq!(stage.count("value"), 1);
    assert!(stage.objects().iter().all(|(entry, ..)| entry.name.epoch == stage.cluster.view(survivor).epoch()));
}

#[test]
fn a_forced_leader_keeps_a_compacted_copy_that_it_cannot_replace() {
    let (mut stage, survivor) = compactable();
    stage.resume();
    stage.settle();
    let stopped = config(TierSettings { keeps_all_local: true, copies: false, ..settings() });
    stage.configure(&LogConfig { compaction: Some(CompactionConfig::default()), ..stopped });
    for step in 1..3 {
        stage.cluster.crash((survivor + step) % 3, CrashKind::Power);
    }
    wait_out(&mut stage.cluster);
    let me = broker(&stage.cluster, survivor);
    force(&mut stage.cluster, survivor, &[me]).expect("forced");
    stage.settle();
    assert_eq!(stage.count("value"), 1);
}

#[test]
fn a_compacted_log_stays_local_and_replaces_its_copy() {
    let (mut stage, leader) = compactable();
    assert_eq!(stage.cluster.values(leader).len(), 40);
    stage.resume();
    stage.settle();
    stage.assert_swept();
    assert_eq!((stage.count("value"), stage.cluster.values(leader).len(), stage.log(leader).local_start()), (1, 1, 0));
}

#[test]
fn broken_rules_of_tiering_are_noticed() {
    let deposed: fn() = a_deposed_leader_does_not_confirm_a_manifest_that_its_successor_has_missed;
    let of_uploads = [
        (Mutation::NoClaim, deposed),
        (Mutation::NoConfirm, deposed),
        (Mutation::SweepLaterNames, a_sweep_spares_the_objects_of_a_round_under_way),
        (Mutation::DeleteBeforeManifest, retention_counts_each_byte_once_and_deletes_objects_last),
        (Mutation::CountTwice, retention_counts_each_byte_once_and_deletes_objects_last),
        (Mutation::UploadUnstable, each_footer_lists_the_aborted_transactions_that_overlap_it),
        (Mutation::AbortedByMarkerOnly, each_footer_lists_the_aborted_transactions_that_overlap_it),
        (Mutation::KeepDivergedManifest, a_forced_leader_cuts_the_manifest_and_the_others_follow),
    ];
    let tail: fn() = a_follower_begins_at_the_tail_with_producers_and_epochs_wherever_it_crashes;
    let of_storage = [
        (StorageMutation::ResetWithoutProducers, tail),
        (StorageMutation::EvictAboveTiered, segments_leave_every_disk_only_after_their_upload),
        (StorageMutation::CompactAboveTiered, a_compacted_log_stays_local_and_replaces_its_copy),
    ];
    let report = |mutation: &dyn std::fmt::Debug, outcome: std::thread::Result<()>| {
        assert!(outcome.is_err(), "{mutation:?} goes unnoticed");
        println!("noticed {mutation:?}: broken_rules_of_tiering_are_noticed");
    };
    for (mutation, story) in of_uploads {
        report(&mutation, millrace_tier::mutation::with_broken(Some(mutation), || catch_unwind(story)));
    }
    for (mutation, story) in of_storage {
        report(&mutation, millrace_storage::mutation::with_broken(Some(mutation), || catch_unwind(story)));
    }
}
