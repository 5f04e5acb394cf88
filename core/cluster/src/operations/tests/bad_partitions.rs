//! Tests that partitions which cannot move hold up no others, in each operation that moves replicas.

use std::collections::BTreeSet;

use millrace_metadata::membership::{Ended, OperationKind};
use millrace_metadata::moves::moving;
use millrace_metadata::{AlterReassignments, Command, ReassignPartition};
use millrace_replica::SpaceReport;
use millrace_types::BrokerId;

use super::world::{LOST_MS, World, tp};
use super::{decommission, outcomes, room, waits_for};
use crate::mutation::{Mutation, assert_noticed};

const PARTITIONS: i32 = 40;
const LOST: BrokerId = BrokerId(2);
const REBALANCE: OperationKind = OperationKind::Rebalance { replicas: None };

/// The operations that move replicas. A heal begins by itself.
const OPERATIONS: [OperationKind; 5] = [
    OperationKind::Heal { broker: LOST, start: 1 },
    decommission(2),
    OperationKind::Replace { old: LOST, new: BrokerId(5) },
    REBALANCE,
    OperationKind::Rebalance { replicas: Some(4) },
];

/// The reasons why a partition cannot move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    OnlyReplica,
    TooFewBrokers,
    ClientsMove,
    NoLeader,
    LeaderLostInMove,
    DiskFullInMove,
    StallInMove,
}

/// Each fault, with the words by which the progress names it.
const FAULTS: [(Fault, &str); 7] = [
    (Fault::OnlyReplica, "has no leader"),
    (Fault::TooFewBrokers, "Too few reachable brokers"),
    (Fault::ClientsMove, "has come no closer"),
    (Fault::NoLeader, "has no leader"),
    (Fault::LeaderLostInMove, "has no leader"),
    (Fault::DiskFullInMove, "lacks disk space"),
    (Fault::StallInMove, "has come no closer"),
];

fn reassign(world: &mut World, numbers: &BTreeSet<i32>, to: &[i32]) {
    let replicas = Some(to.iter().copied().map(BrokerId).collect::<Vec<_>>());
    let wanted = |at: &i32| ReassignPartition { topic: "t".to_owned(), partition: *at, replicas: replicas.clone() };
    let partitions = numbers.iter().map(wanted).collect();
    world.command(1, Command::AlterReassignments(AlterReassignments { partitions, allow_factor_change: true }));
    world.run(200);
}

/// Begins the operation with `fault`, and returns the partitions that have it. They are enough to take all places.
fn begin_with(world: &mut World, kind: OperationKind, fault: Fault) -> BTreeSet<i32> {
    let mut bad: BTreeSet<i32> = (0..6).collect();
    match fault {
        Fault::OnlyReplica => reassign(world, &bad, &[2]),
        Fault::TooFewBrokers => reassign(world, &bad, &[1, 2, 3, 4, 5]),
        Fault::ClientsMove => {
            world.stalled.clone_from(&bad);
            reassign(world, &bad, &[1, 3, 4]);
        }
        Fault::NoLeader => world.leaderless.clone_from(&bad),
        Fault::LeaderLostInMove | Fault::DiskFullInMove | Fault::StallInMove => world.finishes_moves = false,
    }
    world.set_down(2, kind.leaving().is_some() || fault == Fault::OnlyReplica);
    match kind {
        OperationKind::Heal { .. } => world.run(LOST_MS + 1_000),
        _ => world.begin(kind, None),
    }
    world.run(2_000);
    if !std::mem::replace(&mut world.finishes_moves, true) {
        bad = moving(&world.image).map(|(at, ..)| at.partition).collect();
        assert!(bad.len() >= 4);
    }
    let full = SpaceReport { waiting: 1, named: bad.iter().map(|at| (tp(*at), 1)).collect(), ..room(0) };
    match fault {
        Fault::LeaderLostInMove => world.leaderless.clone_from(&bad),
        Fault::DiskFullInMove => world.space = [(4, full.clone()), (5, full)].into(),
        Fault::StallInMove => world.stalled.clone_from(&bad),
        _ => {}
    }
    world.publish();
    bad
}

/// Whether the operation has reached its aim for all partitions except the `bad` ones.
fn has_done_the_rest(world: &World, kind: OperationKind, bad: &BTreeSet<i32>) -> bool {
    let all = (0..).zip(&world.image.topic("t").unwrap().partitions);
    let mut good = all.filter(|(at, _)| !bad.contains(at)).map(|(_, known)| known);
    match kind {
        OperationKind::Rebalance { replicas: Some(count) } => good.all(|one| one.replicas.len() == usize::from(count)),
        OperationKind::Rebalance { .. } => good.filter(|one| one.replicas.iter().any(|id| id.0 > 3)).count() > 20,
        _ => good.all(|one| one.replicas.len() == 3 && !one.replicas.contains(&LOST)),
    }
}

#[test]
fn each_operation_moves_all_that_it_can_names_the_rest_and_ends_after_the_remedy() {
    for (kind, (fault, words)) in OPERATIONS.into_iter().flat_map(|kind| FAULTS.map(|fault| (kind, fault))) {
        let is_heal = matches!(kind, OperationKind::Heal { .. });
        // An operator's removal is refused for too few brokers. For a rebalance, a lost broker would begin a heal.
        if (fault == Fault::TooFewBrokers && !is_heal) || (fault == Fault::OnlyReplica && kind.leaving().is_none()) {
            continue;
        }
        println!("{kind:?} with {fault:?}");
        let mut world = World::new(&[""; 5], PARTITIONS);
        let bad = begin_with(&mut world, kind, fault);
        world.run(45_000);
        assert!(has_done_the_rest(&world, kind, &bad));
        if kind == REBALANCE && matches!(fault, Fault::NoLeader | Fault::ClientsMove) {
            assert_eq!(outcomes(&world), [Ended::Done], "it needs no particular partition");
            continue;
        }
        let is_left_to_client = fault == Fault::ClientsMove && kind.leaving().is_none();
        let cause = waits_for(&world, 1);
        assert!(cause.contains(if is_left_to_client { "has not moved yet" } else { words }), "{cause}");
        assert!(bad.iter().any(|at| cause.contains(&format!("t-{at}"))), "{cause}");

        world.stalled.clear();
        world.leaderless.clear();
        world.space = [(4, room(1_000)), (5, room(1_000))].into();
        world.set_down(2, kind.leaving().is_some() && fault != Fault::OnlyReplica);
        if fault == Fault::TooFewBrokers {
            reassign(&mut world, &bad, &[1, 3, 4]);
        }
        world.run(10_000);
        let has_returned = is_heal && fault == Fault::OnlyReplica;
        assert_eq!(outcomes(&world), [if has_returned { Ended::Cancelled } else { Ended::Done }]);
    }
}

/// A broker is lost while another has a full disk. Their common partitions outnumber the open moves of a broker.
#[test]
fn partitions_without_a_majority_in_sync_leave_places_for_the_others() {
    for kind in OPERATIONS.into_iter().filter(|kind| kind.leaving().is_some()) {
        let mut world = World::new(&[""; 5], PARTITIONS);
        let bad: BTreeSet<i32> = (0..PARTITIONS).filter(|at| !(18..22).contains(at)).collect();
        world.lagging.clone_from(&bad);
        world.set_down(2, true);
        match kind {
            OperationKind::Heal { .. } => world.run(LOST_MS + 1_000),
            _ => world.begin(kind, None),
        }
        world.run(25_000);
        assert!(has_done_the_rest(&world, kind, &bad), "{kind:?}");
        let cause = waits_for(&world, 1);
        assert!(cause.contains("has too few replicas in sync") && cause.contains("and 31 more"), "{cause}");

        world.lagging.clear();
        world.publish();
        world.run(15_000);
        assert_eq!(outcomes(&world), [Ended::Done]);
    }
}

#[test]
fn moves_that_are_begun_in_vain_are_noticed() {
    assert_noticed(
        "moves_that_are_begun_in_vain_are_noticed",
        &[(Mutation::MoveWithoutMajority, partitions_without_a_majority_in_sync_leave_places_for_the_others)],
    );
}

/// The heal of broker 2 waits for the only replica of partition 0.
fn with_waiting_heal(brokers: usize) -> World {
    let mut world = World::new(&vec![""; brokers], 12);
    reassign(&mut world, &[0].into(), &[2]);
    world.set_down(2, true);
    world.run(LOST_MS + 5_000);
    assert_eq!(world.held_by(2), 1);
    world
}

#[test]
fn a_heal_that_waits_does_not_prevent_the_next() {
    let mut world = with_waiting_heal(5);
    world.set_down(3, true);
    world.run(LOST_MS + 5_000);
    assert_eq!((outcomes(&world), world.held_by(3)), (vec![Ended::Done], 0));
}

#[test]
fn a_heal_that_waits_does_not_hold_up_a_rebalance() {
    let mut world = with_waiting_heal(7);
    world.begin(REBALANCE, None);
    world.run(LOST_MS + 5_000);
    assert_eq!(outcomes(&world), [Ended::Done]);
    assert!(world.held_by(1) < 8, "{}", world.held_by(1));
}

#[test]
fn a_partition_that_returns_to_the_lost_broker_is_moved_although_another_waits() {
    let mut world = World::new(&[""; 5], 12);
    reassign(&mut world, &[0].into(), &[2]);
    world.stalled.insert(1);
    reassign(&mut world, &[1].into(), &[1, 3, 4]);
    world.set_down(2, true);
    world.run(LOST_MS + 5_000);
    let partitions = vec![ReassignPartition { topic: "t".to_owned(), partition: 1, replicas: None }];
    world.command(1, Command::AlterReassignments(AlterReassignments { partitions, allow_factor_change: true }));
    world.stalled.clear();
    world.run(10_000);
    assert_eq!(world.held_by(2), 1);
}
