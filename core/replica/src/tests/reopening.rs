//! Replicas and witnesses that open again by themselves after a passing failure (rule R28).

use std::time::Duration;

use millrace_storage::mutation::Mutation as StorageMutation;
use millrace_storage::{Activity, CompactionConfig, CrashKind, Disk, DiskError, Fault, LogConfig, Operation};
use millrace_types::Instant;

use super::corruption::{compare, dir, is_healed, log_file, small_segments, write, written};
use crate::call::Acks;
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{Cluster, Work, batch, keyed};
use crate::{InvariantViolation, ReplicaEvent};

fn full() -> DiskError {
    DiskError::Full { path: "file".into() }
}

fn fail(cluster: &mut Cluster, at: usize, activity: Activity, error: &DiskError) {
    cluster.nodes[at].replica.as_mut().expect("it runs").fail_log(activity, error);
    cluster.step(at, ReplicaEvent::Timer);
}

fn failure(cluster: &Cluster, at: usize) -> Option<(Activity, bool)> {
    cluster.nodes[at].storage.failure.as_ref().map(|failure| (failure.activity, failure.is_passing()))
}

fn reopenings(cluster: &Cluster, at: usize) -> usize {
    cluster.nodes[at].storage.reopenings
}

fn await_reopening(cluster: &mut Cluster, at: usize) {
    cluster.run_until("the reopening", |cluster| reopenings(cluster, at) > 0 && failure(cluster, at).is_none());
}

fn await_leader(cluster: &mut Cluster) {
    cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
}

fn every_failure_passes_or_lasts_as_it_is_classed() {
    let failed_flush = DiskError::Poisoned { path: "file".into(), cause: Box::new(full()) };
    for (activity, brokers) in Activity::ALL.into_iter().flat_map(|activity| [(activity, 1), (activity, 3)]) {
        let can_pass = match activity {
            Activity::Append | Activity::Flush => false,
            Activity::Opening
            | Activity::OpenForAppend
            | Activity::OpenForFlush
            | Activity::WriteAheadLog
            | Activity::Truncation
            | Activity::Swap
            | Activity::Repair
            | Activity::AbortIndex => true,
        };
        for (error, passes) in [(full(), can_pass), (failed_flush.clone(), false)] {
            let mut cluster = Cluster::led(5, brokers, small_segments(), 1);
            for n in 0..5 {
                assert_eq!(write(&mut cluster, n), n as i64);
            }
            let at = cluster.leader().expect("a leader");
            let view = cluster.view(0);
            fail(&mut cluster, at, activity, &error);
            assert_eq!(failure(&cluster, at), Some((activity, passes)), "{error}");
            cluster.run(3_000);
            assert_eq!(reopenings(&cluster, at), usize::from(passes), "{activity:?}: {error}");
            if passes {
                assert_eq!(write(&mut cluster, 5), 5, "{activity:?}");
                cluster.run_until("agreement", Cluster::agree);
                assert_eq!((cluster.values(at).len(), view.log.high_watermark()), (6, 6), "old views stay valid");
            }
        }
    }
}

/// Returns a cluster whose former leader has a sixth record that the others lack. It is still cut off from them.
fn diverged() -> (Cluster, usize) {
    let mut cluster = written(7, 5);
    let old = cluster.leader().expect("a leader");
    cluster.isolate(old, false);
    cluster.produce(old, batch(&["never committed"]), Acks::All, Instant::NEVER);
    cluster.run_until("another leader", |cluster| cluster.leader().is_some_and(|at| at != old));
    await_leader(&mut cluster);
    assert_eq!(write(&mut cluster, 5), 5);
    (cluster, old)
}

fn rejoins(cluster: &mut Cluster, at: usize) {
    await_reopening(cluster, at);
    cluster.run_until("three in sync", is_healed);
    compare(cluster, 6);
}

#[test]
fn a_failed_truncation_is_finished_by_attempts_that_back_off() {
    let (mut cluster, old) = diverged();
    cluster.nodes[old].storage.disk.inject(Fault::new(Operation::List, 1).on("topics/"));
    for _ in 0..4 {
        cluster.nodes[old].storage.disk.inject(Fault::new(Operation::Open, 1).on("exchange"));
    }
    cluster.isolate(old, true);
    cluster.run_until("the failure", |cluster| failure(cluster, old) == Some((Activity::Truncation, true)));
    cluster.run(3_000);
    assert_eq!(
        failure(&cluster, old),
        Some((Activity::Opening, true)),
        "the pauses are 100, 200, 400, 800 and 1,600 ms"
    );
    rejoins(&mut cluster, old);
}

#[test]
fn a_leader_that_cannot_create_a_segment_gives_way() {
    let mut cluster = Cluster::led(5, 3, small_segments(), 1);
    let old = cluster.leader().expect("a leader");
    for _ in 0..100 {
        cluster.nodes[old].storage.disk.inject(Fault::new(Operation::Create, 1).on(".log"));
    }
    for _ in 0..2 {
        cluster.produce(old, batch(&["refused"]), Acks::All, Instant::NEVER);
    }
    assert_eq!(failure(&cluster, old), Some((Activity::OpenForAppend, true)));
    cluster.run_until("another leader", |cluster| cluster.leader().is_some_and(|at| at != old));
    cluster.nodes[old].storage.disk.withdraw(Operation::Create);
    await_leader(&mut cluster);
    assert_eq!(write(&mut cluster, 0), 0);
    await_reopening(&mut cluster, old);
}

#[test]
fn corrupt_headers_at_a_truncation_are_repaired() {
    let (mut cluster, old) = diverged();
    cluster.nodes[old].storage.disk.flip_bit(&log_file(&dir(&cluster), 4), 16, 0).expect("there");
    cluster.isolate(old, true);
    rejoins(&mut cluster, old);
}

#[test]
fn a_failed_flush_in_a_truncation_lasts() {
    for fault in [Fault::new(Operation::Flush, 1), Fault::new(Operation::Flush, 1).full()] {
        let (mut cluster, old) = diverged();
        cluster.nodes[old].storage.disk.inject(fault.on(".log"));
        cluster.isolate(old, true);
        cluster.run(15_000);
        assert_eq!((failure(&cluster, old), reopenings(&cluster, old)), (Some((Activity::Truncation, false)), 0));
    }
}

#[test]
fn a_failed_swap_is_finished_even_if_its_note_is_corrupt() {
    for is_corrupt in [false, true] {
        let backoff = Duration::from_millis(10);
        let compaction = CompactionConfig { min_dirty_ratio: 0.0, map_bytes: 1 << 14, backoff, ..Default::default() };
        let config = LogConfig { segment_bytes: 320, compaction: Some(compaction), ..small_segments() };
        let mut cluster = Cluster::led(1, 1, config, 1);
        cluster.nodes[0].storage.disk.inject(Fault::new(Operation::Rename, 1).on(".log"));
        for n in 0..12 {
            cluster.produce(0, keyed(&format!("k={n}")).build().expect("a batch"), Acks::All, Instant::NEVER);
        }
        cluster.run_until("the failure", |cluster| failure(cluster, 0) == Some((Activity::Swap, true)));
        let disk = cluster.nodes[0].storage.disk.clone();
        let note = dir(&cluster).join("exchange");
        if is_corrupt {
            disk.flip_bit(&note, 9, 0).expect("there");
        }
        cluster.run(3_000);
        assert_eq!(failure(&cluster, 0), None);
        let values = cluster.values(0);
        assert!(disk.open(&note, 0).is_err() && values.len() < 12 && values.contains(&"11".to_owned()));
        assert_eq!(cluster.write("next"), 12);
    }
}

/// Runs until the broker `at` asks for a WAL write, and refuses that for lack of space.
fn refuse_a_write(cluster: &mut Cluster, at: usize) {
    let is_write = |work: &Work| matches!(work, Work::Write(..));
    cluster.run_until("a write", |cluster| cluster.nodes[at].storage.work.front().is_some_and(is_write));
    let Some(Work::Write(_, token, _)) = cluster.nodes[at].storage.work.pop_front() else { unreachable!() };
    cluster.step(at, ReplicaEvent::WriteDone { token, result: Err(full()) });
}

#[test]
fn a_replica_and_a_witness_vote_again_after_a_full_write_ahead_log() {
    for witness in [None, Some(2)] {
        let mut cluster = Cluster::with_witness(3, 3, witness, LogConfig::default(), 1);
        await_leader(&mut cluster);
        cluster.write("before");
        cluster.run(1_000);
        cluster.crash(cluster.leader().filter(|at| *at != 2).expect("the preferred leader"), CrashKind::Process);
        refuse_a_write(&mut cluster, 2);
        assert_eq!(failure(&cluster, 2), Some((Activity::WriteAheadLog, true)));
        await_reopening(&mut cluster, 2);
        await_leader(&mut cluster);
        assert_eq!(cluster.write("after"), 1);
    }
}

#[test]
fn a_replica_learns_of_sessions_while_it_is_offline() {
    let mut cluster = written(7, 6);
    cluster.isolate(0, false);
    cluster.run(1_000);
    fail(&mut cluster, 0, Activity::Swap, &full());
    cluster.isolate(0, true);
    rejoins(&mut cluster, 0);
}

#[test]
fn a_later_failed_flush_a_violation_or_a_stop_ends_the_attempts() {
    let ends: [fn(&mut Cluster); 3] = [
        |cluster| fail(cluster, 0, Activity::Flush, &full()),
        |cluster| {
            let violation: InvariantViolation = crate::Invariant::FlushedBelowEnd.require(2, 1).expect_err("violated");
            cluster.view(0).set_violation(violation);
        },
        |cluster| cluster.step(0, ReplicaEvent::Stop),
    ];
    for (end, is_working) in ends.into_iter().flat_map(|end| [(end, false), (end, true)]) {
        let mut cluster = Cluster::led(1, 1, small_segments(), 1);
        cluster.write("a");
        fail(&mut cluster, 0, Activity::Swap, &full());
        let is_job = |work: &Work| matches!(work, Work::Job(_, job) if job.name() == "open again");
        cluster.run_until("the job", |cluster| !is_working || cluster.nodes[0].storage.work.iter().any(is_job));
        end(&mut cluster);
        assert!(!is_working || !cluster.nodes[0].stopped, "a stop waits for the recovery");
        cluster.run(3_000);
        assert_eq!(reopenings(&cluster, 0), 0);
    }
}

#[test]
fn the_logs_of_a_broker_open_again_one_at_a_time() {
    let mut cluster = Cluster::led(1, 1, small_segments(), 1);
    let config = small_segments();
    let mut queued = Cluster::led(1, 1, config.clone(), 1);
    let ahead = config.integrity.enqueue_reopening();
    for one in [&mut cluster, &mut queued] {
        fail(one, 0, Activity::Swap, &full());
        one.run(1_000);
    }
    assert_eq!((reopenings(&cluster, 0), reopenings(&queued, 0)), (1, 0));
    drop(ahead);
    await_reopening(&mut queued, 0);
}

fn a_reopening_waits_for_the_jobs_of_the_failed_log() {
    let mut cluster = Cluster::led(1, 1, small_segments(), 1);
    for _ in 0..3 {
        cluster.produce(0, batch(&[&"v".repeat(200)]), Acks::All, Instant::NEVER);
    }
    let work = &mut cluster.nodes[0].storage.work;
    let job = work.iter().position(|work| matches!(work, Work::Job(..))).and_then(|at| work.remove(at));
    fail(&mut cluster, 0, Activity::Swap, &full());
    cluster.run(3_000);
    assert_eq!(reopenings(&cluster, 0), 0);
    cluster.nodes[0].storage.work.push_back(job.expect("a sealed segment is finished by a job"));
    cluster.work(0);
    await_reopening(&mut cluster, 0);
}

fn from_the_page_cache() -> LogConfig {
    LogConfig { flush_messages: 1_000, ..LogConfig::default() }
}

fn unflushed_records_count_as_durable_only_after_a_flush() {
    let mut cluster = Cluster::led(1, 1, from_the_page_cache(), 1);
    cluster.write("a");
    let flushes = cluster.nodes[0].storage.flushes;
    fail(&mut cluster, 0, Activity::Swap, &full());
    cluster.run_until("a flushed log", |cluster| cluster.replica(0).is_flushed());
    assert!(cluster.nodes[0].storage.flushes > flushes);
    cluster.crash(0, CrashKind::Power);
    cluster.start(0);
    assert_eq!(cluster.values(0), ["a"]);
}

fn a_follower_that_has_lost_acknowledged_records_ends_the_epoch() {
    let mut cluster = Cluster::led(1, 3, from_the_page_cache(), 3);
    cluster.write("a");
    let leader = cluster.leader().expect("a leader");
    let at = (leader + 1) % 3;
    let epoch = cluster.view(leader).epoch();
    cluster.nodes[at].storage.disk.flip_bit(&log_file(&dir(&cluster), 0), 65, 0).expect("there");
    fail(&mut cluster, at, Activity::Swap, &full());
    await_reopening(&mut cluster, at);
    let status = cluster.replica(at).consensus().status();
    assert!(status.recovering && status.position.offset == 0 && status.epoch > epoch, "{status:?}");
    cluster.run_until("three in sync", |cluster| is_healed(cluster) && cluster.view(at).log.log_end() == 1);
    assert_eq!(cluster.values(at), ["a"]);
}

#[test]
fn a_broken_rule_of_reopening_is_noticed() {
    let own: [(Mutation, fn()); 2] = [
        (Mutation::ReopenDuringJobs, a_reopening_waits_for_the_jobs_of_the_failed_log),
        (Mutation::KeepEpochAfterLoss, a_follower_that_has_lost_acknowledged_records_ends_the_epoch),
    ];
    let of_storage: [(StorageMutation, fn()); 3] = [
        (StorageMutation::ReopenAfterFailedFlush, every_failure_passes_or_lasts_as_it_is_classed),
        (StorageMutation::NeverReopen, every_failure_passes_or_lasts_as_it_is_classed),
        (StorageMutation::ReopenAsFlushed, unflushed_records_count_as_durable_only_after_a_flush),
    ];
    for story in own.iter().map(|(_, story)| story).chain(of_storage[1..].iter().map(|(_, story)| story)) {
        story();
    }
    assert_noticed("the stories of reopening", &own);
    millrace_storage::mutation::assert_noticed("the stories of reopening", &of_storage);
}
