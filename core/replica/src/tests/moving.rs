//! A partition moves to other brokers, one replica after the other. No acknowledged record is lost. The old replicas
//! are removed once they are no longer members.

use millrace_raft::{FlushMode, RoleKind, Voter, VoterRole};
use millrace_storage::{CrashKind, LogConfig};
use millrace_types::{ErrorCode, Instant};

use crate::call::{Acks, PartitionAnswer};
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{Cluster, batch};
use crate::{ReplicaEvent, TargetVoters};

fn config() -> LogConfig {
    LogConfig { segment_bytes: 1 << 20, retention_ms: -1, ..LogConfig::default() }
}

/// Creates three brokers with an elected leader, plus `spares` brokers without a replica.
fn fixture(seed: u64, spares: usize) -> Cluster {
    let mut cluster = Cluster::with_spares(seed, 3, spares, None, config(), 2);
    lead(&mut cluster);
    cluster
}

fn lead(cluster: &mut Cluster) {
    cluster.run_until("a leader", |cluster| cluster.leader().is_some_and(|at| cluster.view(at).reports_latest()));
}

/// A producer with acks=all that writes while the cluster runs, and keeps writing after a retriable error.
#[derive(Default)]
struct Writer {
    sent: usize,
    waiting: Option<(u64, String)>,
    acknowledged: Vec<String>,
}

impl Writer {
    fn go_on(&mut self, cluster: &mut Cluster) {
        if let Some((token, value)) = self.waiting.take() {
            match cluster.answers.remove(&token) {
                Some(PartitionAnswer::Produced { .. }) => self.acknowledged.push(value),
                Some(PartitionAnswer::Failed(code)) => assert!(
                    matches!(
                        code,
                        ErrorCode::NotLeaderOrFollower
                            | ErrorCode::NotEnoughReplicas
                            | ErrorCode::NotEnoughReplicasAfterAppend
                            | ErrorCode::RequestTimedOut
                    ),
                    "{code:?}"
                ),
                Some(other) => panic!("{other:?}"),
                // A replica that has crashed never answers. To avoid waiting for ever on such a request, the writer
                // does not wait for every eighth record.
                None if self.sent % 8 == 7 => {}
                None => self.waiting = Some((token, value)),
            }
        }
        if self.waiting.is_none()
            && let Some(at) = cluster.leader()
        {
            self.sent += 1;
            let value = format!("record {}", self.sent);
            let token = cluster.produce(at, batch(&[&value]), Acks::All, Instant::NEVER);
            self.waiting = Some((token, value));
        }
    }

    /// Keeps writing until `reached` returns true. Panics after 20 s of simulated time.
    fn until(&mut self, cluster: &mut Cluster, what: &str, reached: impl Fn(&Cluster) -> bool) {
        for _ in 0..2_000 {
            self.go_on(cluster);
            cluster.run(10);
            if reached(cluster) {
                return;
            }
        }
        let members: Vec<_> = (cluster.nodes.iter())
            .map(|node| node.replica.as_ref().map(|replica| replica.consensus().configuration().clone()))
            .collect();
        panic!("never comes: {what}: {members:?}");
    }

    /// Completes the move to the spare brokers 3 to 5. Checks that they hold all acknowledged records, and that the
    /// replicas on brokers 0 to 2 are removed.
    fn ends_on_the_spares(&mut self, cluster: &mut Cluster) {
        self.until(cluster, "the target", |cluster| cluster.reached.last() == Some(&1));
        cluster.finish_move();
        self.until(cluster, "the others are removed", |cluster| are_gone(cluster, &[0, 1, 2]));
        cluster.run_until("agreement", Cluster::agree);
        for at in 3..6 {
            self.check(cluster, at);
        }
    }

    /// Checks that a replica has all acknowledged records, in their order.
    fn check(&self, cluster: &Cluster, at: usize) {
        let held = cluster.values(at);
        let mut rest = held.iter();
        for value in &self.acknowledged {
            assert!(rest.any(|one| one == value), "{value} is lost or out of its order at {at}");
        }
    }
}

fn are_gone(cluster: &Cluster, brokers: &[usize]) -> bool {
    brokers.iter().all(|at| cluster.nodes[*at].retired && !cluster.nodes[*at].storage.has_data(cluster.partition))
}

#[test]
fn all_replicas_move_while_records_are_written() {
    for seed in 1..=5 {
        let mut cluster = fixture(seed, 3);
        let mut writer = Writer::default();
        writer.until(&mut cluster, "records", |cluster| cluster.values(0).len() > 20);
        cluster.move_to(&[3, 4, 5], 7);
        writer.until(&mut cluster, "the target", |cluster| cluster.reached == [7]);
        assert!((0..3).all(|at| cluster.runs(at) && cluster.nodes[at].storage.has_data(cluster.partition)));
        assert!(cluster.leader().is_some_and(|at| at >= 3), "a removed replica does not lead");
        cluster.finish_move();
        writer.until(&mut cluster, "the others are removed", |cluster| are_gone(cluster, &[0, 1, 2]));
        let written = writer.acknowledged.len();
        cluster.run(2_000);
        assert_eq!(cluster.reached, [7], "it is reported once");
        writer.until(&mut cluster, "agreement", |cluster| cluster.are_members(&[3, 4, 5]));
        cluster.run_until("agreement", Cluster::agree);
        for at in 3..6 {
            writer.check(&cluster, at);
        }
        // After a restart the replicas must take the members from their hard state, not from the initial configuration.
        for at in 3..6 {
            cluster.crash(at, CrashKind::Power);
        }
        for at in 3..6 {
            cluster.start(at);
        }
        lead(&mut cluster);
        assert!(cluster.are_members(&[3, 4, 5]));
        for at in 3..6 {
            writer.check(&cluster, at);
        }
        assert!(written > 20, "{written}");
    }
}

#[test]
fn no_produce_fails_while_the_number_of_replicas_changes() {
    for (seed, min_in_sync) in [(1, 2), (2, 2), (3, 3), (4, 3)] {
        let mut cluster = Cluster::with_spares(seed, 1, 2, None, config(), min_in_sync);
        lead(&mut cluster);
        let mut tokens = Vec::new();
        let mut was_short = false;
        for (epoch, target) in [(1, &[0, 1, 2][..]), (2, &[0][..])] {
            cluster.move_to(target, epoch);
            while cluster.reached.last() != Some(&epoch) {
                assert!(tokens.len() < 5_000, "seed {seed}: the target is not reached");
                let voters = (0..3).filter(|at| cluster.votes(*at)).count();
                was_short |= cluster.view(0).in_sync() < min_in_sync.min(voters);
                tokens.push(cluster.produce(0, batch(&["record"]), Acks::All, Instant::NEVER));
                cluster.run(1);
            }
            cluster.finish_move();
        }
        cluster.run_until("all answers", |cluster| tokens.iter().all(|token| cluster.answers.contains_key(token)));
        let failed = cluster.answers.values().find(|answer| !matches!(answer, PartitionAnswer::Produced { .. }));
        assert!(failed.is_none(), "seed {seed}: {failed:?}");
        assert!(was_short, "seed {seed}: no produce arrived between a promotion and the voter's next fetch");
    }
}

#[test]
fn a_leader_that_dies_in_the_middle_costs_nothing() {
    for seed in 1..=8 {
        let mut cluster = fixture(seed, 3);
        let mut writer = Writer::default();
        writer.until(&mut cluster, "records", |cluster| cluster.values(0).len() > 10);
        cluster.move_to(&[3, 4, 5], 1);
        for _ in 0..3 {
            let pause = cluster.rng.below(60);
            for _ in 0..pause / 10 + 1 {
                writer.go_on(&mut cluster);
                cluster.run(10);
            }
            let Some(dies) = cluster.leader() else { continue };
            cluster.crash(dies, if seed % 2 == 0 { CrashKind::Power } else { CrashKind::Process });
            writer.until(&mut cluster, "another leader", |cluster| {
                cluster.leader().is_some_and(|at| at != dies && cluster.view(at).reports_latest())
            });
            cluster.start(dies);
        }
        writer.ends_on_the_spares(&mut cluster);
    }
}

#[test]
fn a_move_that_is_called_off_goes_the_other_way() {
    for seed in 1..=4 {
        let mut cluster = fixture(seed, 3);
        let mut writer = Writer::default();
        writer.until(&mut cluster, "records", |cluster| cluster.values(0).len() > 10);
        cluster.move_to(&[3, 4, 5], 1);
        // Wait until broker 3 is a voter, then revert the half-done reassignment after a delay that varies with the
        // seed. An old voter may already have been removed by then.
        writer.until(&mut cluster, "a step", |cluster| cluster.votes(3));
        cluster.run(seed * 7);
        cluster.move_to(&[0, 1, 2], 2);
        writer.until(&mut cluster, "the way back", |cluster| cluster.reached.last() == Some(&2));
        cluster.finish_move();
        let begun: Vec<usize> = (3..6).filter(|at| cluster.runs(*at)).collect();
        writer.until(&mut cluster, "the others are removed", |cluster| {
            begun.iter().all(|at| !cluster.runs(*at)) && cluster.are_members(&[0, 1, 2])
        });
        cluster.run_until("agreement", Cluster::agree);
        for at in 0..3 {
            writer.check(&cluster, at);
        }
    }
}

#[test]
fn a_dead_target_delays_no_other_replica() {
    let mut cluster = fixture(3, 3);
    let mut writer = Writer::default();
    cluster.move_to(&[3, 4, 5], 1);
    cluster.crash(4, CrashKind::Power);
    writer.until(&mut cluster, "the others vote", |cluster| cluster.votes(3) && cluster.votes(5));
    for _ in 0..100 {
        writer.go_on(&mut cluster);
        cluster.run(20);
    }
    assert!(cluster.reached.is_empty(), "one is missing");
    assert_eq!((0..3).filter(|at| cluster.votes(*at)).count(), 1, "one of the old replicas stays in its place");
    cluster.start(4);
    writer.ends_on_the_spares(&mut cluster);
}

#[test]
fn a_dead_voter_is_replaced_without_another_vote_in_between() {
    let mut cluster = fixture(4, 1);
    cluster.write("before");
    let dead = (cluster.leader().expect("a leader") + 1) % 3;
    cluster.crash(dead, CrashKind::Power);
    lead(&mut cluster);
    let stay: Vec<usize> = (0..3).filter(|at| *at != dead).chain([3]).collect();
    cluster.move_to(&stay, 1);
    cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&1));
    cluster.finish_move();
    cluster.write("after");
    cluster.run_until("agreement", Cluster::agree);
    assert_eq!(cluster.values(3), ["before", "after"]);
    // The dead broker returns after the reassignment, and learns that it is no longer a member.
    cluster.start(dead);
    cluster.run_until("it is removed", |cluster| are_gone(cluster, &[dead]));
}

#[test]
fn a_replica_that_returns_after_all_it_knew_left_learns_of_it_from_the_leader() {
    let mut cluster = fixture(5, 3);
    cluster.write("before");
    let leader = cluster.leader().expect("a leader");
    let away = (leader + 1) % 3;
    cluster.crash(away, CrashKind::Process);
    cluster.move_to(&[3, 4, 5], 1);
    cluster.crash(away, CrashKind::Process);
    cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&1));
    cluster.finish_move();
    let others: Vec<usize> = (0..3).filter(|at| *at != away).collect();
    cluster.run_until("the others are removed", |cluster| are_gone(cluster, &others));
    cluster.start(away);
    cluster.run_until("it is removed, too", |cluster| are_gone(cluster, &[away]));
    assert!(cluster.are_members(&[3, 4, 5]));
}

#[test]
fn a_replica_outside_the_first_voters_neither_leads_nor_votes() {
    let mut cluster = fixture(6, 3);
    cluster.write("a");
    // Disconnect the new replicas (3 to 5) from the voters (0 to 2). They then receive no configuration, so they do not
    // know of each other either.
    for (old, new) in (0..3).flat_map(|old| (3..6).map(move |new| (old, new))) {
        cluster.link(old, new, false);
    }
    cluster.move_to(&[3, 4, 5], 1);
    let is_quiet = |cluster: &Cluster| {
        (3..6).all(|at| {
            let raft = cluster.replica(at).consensus();
            raft.role() == RoleKind::Unattached && raft.epoch() == 0 && raft.configuration().voters.is_empty()
        })
    };
    cluster.run(5_000);
    assert!(is_quiet(&cluster));
    for at in 3..6 {
        cluster.crash(at, CrashKind::Power);
    }
    for at in 3..6 {
        cluster.start(at);
    }
    for at in 0..3 {
        cluster.crash(at, CrashKind::Power);
    }
    cluster.run(5_000);
    assert!(is_quiet(&cluster), "nor after a restart without the others");
    for at in 0..3 {
        cluster.start(at);
    }
    lead(&mut cluster);
    cluster.heal();
    cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&1));
    assert!(cluster.values(4) == ["a"]);
}

/// Stale metadata tells a replica to stop and delete its data, although it is still a member. It must keep running.
fn a_member_that_is_to_retire() {
    let mut cluster = fixture(7, 0);
    cluster.write("a");
    let follower = (cluster.leader().expect("a leader") + 1) % 3;
    cluster.step(follower, ReplicaEvent::Retire(true));
    cluster.run(3_000);
    assert!(cluster.runs(follower), "its acknowledgements count");
    cluster.step(follower, ReplicaEvent::Retire(false));
    cluster.write("b");
    cluster.run_until("agreement", Cluster::agree);
    assert_eq!(cluster.values(follower), ["a", "b"]);
}

#[test]
fn a_member_retires_only_when_it_is_no_member_any_more() {
    a_member_that_is_to_retire();
}

/// The leader is reassigned away, so one of the target replicas must take over.
fn the_leader_moves() {
    let mut cluster = fixture(8, 1);
    cluster.write("a");
    let leader = cluster.leader().expect("a leader");
    let stay: Vec<usize> = (0..4).filter(|at| *at != leader).collect();
    cluster.move_to(&stay, 1);
    cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&1));
    assert_ne!(cluster.leader(), Some(leader));
}

#[test]
fn a_leader_that_retires_hands_over_first() {
    the_leader_moves();
}

/// A replica is removed with its records, then added back as a learner under the same leader, without a process
/// restart.
///
/// The leader must not count what the replica acknowledged before its removal. If `lost` is set, the leader's fetch
/// responses to the replica are dropped for a while. The replica then holds no records, and must not become a voter.
fn a_replica_comes_back(lost: bool) {
    let mut cluster = fixture(9, 1);
    cluster.write("a");
    let leader = cluster.leader().expect("a leader");
    let stays = (leader + 1) % 3;
    let back = (leader + 2) % 3;
    cluster.move_to(&[leader, stays, 3], 1);
    cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&1));
    cluster.finish_move();
    cluster.run_until("it is removed", |cluster| are_gone(cluster, &[back]));
    if lost {
        cluster.lost.push((leader, back, "FetchResponse"));
    }
    cluster.move_to(&[leader, stays, back], 2);
    if lost {
        cluster.run(5_000);
        assert!(!cluster.votes(back), "it holds nothing");
        cluster.lost.clear();
    }
    cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&2));
    assert_eq!(cluster.leader(), Some(leader));
    cluster.finish_move();
    cluster.write("b");
    cluster.run_until("the third is removed", |cluster| are_gone(cluster, &[3]));
    cluster.run_until("agreement", Cluster::agree);
    assert_eq!(cluster.values(back), ["a", "b"]);
}

#[test]
fn old_acknowledgements_of_a_replica_that_returns_do_not_count() {
    a_replica_comes_back(false);
    a_replica_comes_back(true);
}

#[test]
fn a_retired_replica_keeps_its_vote() {
    let mut cluster = fixture(10, 3);
    cluster.move_to(&[3, 4, 5], 1);
    cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&1));
    cluster.finish_move();
    cluster.run_until("the others are removed", |cluster| are_gone(cluster, &[0, 1, 2]));
    let epoch = cluster.view(cluster.leader().expect("a leader")).epoch();
    // Move the partition back to brokers 0 to 2 while the current voters (3 to 5) are down. The recreated replicas must
    // remember that they were removed, and must not elect a leader.
    for at in 3..6 {
        cluster.crash(at, CrashKind::Power);
    }
    cluster.move_to(&[0, 1, 2], 2);
    cluster.run(5_000);
    for at in 0..3 {
        let raft = cluster.replica(at).consensus();
        assert_eq!(raft.role(), RoleKind::Unattached);
        assert!(raft.is_outside() && raft.configuration().id.version > 1, "{:?}", raft.configuration());
        assert!(raft.epoch() > 0 && raft.epoch() <= epoch, "epoch {} of {epoch}", raft.epoch());
    }
    for at in 3..6 {
        cluster.start(at);
    }
    cluster.run_until("the target", |cluster| cluster.reached.last() == Some(&2));
}

#[test]
fn a_lost_replica_makes_way_for_the_broker_of_the_witness_and_records_need_as_many_copies() {
    for (min_in_sync, kept_copies) in [(1, 2), (2, 2), (2, 0)] {
        let mut cluster = Cluster::with_witness(3, 3, Some(2), config(), min_in_sync);
        lead(&mut cluster);
        cluster.write("a");
        let leader = cluster.leader().expect("a leader");
        let voter = |at: usize| Voter { key: cluster.nodes[at].storage.me().key, role: VoterRole::Data };
        let voters = vec![voter(leader), voter(2)];
        let target = TargetVoters { voters, epoch: Some(1), is_source_lost: false, kept_copies };
        cluster.crash(1 - leader, CrashKind::Power);
        cluster.run(2_000);
        cluster.step(leader, ReplicaEvent::Target(target));
        cluster.run(2_000);
        assert!(cluster.votes(1 - leader) && cluster.votes(2), "a restart is awaited");
        cluster.run(10_000);
        assert_eq!([cluster.votes(1 - leader), cluster.votes(2)], [kept_copies == 0; 2]);
        let token = cluster.produce(leader, batch(&["b"]), Acks::All, Instant::NEVER);
        cluster.run(1_000);
        assert_eq!(matches!(cluster.answers.get(&token), Some(PartitionAnswer::Produced { .. })), min_in_sync == 1);
    }
}

#[test]
fn the_only_voter_of_a_move_keeps_cached_records_across_a_power_cut() {
    for seed in 0..5 {
        let cached = LogConfig { flush_messages: 1_000, ..config() };
        let mut cluster = Cluster::with_witness(seed, 3, Some(2), cached, 1);
        lead(&mut cluster);
        for value in ["a", "b"] {
            cluster.write(value);
        }
        let leader = cluster.leader().expect("a leader");
        let voter = |at: usize| Voter { key: cluster.nodes[at].storage.me().key, role: VoterRole::Data };
        let settled = TargetVoters::from(vec![voter(leader), voter(2)]);
        let moving = TargetVoters { epoch: Some(1), kept_copies: 2, ..settled.clone() };
        cluster.crash(1 - leader, CrashKind::Power);
        cluster.step(leader, ReplicaEvent::Target(moving.clone()));
        cluster.run(14_000);
        assert!(!cluster.votes(1 - leader) && !cluster.votes(2));
        cluster.write("c");
        cluster.crash(leader, CrashKind::Power);
        cluster.start(leader);
        lead(&mut cluster);
        assert_eq!(cluster.view(leader).log.log_end(), 3, "seed {seed}");
        for (target, flush) in [(moving, FlushMode::Durable), (settled, FlushMode::PageCache)] {
            cluster.step(leader, ReplicaEvent::Target(target));
            assert_eq!(cluster.replica(leader).settings().flush, flush);
        }
    }
}

#[test]
fn broken_rules_of_moves_are_noticed() {
    let cached: fn() = the_only_voter_of_a_move_keeps_cached_records_across_a_power_cut;
    assert_noticed("the_only_voter_of_a_move_flushes", &[(Mutation::CacheAloneInMove, cached)]);
    let alone: fn() = a_lost_replica_makes_way_for_the_broker_of_the_witness_and_records_need_as_many_copies;
    assert_noticed("a_move_keeps_the_minimum_of_copies", &[(Mutation::AcknowledgeAloneInMove, alone)]);
    type Raft = millrace_raft::mutation::Mutation;
    assert_noticed(
        "a_member_retires_only_when_it_is_no_member_any_more",
        &[(Mutation::RetireInside, a_member_that_is_to_retire)],
    );
    assert_noticed("a_leader_that_retires_hands_over_first", &[(Mutation::LeaveWithoutHandingOver, the_leader_moves)]);
    let name = "old_acknowledgements_of_a_replica_that_returns_do_not_count";
    let story: fn() = || a_replica_comes_back(true);
    story();
    millrace_raft::mutation::assert_noticed(name, &[(Raft::CountBeforeJoining, story), (Raft::PromoteBehind, story)]);
}
