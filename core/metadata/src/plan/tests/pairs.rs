//! Tests that a partition with two replicas gets a witness, however it came to have two.

use super::*;
use crate::command::{AlterReassignments, CreatePartitions, NewPartitions, ReassignPartition};
use crate::entry::{Change, Entry};
use crate::image::tests::broker;
use crate::membership::OperationKind::{Decommission, Heal, Rebalance, Replace};
use crate::membership::{FEATURE_LEVEL, MembershipChange, MembershipCommand};
use crate::moves::{MAX_MOVES_PER_COMMAND, UnreachableBrokers, moving};
use crate::mutation::{Mutation, assert_noticed};
use crate::plan::create_topics::Draft;
use crate::{Broker, CONSUMER_OFFSETS};

fn set_level(cluster: &mut Cluster, level: u16) {
    apply(&mut cluster.image, &Entry::new(vec![Change::Membership(MembershipChange::SetFeature(level))])).unwrap();
}

fn join(cluster: &mut Cluster, broker: Broker) {
    apply(&mut cluster.image, &Entry::new(vec![Change::RegisterBroker(broker)])).unwrap();
}

fn with_pairs(brokers: i32, partitions: i32, config: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::new(brokers, config);
    set_level(&mut cluster, FEATURE_LEVEL);
    cluster.create_one(topic("t", partitions, 2)).unwrap();
    cluster
}

fn reassign(cluster: &mut Cluster, to: &[i32]) {
    let partitions = vec![ReassignPartition { topic: "t".to_owned(), partition: 0, replicas: Some(ids(to)) }];
    cluster.run(Command::AlterReassignments(AlterReassignments { partitions, allow_factor_change: true }));
}

fn grow(cluster: &mut Cluster, count: i32, assignments: Option<Vec<Vec<BrokerId>>>) {
    let topics = vec![NewPartitions { name: "t".to_owned(), count, assignments }];
    cluster.run(Command::CreatePartitions(CreatePartitions { topics, validate_only: false }));
    assert_eq!(cluster.image.topic("t").unwrap().partition_count(), count);
}

/// Adds witnesses once, and returns the number of partitions that are left with two voters.
fn mend(cluster: &mut Cluster) -> usize {
    cluster.operate(MembershipCommand::AddWitnesses).unwrap();
    cluster.reach_targets();
    cluster.assignments("t").iter().filter(|one| one.hosts().count() == 2).count()
}

#[test]
fn every_new_pair_has_a_witness_even_while_the_third_broker_is_down() {
    for down in [ids(&[]), ids(&[3])] {
        let factors = [("default.replication.factor", "2"), ("offsets.topic.replication.factor", "2")];
        let mut cluster = with_pairs(3, 1, &factors);
        cluster.image = cluster.image.with_unreachable(down.into_iter().collect());
        cluster.create_one(NewTopic::with_defaults("automatic")).unwrap();
        cluster.create_one(NewTopic { assignments: vec![(0, ids(&[1, 2]))], ..NewTopic::with_defaults("a") }).unwrap();
        cluster.run(Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() });
        grow(&mut cluster, 3, None);
        grow(&mut cluster, 4, Some(vec![ids(&[2, 1])]));
        // Restored and adopted topics take this path.
        let (copy, _) = Draft::of_copies(&cluster.image).create(&mut cluster.ids, topic("c", 3, 2)).unwrap();
        for placed in cluster.image.topics().flat_map(|one| &one.partitions).chain(&copy.partitions) {
            assert_eq!((placed.replicas.len(), placed.hosts().count()), (2, 3), "{placed:?}");
        }
    }
}

#[test]
fn witnesses_that_wait_for_a_lost_broker_do_not_hold_up_the_others() {
    let mut cluster = with_pairs(2, 2 * i32::try_from(MAX_MOVES_PER_COMMAND).unwrap(), &[]);
    join(&mut cluster, broker(3));
    cluster.operate(MembershipCommand::AddWitnesses).unwrap();
    join(&mut cluster, broker(4));
    cluster.image = cluster.image.with_unreachable([BrokerId(3)].into());
    cluster.operate(MembershipCommand::AddWitnesses).unwrap();
    let placed = cluster.assignments("t").iter().filter(|one| one.target_witness() == Some(BrokerId(4))).count();
    assert_eq!(placed, MAX_MOVES_PER_COMMAND);
}

#[test]
fn a_witness_follows_each_move_and_undoes_none() {
    let mut cluster = with_pairs(3, 1, &[]);
    for to in [&[1][..], &[1, 2], &[1, 2, 3], &[2, 3], &[1, 3], &[3]] {
        reassign(&mut cluster, to);
        mend(&mut cluster);
        assert_eq!((mend(&mut cluster), cluster.assignments("t").remove(0).replicas), (0, ids(to)));
    }
    cluster.image = cluster.image.with_unreachable([BrokerId(2)].into());
    reassign(&mut cluster, &[3, 1]);
    assert_eq!(cluster.assignments("t")[0].target_witness(), None, "the move does not wait for broker 2");
}

#[test]
fn a_witness_during_a_move_is_noticed() {
    assert_noticed(
        "a_witness_during_a_move_is_noticed",
        &[(Mutation::WitnessDuringMove, a_witness_follows_each_move_and_undoes_none)],
    );
}

#[test]
fn earlier_pairs_get_witnesses_in_batches_after_the_finalization() {
    let mut cluster = Cluster::new(3, &[]);
    set_level(&mut cluster, 3);
    cluster.create_one(topic("t", 300, 2)).unwrap();
    assert_eq!(mend(&mut cluster), 300);
    set_level(&mut cluster, FEATURE_LEVEL);
    cluster.image = cluster.image.with_unreachable([BrokerId(3)].into());
    assert_eq!(mend(&mut cluster), 300, "each pair needs broker 3");
    cluster.image = cluster.image.with_unreachable([].into());
    for _ in 0..2 {
        cluster.operate(MembershipCommand::AddWitnesses).unwrap();
        assert_eq!(moving(&cluster.image).count(), MAX_MOVES_PER_COMMAND);
    }
    grow(&mut cluster, 301, None);
    cluster.reach_targets();
    assert_eq!(mend(&mut cluster), 0);
    assert_eq!(mend(&mut with_pairs(3, 2, &[("witness.placement", "dedicated")])), 2);
}

#[test]
fn pairs_have_witnesses_until_two_brokers_are_left() {
    let mut cluster = with_pairs(4, 12, &[]);
    join(&mut cluster, broker(5));
    let leave = |id| Decommission { broker: BrokerId(id), reduce_replicas: false };
    for (kind, bare) in [(Replace { old: BrokerId(4), new: BrokerId(5) }, 0), (leave(5), 0), (leave(3), 12)] {
        cluster.begin(kind).unwrap();
        cluster.execute();
        assert_eq!(mend(&mut cluster), bare, "{kind:?}");
    }
}

#[test]
fn the_replica_of_a_lost_broker_does_not_displace_the_witness() {
    let mut cluster = with_pairs(4, 24, &[]);
    let number = cluster.begin(Decommission { broker: BrokerId(4), reduce_replicas: false }).unwrap();
    let moves = cluster.planned(number, UnreachableBrokers { avoided: [BrokerId(4)].into(), given_up: [].into() });
    assert!(moves.len() >= 6);
    for step in moves {
        let witness = cluster.image.topic("t").unwrap().assignment(step.partition).unwrap().witness.unwrap();
        assert!(!step.to.contains(&witness), "{step:?}");
    }
}

#[test]
fn a_rebalance_fills_a_new_rack_that_has_all_witnesses() {
    let mut cluster = with_pairs(2, 12, &[]);
    for id in 1..=3 {
        join(&mut cluster, Broker { rack: Some(format!("r{id}")), ..broker(id) });
    }
    assert_eq!(mend(&mut cluster), 0);
    cluster.begin(Rebalance { replicas: None }).unwrap();
    cluster.execute();
    assert!(cluster.image.topic("t").unwrap().partitions_on(BrokerId(3)).count() >= 6);
    assert_eq!(mend(&mut cluster), 0);
}

#[test]
fn a_stopped_broker_with_only_witnesses_can_be_unregistered() {
    for (spare, bare) in [(None, 6), (Some(4), 0)] {
        let mut cluster = with_pairs(2, 6, &[]);
        join(&mut cluster, broker(3));
        assert_eq!(mend(&mut cluster), 0);
        if let Some(id) = spare {
            join(&mut cluster, broker(id));
        }
        cluster.image = cluster.image.with_unreachable([BrokerId(3)].into());
        assert!(cluster.operate(MembershipCommand::Forget(BrokerId(2))).is_err(), "it has replicas");
        cluster.operate(MembershipCommand::Forget(BrokerId(3))).unwrap();
        cluster.execute();
        assert!(cluster.image.broker(BrokerId(3)).is_none());
        assert_eq!(mend(&mut cluster), bare);
    }
}

#[test]
fn a_default_witness_prevents_no_heal() {
    let mut cluster = with_pairs(4, 1, &[]);
    cluster.create_one(topic("four", 1, 4)).unwrap();
    join(&mut cluster, broker(5));
    mend(&mut cluster);
    let lost = cluster.assignments("four")[0].witness.unwrap();
    cluster.image = cluster.image.with_unreachable([lost].into());
    let start = cluster.image.start_of(lost).unwrap();
    cluster.begin(Heal { broker: lost, start }).unwrap();
}
