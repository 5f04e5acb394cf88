//! Tests of the rebalance that begins by itself (membership P11).

use std::sync::Arc;

use millrace_metadata::membership::{Ended, MembershipCommand, OperationKind};
use millrace_metadata::moves::moving;
use millrace_metadata::{
    AlterReassignments, Broker, Command, ConfigOperation, ConfigResource, ReassignPartition, ResourceChange, SetConfigs,
};
use millrace_raft::Conditions;
use millrace_replica::SpaceReport;
use millrace_types::{BrokerId, Random};

use super::world::World;
use super::{decommission, outcomes, waits_for};
use crate::mutation::{Mutation, assert_noticed};

const DELAY_MS: u64 = 20_000;
const MINUTE: u64 = 60_000;

fn switch(world: &mut World, is_on: bool) {
    let values = [
        ("auto.rebalance.enable", is_on.to_string()),
        ("auto.rebalance.delay.ms", DELAY_MS.to_string()),
        ("broker.lost.timeout", "-1".to_owned()),
    ];
    let operation = ConfigOperation::Replace(values.map(|(key, value)| (key.to_owned(), Some(value))).to_vec());
    let resources = vec![ResourceChange { resource: ConfigResource::Broker(None), operation }];
    world.command(1, Command::SetConfigs(SetConfigs { resources, validate_only: false }));
}

/// Brokers with disks of these `sizes`. The first three hold all 40 partitions.
fn grown(sizes: &[u64]) -> World {
    let mut world = World::new(&vec![""; sizes.len()], 40);
    let report = |size: &u64| SpaceReport { room: size << 40, capacity: size << 40, ..SpaceReport::default() };
    world.space = (1..).zip(sizes.iter().map(report)).collect();
    switch(&mut world, true);
    world
}

/// Five brokers, whose automatic rebalance has begun moves that do not finish.
fn rebalancing() -> World {
    let mut world = grown(&[1; 5]);
    world.finishes_moves = false;
    world.run(DELAY_MS + 2_000);
    assert!(is_running(&world) && moving(&world.image).next().is_some());
    world
}

fn is_running(world: &World) -> bool {
    world.image.membership().operations.values().any(|one| one.kind.is_automatic_rebalance())
}

fn begun(world: &World) -> usize {
    let ended = world.image.membership().ended.iter().filter(|one| one.operation.kind.is_automatic_rebalance());
    ended.count() + usize::from(is_running(world))
}

fn cancel_all(world: &mut World) {
    for number in world.image.membership().operations.keys().copied().collect::<Vec<_>>() {
        world.command(1, Command::Membership(MembershipCommand::Cancel(number)));
    }
}

fn restart(world: &mut World, id: i32) {
    let before = world.image.broker(BrokerId(id)).unwrap().clone();
    world.command(id, Command::RegisterBroker(Broker { incarnation: before.incarnation + 1, ..before }));
}

fn degrade(world: &World, is_drained: bool) {
    let conditions = Arc::new(Conditions { drained: is_drained.then_some(BrokerId(3)), ..Conditions::default() });
    world.sides.values().for_each(|side| side.directory.vitals().set_conditions(Arc::clone(&conditions)));
}

fn reassign(world: &mut World, replicas: Option<Vec<BrokerId>>) {
    let partitions = vec![ReassignPartition { topic: "t".to_owned(), partition: 39, replicas }];
    world.command(1, Command::AlterReassignments(AlterReassignments { partitions, allow_factor_change: true }));
}

/// Something to which an automatic rebalance gives way.
struct Disturbance {
    name: &'static str,
    /// Begins or continues it.
    apply: fn(&mut World),
    end: fn(&mut World),
}

const DISTURBANCES: [Disturbance; 7] = [
    Disturbance { name: "down", apply: |world| world.set_down(3, true), end: |world| world.set_down(3, false) },
    Disturbance { name: "restarts", apply: |world| restart(world, 2), end: |_| {} },
    Disturbance { name: "degraded", apply: |world| degrade(world, true), end: |world| degrade(world, false) },
    Disturbance { name: "off", apply: |world| switch(world, false), end: |world| switch(world, true) },
    Disturbance { name: "decommission", apply: |world| world.begin(decommission(2), None), end: cancel_all },
    Disturbance {
        name: "drain",
        apply: |world| world.begin(OperationKind::Drain { broker: BrokerId(2) }, None),
        end: cancel_all,
    },
    Disturbance {
        name: "move",
        apply: |world| reassign(world, Some([1, 4, 5].map(BrokerId).to_vec())),
        end: |world| reassign(world, None),
    },
];

impl Disturbance {
    fn last(&self, world: &mut World, ms: u64) {
        for _ in 0..ms / 5_000 {
            (self.apply)(world);
            world.run(5_000);
        }
    }
}

#[test]
fn a_grown_cluster_levels_itself_once_by_the_sizes_of_its_disks() {
    let mut world = grown(&[2, 2, 2, 1, 3]);
    world.run(DELAY_MS - 100);
    assert_eq!(begun(&world), 0);
    world.run(10 * MINUTE);
    assert_eq!(outcomes(&world), [Ended::Done]);
    for (id, fair) in (1..).zip([24, 24, 24, 12, 36]) {
        assert!(world.held_by(id).abs_diff(fair) <= 1, "broker {id} holds {}", world.held_by(id));
    }
    switch(&mut world, false);
    world.run(MINUTE);
    assert!(!world.has_timer());
}

#[test]
fn nothing_begins_while_a_broker_hides_the_size_of_its_disk() {
    let mut world = grown(&[1, 1, 1, 1, 0]);
    world.run(3 * DELAY_MS);
    assert_eq!(begun(&world), 0);
}

#[test]
fn nothing_begins_during_a_disturbance() {
    for disturbance in &DISTURBANCES {
        let mut world = grown(&[1; 5]);
        world.finishes_moves = false;
        disturbance.last(&mut world, 3 * DELAY_MS);
        assert_eq!(begun(&world), 0, "{}", disturbance.name);
    }
}

#[test]
fn it_gives_way_to_each_disturbance_and_resumes_afterwards() {
    for disturbance in &DISTURBANCES {
        let mut world = rebalancing();
        let name = disturbance.name;
        disturbance.last(&mut world, if name == "down" { 35_000 } else { 5_000 });
        assert_eq!(outcomes(&world), [Ended::Done], "{name}");
        assert!(moving(&world.image).all(|(.., known)| known.reassignment.as_ref().unwrap().operation != Some(1)));
        (disturbance.end)(&mut world);
        world.finishes_moves = true;
        world.run(3 * DELAY_MS);
        assert!(begun(&world) == 2 && world.held_by(5) >= 23, "{name}: {}", world.held_by(5));
    }
}

#[test]
fn a_short_gap_only_halts_it() {
    let mut world = rebalancing();
    world.set_down(3, true);
    world.finishes_moves = true;
    world.run(5_000);
    assert!(is_running(&world) && moving(&world.image).next().is_none());
    assert_eq!(waits_for(&world, 1), "It pauses while a broker is unreachable.");
    world.set_down(3, false);
    world.run(10_000);
    assert!(outcomes(&world) == [Ended::Done] && world.held_by(5) >= 23);
}

#[test]
fn an_operators_rebalance_takes_it_over_at_full_speed() {
    let mut world = rebalancing();
    let kind = OperationKind::Rebalance { replicas: Some(4) };
    world.begin(kind, None);
    let taken = &world.image.membership().operations[&1];
    assert_eq!((taken.kind, taken.bytes_per_second), (kind, None));
    world.finishes_moves = true;
    world.run(20_000);
    assert_eq!((outcomes(&world), (1..=5).map(|id| world.held_by(id)).sum()), (vec![Ended::Done], 160));
}

#[test]
fn a_cancellation_holds_until_the_setting_is_switched_off_and_on() {
    let mut world = rebalancing();
    cancel_all(&mut world);
    world.finishes_moves = true;
    world.run(30 * MINUTE);
    assert_eq!(outcomes(&world), [Ended::Cancelled]);
    for is_on in [false, true] {
        switch(&mut world, is_on);
        world.run(2 * DELAY_MS);
    }
    assert_eq!(outcomes(&world), [Ended::Cancelled, Ended::Done]);
}

#[test]
fn a_rebalance_that_does_not_advance_ends() {
    let mut world = rebalancing();
    world.run(10 * MINUTE + 5_000);
    assert!(outcomes(&world) == [Ended::Done] && !is_running(&world));
}

#[test]
fn disks_that_no_placement_suits_for_long_cause_ever_fewer_rebalances() {
    let mut world = grown(&[1; 5]);
    for minute in 0..20 {
        let capacity = if begun(&world).is_multiple_of(2) { 1 << 41 } else { 1 << 39 };
        world.space.entry(5).and_modify(|report| report.capacity = capacity);
        world.run(MINUTE);
        assert!(begun(&world) <= 4, "in minute {minute}");
    }
    assert_eq!(begun(&world), 4, "after pauses of 20 s, 80 s and 320 s");
}

#[test]
fn random_clusters_come_to_rest_after_random_disturbances() {
    for seed in millrace_support::seeds(20) {
        let mut random = Random::new(seed);
        let sizes: Vec<u64> = (0..5 + random.below(3)).map(|_| 2 + random.number() % 3).collect();
        let mut world = grown(&sizes);
        world.move_ms = 500 + random.number() % 4_000;
        for _ in 0..4 {
            world.run(random.number() % (2 * DELAY_MS));
            let disturbance = &DISTURBANCES[random.below(DISTURBANCES.len())];
            world.finishes_moves = false;
            disturbance.last(&mut world, 5_000);
            (disturbance.end)(&mut world);
            world.finishes_moves = true;
        }
        world.run(4 * MINUTE);
        let epoch = world.image.epoch();
        world.run(4 * MINUTE);
        assert!(world.image.epoch() == epoch && world.held_by(5) > 0, "seed {seed}");
    }
}

#[test]
fn a_broken_rule_of_automatic_rebalances_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_automatic_rebalances_is_noticed",
        &[
            (Mutation::RebalanceInTurmoil, nothing_begins_during_a_disturbance),
            (Mutation::ForgetCancel, a_cancellation_holds_until_the_setting_is_switched_off_and_on),
            (Mutation::RebalanceWithoutPause, disks_that_no_placement_suits_for_long_cause_ever_fewer_rebalances),
        ],
    );
}
