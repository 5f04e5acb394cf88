//! Tests forced configurations after the permanent loss of a majority. A lost replica that returns must not undo the
//! forced configuration (rule R15).

use millrace_raft::{Voter, VoterRole};
use millrace_storage::{CrashKind, LogConfig};
use millrace_types::{BrokerId, Instant, Offset};

use crate::call::{Acks, PartitionAnswer};
use crate::settings::Replication;
use crate::testing::{Cluster, batch, records};
use crate::{FORCE_TIMEOUT, ForceRefusal, ForceResult, ReplicaEvent, TargetVoters};

pub(super) fn broker(cluster: &Cluster, at: usize) -> BrokerId {
    cluster.replica(at).consensus().me().key.broker
}

/// Asks broker `at` to force a configuration of `voters`, and waits for the result.
pub(super) fn force(cluster: &mut Cluster, at: usize, voters: &[BrokerId]) -> Result<ForceResult, ForceRefusal> {
    let before = cluster.forced.len();
    cluster.step(at, ReplicaEvent::Force { token: 7, voters: voters.to_vec() });
    for _ in 0..100 {
        if cluster.forced.len() > before {
            break;
        }
        cluster.run(10);
    }
    assert_eq!(cluster.forced.len(), before + 1, "it is answered once");
    cluster.forced[before].clone()
}

fn write(cluster: &mut Cluster, value: &str) -> Offset {
    let at = cluster.leader().expect("a leader");
    let token = cluster.produce(at, batch(&[value]), Acks::All, Instant::NEVER);
    cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&token));
    match cluster.answers.remove(&token) {
        Some(PartitionAnswer::Produced { base_offset, .. }) => base_offset,
        other => panic!("{other:?}"),
    }
}

pub(super) fn wait_out(cluster: &mut Cluster) {
    cluster.run(u64::try_from(FORCE_TIMEOUT.as_millis()).expect("small") + 2_000);
}

#[test]
fn the_survivor_leads_alone_and_a_voter_that_comes_back_follows_it() {
    let mut cluster = Cluster::led(1, 3, LogConfig::default(), 1);
    for n in 0..3 {
        write(&mut cluster, &format!("all {n}"));
    }
    let survivor = cluster.leader().expect("a leader");
    let lost: Vec<usize> = (0..3).filter(|at| *at != survivor).collect();
    let me = broker(&cluster, survivor);
    let gone = broker(&cluster, lost[1]);
    assert_eq!(force(&mut cluster, survivor, &[me]), Err(ForceRefusal::Led(me)));

    // Isolate `survivor`, so that the two `lost` brokers acknowledge a record without it. Forcing the configuration
    // later discards that record.
    cluster.isolate(survivor, false);
    cluster.run_until("the two go on", |cluster| {
        cluster.leader().is_some_and(|at| at != survivor && cluster.view(at).reports_latest())
    });
    let given_up = write(&mut cluster, "given up");
    for at in lost.iter() {
        cluster.crash(*at, CrashKind::Process);
    }
    cluster.isolate(survivor, true);
    cluster.run(1_000);
    assert!(matches!(force(&mut cluster, survivor, &[me]), Err(ForceRefusal::Recent(_))));
    wait_out(&mut cluster);
    assert_eq!(force(&mut cluster, survivor, &[gone]), Err(ForceRefusal::NotNamed(me)));
    assert_eq!(force(&mut cluster, survivor, &[me, BrokerId(99)]), Err(ForceRefusal::Unknown(BrokerId(99))));
    let forced = force(&mut cluster, survivor, &[me]).expect("forced");
    assert_eq!((forced.generation, &forced.voters[..], forced.log_end), (1, &[me][..], given_up));
    cluster.run_until("it leads", |cluster| cluster.leader() == Some(survivor));
    assert_eq!(write(&mut cluster, "alone"), given_up);
    assert_eq!(force(&mut cluster, survivor, &[me]), Err(ForceRefusal::Led(me)));

    // The two lost brokers return. They are a majority of their old configuration, and hold the acknowledged record
    // "given up", which the survivor lacks. They must still follow the survivor, and replace that record with the
    // survivor's record "alone".
    for at in lost.iter() {
        cluster.start(*at);
    }
    cluster.update_sessions();
    cluster.move_to(&[0, 1, 2], 1);
    cluster.run_until("all are voters again", |cluster| cluster.are_members(&[0, 1, 2]) && cluster.leader().is_some());
    cluster.run_until("agreement", Cluster::agree);
    for at in 0..3 {
        let view = cluster.view(at);
        assert_eq!(records(&view, view.log.log_end()).get(&given_up).map(String::as_str), Some("alone"), "broker {at}");
        assert_eq!(cluster.replica(at).consensus().configuration().id.generation, 1);
    }
    assert!(write(&mut cluster, "all again") > given_up);
}

#[test]
fn a_reachable_voter_is_not_left_out_and_the_longest_log_leads() {
    let mut cluster = Cluster::led(2, 5, LogConfig::default(), 1);
    write(&mut cluster, "all");
    let leader = cluster.leader().expect("a leader");
    let stale = (0..5).find(|at| *at != leader).expect("another");
    cluster.isolate(stale, false);
    let last = write(&mut cluster, "all but one");
    let others: Vec<usize> = (0..5).filter(|at| ![leader, stale].contains(at)).collect();
    for at in others.iter() {
        cluster.crash(*at, CrashKind::Process);
    }
    // Wait for the leader to resign. Otherwise the stale replica would catch up from it.
    cluster.run(3_000);
    cluster.isolate(stale, true);
    wait_out(&mut cluster);
    let me = broker(&cluster, stale);
    let other = broker(&cluster, leader);
    assert_eq!(force(&mut cluster, stale, &[me]), Err(ForceRefusal::LeftOut(other)));
    // Force both reachable brokers as voters. The request goes to `stale`, but the old leader has the longer log and
    // must win the election.
    let voters = [me, other];
    let first = force(&mut cluster, stale, &voters).expect("forced");
    assert_eq!(first.log_end, last, "the log of the stale replica");
    cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
    assert_eq!(cluster.leader(), Some(leader), "the replica with more records");
    assert!(write(&mut cluster, "two") > last);
}

#[test]
fn recovering_by_hand_waits_for_the_operator_and_has_one() {
    use millrace_raft::UncleanRecovery;
    let config = LogConfig { flush_messages: i64::MAX.unsigned_abs(), ..LogConfig::default() };
    let mut cluster = Cluster::led(3, 3, config, 1);
    let replication = Replication { unclean_recovery: UncleanRecovery::Manual, ..Replication::default() };
    cluster.configure(replication);
    write(&mut cluster, "volatile");
    for at in 0..3 {
        cluster.crash(at, CrashKind::Power);
    }
    for at in 0..3 {
        cluster.start(at);
    }
    cluster.update_sessions();
    cluster.configure(replication);
    wait_out(&mut cluster);
    assert_eq!(cluster.leader(), None, "no voter is sure of what was acknowledged");
    let voters: Vec<BrokerId> = (0..3).map(|at| broker(&cluster, at)).collect();
    assert_eq!(force(&mut cluster, 0, &voters).expect("forced").generation, 1);
    cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
    write(&mut cluster, "on");
}

#[test]
fn the_target_of_a_move_continues_if_the_only_replica_is_wiped() {
    for has_begun in [false, true] {
        let mut cluster = Cluster::with_spares(4, 1, 2, None, LogConfig::default(), 1);
        cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
        write(&mut cluster, "copied");
        if !has_begun {
            cluster.wipe(0);
        }
        cluster.move_to(&[1, 2], 1);
        if has_begun {
            cluster.run_until("a copy", |cluster| cluster.view(1).log.log_end() == 1);
            cluster.wipe(0);
        }
        wait_out(&mut cluster);
        let voters = [1, 2].map(|at| broker(&cluster, at));
        assert_eq!(force(&mut cluster, 2, &voters), Err(ForceRefusal::NotHere), "the replica may be merely down");
        let keys = [1, 2].map(|at| Voter { key: cluster.replica(at).consensus().me().key, role: VoterRole::Data });
        let target = TargetVoters { voters: keys.to_vec(), epoch: Some(1), is_source_lost: true, kept_copies: 0 };
        for at in [1, 2] {
            cluster.step(at, ReplicaEvent::Target(target.clone()));
        }
        assert_eq!(force(&mut cluster, 2, &voters[1..]), Err(ForceRefusal::LeftOut(voters[0])));
        force(&mut cluster, 2, &voters).expect("forced");
        cluster.run_until("the move ends", |cluster| cluster.reached.contains(&1));
        assert_eq!(write(&mut cluster, "next"), Offset::from(has_begun));
    }
}
