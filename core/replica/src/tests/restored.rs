//! Tests a replica whose disk is put back to a snapshot of its running self (rules R22 to R24).

use std::path::Path;

use millrace_protocol::RecordIter;
use millrace_raft::{Configuration, ReplicaInstance, Voter, VoterRole};
use millrace_storage::{CrashKind, Disk, LogConfig, SET_ASIDE_DIR, SetAside, SimDisk};
use millrace_types::{Instant, START_BITS};

use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{Cluster, batch};
use crate::{FORCE_TIMEOUT, HardState, ReplicaEvent};

const LOST: [&str; 3] = ["acknowledged 0", "acknowledged 1", "acknowledged 2"];

/// Lets the records `LOST` be acknowledged while one replica is away, and then stops all. The other follower forgets
/// them unnoticed, and the two go on. Returns the former leader, which is still down.
pub(super) fn lose_records() -> (Cluster, usize) {
    let (mut cluster, keeper) = split(false);
    cluster.write("late");
    (cluster, keeper)
}

/// Like [`lose_records`], but writes nothing afterwards. With `fails_over`, the records `LOST` are of a new epoch, and
/// the two others then elect a leader in an epoch of the same number.
fn split(fails_over: bool) -> (Cluster, usize) {
    let is_led = |cluster: &Cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest());
    let mut cluster = Cluster::led(1, 3, LogConfig { segment_bytes: 200, retention_ms: -1, ..LogConfig::default() }, 2);
    cluster.write("early");
    let keeper = cluster.leader().expect("a leader");
    let restored = (keeper + 1) % 3;
    let away = (keeper + 2) % 3;
    let snapshot = cluster.nodes[restored].storage.disk.crash(CrashKind::Power);
    cluster.crash(away, CrashKind::Process);
    if fails_over {
        cluster.crash(keeper, CrashKind::Process);
        cluster.start(keeper);
        cluster.run_until("a leader", |cluster| is_led(cluster) && cluster.agree());
    }
    for value in LOST {
        cluster.write(value);
    }
    cluster.run_until("agreement", Cluster::agree);
    let epoch = cluster.view(keeper).log.epochs().latest();
    cluster.crash(keeper, CrashKind::Process);
    cluster.nodes[restored].storage.disk = snapshot;
    cluster.crash(restored, CrashKind::Power);
    for at in [restored, away] {
        cluster.start(at);
    }
    cluster.run_until("a leader", |cluster| is_led(cluster) && cluster.agree());
    assert_eq!(cluster.view(away).log.epochs().latest() == epoch, fails_over);
    (cluster, keeper)
}

fn set_aside(disk: &SimDisk) -> Vec<String> {
    let mut values = Vec::new();
    for file in SetAside::list(disk).expect("listed") {
        let file = disk.open(&Path::new(SET_ASIDE_DIR).join(file.file_name()), 0).expect("opens");
        let mut rest = file.copy(0..file.len()).expect("read");
        while !rest.is_empty() {
            let records = RecordIter::new(&rest).expect("a batch");
            rest = rest.slice(records.header().size()..);
            let text = |value: Option<bytes::Bytes>| String::from_utf8_lossy(&value.unwrap_or_default()).into_owned();
            values.extend(records.map(|record| text(record.expect("a record").value)));
        }
    }
    values
}

#[test]
fn committed_records_are_set_aside_whenever_the_power_fails() {
    for steps in 0..8 {
        let (mut cluster, keeper) = lose_records();
        cluster.start(keeper);
        let is_copying = |cluster: &Cluster| format!("{:?}", cluster.nodes[keeper].storage.work).contains("set aside");
        cluster.run_until("the copy is due", is_copying);
        while steps > 0 && is_copying(&cluster) {
            cluster.work_once(keeper);
        }
        for _ in 1..steps {
            cluster.work_once(keeper);
        }
        // Without a step, the machine would lose the note of the committed offset, which is in the page cache.
        cluster.crash(keeper, if steps == 0 { CrashKind::Process } else { CrashKind::Power });
        cluster.start(keeper);
        cluster.run_until("agreement", Cluster::agree);
        assert_eq!(cluster.values(keeper), ["early", "late"]);
        assert_eq!(set_aside(&cluster.nodes[keeper].storage.disk), LOST, "after {steps} steps");
    }
}

#[test]
fn a_replica_keeps_committed_records_that_it_cannot_set_aside() {
    let (mut cluster, keeper) = lose_records();
    cluster.nodes[keeper].storage.disk.set_capacity(Some(0));
    cluster.start(keeper);
    cluster.run(5_000);
    cluster.step(keeper, ReplicaEvent::Stop);
    cluster.run_until("it has stopped", |cluster| cluster.nodes[keeper].stopped);
    cluster.crash(keeper, CrashKind::Process);
    cluster.start(keeper);
    cluster.run(5_000);
    assert_eq!(cluster.values(keeper)[1..], LOST);
    cluster.nodes[keeper].storage.disk.set_capacity(None);
    cluster.run_until("agreement", Cluster::agree);
    assert_eq!(set_aside(&cluster.nodes[keeper].storage.disk), LOST);
}

fn twin_epochs_are_told_apart() {
    for late in [0, 1, LOST.len(), 5] {
        let (mut cluster, keeper) = split(true);
        let mut values = vec!["early".to_owned()];
        for value in (0..late).map(|n| format!("late {n}")) {
            cluster.write(&value);
            values.push(value);
        }
        cluster.start(keeper);
        cluster.run(1_000);
        assert_eq!(cluster.values(keeper), values);
        assert_eq!(set_aside(&cluster.nodes[keeper].storage.disk), LOST, "with {late} late records");
    }
}

fn a_follower_in_a_twin_epoch_commits_nothing() {
    let (mut cluster, keeper) = split(true);
    let leader = cluster.leader().expect("a leader");
    // The keeper stays in its epoch, because it has no room to set its records aside.
    cluster.nodes[keeper].storage.disk.set_capacity(Some(0));
    cluster.start(keeper);
    cluster.run(100);
    cluster.crash(3 - leader - keeper, CrashKind::Process);
    cluster.run(100);
    let token = cluster.produce(leader, batch(&["alone"]), Acks::All, Instant::NEVER);
    cluster.run(1_000);
    assert!(!matches!(cluster.answers.get(&token), Some(PartitionAnswer::Produced { .. })));
}

fn a_reset_sets_committed_records_aside() {
    for fails_over in [false, true] {
        let (mut cluster, keeper) = split(fails_over);
        let last = (0..6).map(|n| cluster.write(&format!("late {n}"))).last().expect("written");
        let leader = cluster.leader().expect("a leader");
        let token = cluster.call(leader, PartitionOp::DeleteRecords { before: last, deadline: Instant::NEVER });
        cluster.run_until("the deletion", |cluster| cluster.answers.contains_key(&token));
        cluster.start(keeper);
        cluster.run_until("agreement", Cluster::agree);
        assert_eq!(cluster.values(keeper), ["late 5"]);
        assert_eq!(set_aside(&cluster.nodes[keeper].storage.disk), LOST);
    }
}

fn a_replica_that_was_moved_away_sets_committed_records_aside() {
    for fails_over in [false, true] {
        let (mut cluster, keeper) = split(fails_over);
        cluster.write("late");
        cluster.move_to(&[(keeper + 1) % 3, (keeper + 2) % 3], 1);
        cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&1));
        cluster.start(keeper);
        // It learns of its removal from the voters, before the metadata name a leader.
        cluster.run(5_000);
        cluster.finish_move();
        cluster.run_until("it is removed", |cluster| cluster.nodes[keeper].retired);
        assert_eq!(set_aside(&cluster.nodes[keeper].storage.disk), LOST);
    }
}

#[test]
fn logs_that_differ_unnoticed_are_compared() {
    use millrace_raft::mutation::Mutation as Raft;
    let stories: [(Raft, fn()); 4] = [
        (Raft::IgnoreEpochNonce, twin_epochs_are_told_apart),
        (Raft::CountTwinEpoch, a_follower_in_a_twin_epoch_commits_nothing),
        (Raft::ResetUncompared, a_reset_sets_committed_records_aside),
        (Raft::RetireUnchecked, a_replica_that_was_moved_away_sets_committed_records_aside),
    ];
    for (_, story) in stories {
        story();
    }
    millrace_raft::mutation::assert_noticed("logs_that_differ_unnoticed_are_compared", &stories);
}

#[test]
fn the_only_voter_sets_its_records_aside_for_a_forced_leader() {
    let mut cluster = Cluster::led(1, 3, LogConfig::default(), 1);
    cluster.write("early");
    cluster.run_until("agreement", Cluster::agree);
    let keeper = cluster.leader().expect("a leader");
    let forced = (keeper + 1) % 3;
    let other = (keeper + 2) % 3;
    cluster.crash(forced, CrashKind::Process);
    cluster.run(1_000);
    cluster.move_to(&[keeper], 1);
    cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&1));
    for value in LOST {
        cluster.write(value);
    }
    for at in [keeper, other] {
        cluster.crash(at, CrashKind::Process);
    }
    cluster.move_to(&[forced], 2);
    cluster.run(u64::try_from(FORCE_TIMEOUT.as_millis()).expect("small") + 2_000);
    let voters = vec![cluster.replica(forced).consensus().me().key.broker];
    cluster.step(forced, ReplicaEvent::Force { token: 7, voters });
    cluster.run_until("it leads", |cluster| cluster.leader() == Some(forced));
    cluster.write("late");
    // The first process learns of the new epoch, and ends before the copy.
    cluster.move_to(&[forced, keeper], 3);
    let is_copying = |cluster: &Cluster| format!("{:?}", cluster.nodes[keeper].storage.work).contains("set aside");
    cluster.run_until("the copy is due", is_copying);
    cluster.crash(keeper, CrashKind::Process);
    cluster.start(keeper);
    cluster.run(5_000);
    assert_eq!(cluster.values(keeper), ["early", "late"]);
    assert_eq!(set_aside(&cluster.nodes[keeper].storage.disk), LOST);
}

#[test]
fn records_that_were_never_committed_are_not_set_aside() {
    let mut cluster = Cluster::led(2, 3, LogConfig::default(), 2);
    cluster.write("early");
    let leader = cluster.leader().expect("a leader");
    cluster.isolate(leader, false);
    cluster.produce(leader, batch(&["uncommitted"]), Acks::All, Instant::NEVER);
    cluster.run(100);
    cluster.crash(leader, CrashKind::Process);
    cluster.isolate(leader, true);
    cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
    cluster.start(leader);
    assert_eq!(cluster.values(leader), ["early", "uncommitted"]);
    cluster.write("late");
    cluster.run_until("agreement", Cluster::agree);
    assert_eq!(set_aside(&cluster.nodes[leader].storage.disk), [""; 0]);
}

#[test]
fn a_restored_replica_does_not_believe_that_it_is_still_the_only_voter() {
    let cluster = Cluster::new(3, 2, LogConfig::default(), 1);
    let voter = |at: usize| Voter { key: cluster.nodes[at].storage.me().key, role: VoterRole::Data };
    let alone = Configuration::first(vec![voter(0)]);
    let grown = Configuration::first(vec![voter(0), voter(1)]);
    let keeps = |incarnation, assigned: &Configuration| {
        let mut state = HardState { recovering: true, configuration: Some(alone.clone()), ..HardState::default() };
        state.distrust_sole_vote(ReplicaInstance { key: voter(0).key, incarnation }, assigned);
        state.configuration.is_some()
    };
    let restored = 1 << START_BITS;
    assert_eq!([keeps(2, &grown), keeps(restored, &alone), keeps(restored, &grown)], [true, true, false]);
}

#[test]
fn a_broken_rule_of_restored_replicas_is_noticed() {
    let name = "a_broken_rule_of_restored_replicas_is_noticed";
    let set_aside: fn() = committed_records_are_set_aside_whenever_the_power_fails;
    let sole: fn() = a_restored_replica_does_not_believe_that_it_is_still_the_only_voter;
    assert_noticed(name, &[(Mutation::DestroyCommitted, set_aside), (Mutation::LeadByRestoredConfiguration, sole)]);
    assert_noticed(
        name,
        &[(Mutation::ForgetCommittedAlone, the_only_voter_sets_its_records_aside_for_a_forced_leader)],
    );
}
