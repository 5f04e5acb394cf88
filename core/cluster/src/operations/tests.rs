//! Tests of the executors of several brokers.

mod automatic;
mod bad_partitions;
mod world;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::membership::{Ended, MembershipCommand, OperationKind};
use millrace_metadata::moves::moving;
use millrace_metadata::{Command, ConfigOperation, ConfigResource, ResourceChange, SetConfigs};
use millrace_replica::testing::at_ms;
use millrace_replica::{Leadership, PartitionView, SpaceReport};
use millrace_storage::{Disk, FaultPlan, Log, LogConfig, RecoveryInput, SimDisk};
use millrace_types::BrokerId;

use self::world::{LOST_MS, World, tp};
use super::OperationsEvent;
use super::codec::{MAX_ENTRIES, Message, Size};
use crate::directory::{GossipState, Liveness, Progress};
use crate::mutation::{Mutation, assert_noticed};

const MIB: u64 = 1 << 20;

const fn decommission(id: i32) -> OperationKind {
    OperationKind::Decommission { broker: BrokerId(id), reduce_replicas: false }
}

fn outcomes(world: &World) -> Vec<Ended> {
    world.image.membership().ended.iter().map(|one| one.ended).collect()
}

fn waits_for(world: &World, number: u64) -> String {
    world.progress(1, number).waits_for.unwrap_or_default()
}

#[test]
fn a_decommission_ends_and_leaves_the_cores_idle() {
    let mut world = World::new(&[""; 5], 40);
    world.run(1_000);
    assert_eq!(world.effects, 0);
    world.begin(decommission(2), None);
    world.run(3_000);
    assert_eq!((outcomes(&world), world.held_by(4), world.held_by(5)), (vec![Ended::Done], 20, 20));
    assert!(world.image.broker(BrokerId(2)).is_none() && !world.has_timer());
    assert!(world.sides.values().all(|side| side.limits.is_empty() && side.directory.observed().progress(1).is_none()));
}

#[test]
fn another_broker_takes_over_from_an_executor_that_dies() {
    let mut world = World::new(&[""; 6], 40);
    world.finishes_moves = false;
    world.begin(OperationKind::Rebalance { replicas: None }, None);
    world.run(1_000);
    let first = world.progress(1, 1).executor.0;
    let other = first % 6 + 1;
    world.set_down(first, true);
    world.run(1_000);
    assert_ne!(world.progress(other, 1).executor.0, first);
    world.set_down(first, false);
    world.finishes_moves = true;
    world.run(5_000);
    assert_eq!(outcomes(&world), [Ended::Done]);
    assert!((1..=6).all(|id| world.held_by(id) == 20));
}

#[test]
fn a_dead_receiver_is_named_and_then_replaced() {
    let mut world = World::new(&[""; 5], 12);
    world.finishes_moves = false;
    world.begin(decommission(2), None);
    world.run(1_000);
    // Two of five brokers go down. That looks like a network partition, so neither is replaced automatically.
    [2, 5].into_iter().for_each(|id| world.set_down(id, true));
    world.finishes_moves = true;
    world.run(LOST_MS - 1_000);
    assert!(waits_for(&world, 1).starts_with("Broker 5 is unreachable, and partition t-"), "{}", waits_for(&world, 1));
    world.run(3_000);
    assert_eq!((world.image.membership().ended[0].ended, world.held_by(4)), (Ended::Done, 12));
}

#[test]
fn moves_keep_to_the_rate_and_the_time_left_follows_from_it() {
    let mut world = World::new(&[""; 5], 30);
    // Only remote brokers report log sizes in this test, and the executor's own logs count as empty. So let broker 2
    // lead its partitions: it is leaving and therefore not the executor.
    world.partition_bytes = 100 * MIB;
    world.move_ms = 2_000;
    world.leader = Some(BrokerId(2));
    world.begin(decommission(2), Some(50 * MIB));
    world.run(5_000);
    let before = world.progress(2, 1).bytes_left;
    world.run(20_000);
    let Progress { bytes_left, time_left, waits_for, .. } = world.progress(2, 1);
    assert!((before - bytes_left).abs_diff(1_000 * MIB) <= 100 * MIB, "from {before} to {bytes_left}");
    assert_eq!(waits_for, None);
    let expected = bytes_left / (50 * MIB);
    assert!(time_left.unwrap().as_secs().abs_diff(expected) <= expected / 5, "{time_left:?}, not {expected} s");
}

#[test]
fn moves_of_tiered_partitions_are_paced_and_counted_by_their_tails() {
    let mut world = World::new(&[""; 5], 6);
    world.partition_bytes = 1_000 * MIB;
    world.skipped = 990 * MIB;
    world.leader = Some(BrokerId(2));
    world.space = (1..=5).map(|id| (id, room(10_000))).collect();
    world.finishes_moves = false;
    world.begin(decommission(2), Some(50 * MIB));
    world.run(5_000);
    assert_eq!(world.progress(2, 1).bytes_left, 60 * MIB);
    world.finishes_moves = true;
    world.run(5_000);
    assert_eq!(outcomes(&world), [Ended::Done]);
}

fn room(mib: u64) -> SpaceReport {
    SpaceReport { room: mib * MIB, ..SpaceReport::default() }
}

/// Broker 2 is about to leave with `partitions` of 10 MiB, and brokers 4 and 5 have room for so many MiB.
fn leaving_with_rooms(partitions: i32, rooms: [u64; 2]) -> World {
    let mut world = World::new(&[""; 5], partitions);
    world.partition_bytes = 10 * MIB;
    world.leader = Some(BrokerId(2));
    world.space = BTreeMap::from([(4, room(rooms[0])), (5, room(rooms[1]))]);
    world.run(100);
    world.begin(decommission(2), None);
    world
}

#[test]
fn no_move_begins_without_disk_space_and_any_broker_that_gains_room_gets_the_replicas() {
    let mut world = leaving_with_rooms(6, [9, 9]);
    world.run(10_000);
    assert_eq!(moving(&world.image).count() + world.held_by(4) + world.held_by(5), 0);
    assert!(waits_for(&world, 1).contains("lacks disk space for partition t-"), "{}", waits_for(&world, 1));
    world.space.insert(5, room(1_000));
    world.run(6_000);
    assert_eq!((outcomes(&world), world.held_by(4), world.held_by(5)), (vec![Ended::Done], 0, 6));
}

#[test]
fn copies_that_run_out_of_space_stay_until_another_broker_has_capacity() {
    let mut world = leaving_with_rooms(6, [1_000, 0]);
    world.finishes_moves = false;
    world.run(3_000);
    let named: Vec<_> = moving(&world.image).map(|(partition, ..)| (partition, MIB)).collect();
    assert_eq!(named.len(), 4);
    world.space.insert(4, SpaceReport { waiting: 4, named, ..room(0) });
    let epoch = world.image.epoch();
    world.finishes_moves = true;
    world.run(10_000);
    assert!(world.image.epoch() == epoch && waits_for(&world, 1).starts_with("Broker 4 lacks disk space"));
    world.space.insert(5, room(1_000));
    world.run(10_000);
    assert_eq!((outcomes(&world), world.held_by(4), world.held_by(5)), (vec![Ended::Done], 0, 6));
}

#[test]
fn the_report_of_disk_space_follows_the_fields_that_earlier_releases_read() {
    let sizes = |space| Message::Sizes { token: 2, sizes: Vec::new(), space };
    let full = sizes(Some(SpaceReport { room: 1, reserve: 2, waiting: 3, named: vec![(tp(1), 4)], capacity: 5 }));
    assert!(full.encode().body.starts_with(&sizes(None).encode().body));
    assert_eq!(Message::decode(full.encode().body).unwrap(), full);
}

#[test]
fn the_senders_share_the_rate() {
    let mut world = World::new(&[""; 5], 30);
    world.finishes_moves = false;
    world.begin(decommission(2), Some(12 * MIB));
    world.run(1_000);
    let limits: Vec<u64> = world.sides.values().flat_map(|side| side.limits.values().copied()).collect();
    assert!(limits.len() > 1 && limits.iter().sum::<u64>() == 12 * MIB, "{limits:?}");
    world.command(1, Command::Membership(MembershipCommand::Cancel(1)));
    world.run(100);
    assert!(world.sides.values().all(|side| side.limits.is_empty()));
}

#[test]
fn an_operation_that_cannot_advance_names_the_cause() {
    let mut world = World::new(&[""; 4], 6);
    world.begin(decommission(1), None);
    world.begin(OperationKind::Rebalance { replicas: None }, None);
    world.has_majority = false;
    world.run(5_000);
    assert!(waits_for(&world, 1).starts_with("The metadata log decides nothing."));
    assert_eq!(waits_for(&world, 2), "Operation 1, a decommission, goes first.");
    world.has_majority = true;
    world.finishes_moves = false;
    world.run(35_000);
    assert!(waits_for(&world, 1).contains("has come no closer"), "{}", waits_for(&world, 1));
    world.finishes_moves = true;
    world.run(2_000);
    assert!(waits_for(&world, 1).starts_with("Broker 1 is still an acceptor"), "{}", waits_for(&world, 1));
}

/// Three brokers, of which broker 1 leads all 20 partitions. Broker 3 is an in-sync replica of every partition except
/// partition 0.
fn led_by_one() -> (World, Vec<Arc<PartitionView>>) {
    let mut world = World::new(&[""; 3], 20);
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1, FaultPlan::default()));
    let known = RecoveryInput { clean: true, ..RecoveryInput::default() };
    let (log, _) = Log::open(&disk, Path::new("log"), tp(0), LogConfig::default(), &known, at_ms(0)).unwrap();
    let views: Vec<_> = (0..20).map(|number| Arc::new(PartitionView::new(tp(number), log.view()))).collect();
    for (number, view) in views.iter().enumerate() {
        view.set_leadership(Leadership { epoch: 1, leader: Some(BrokerId(1)), is_own: true });
        view.set_in_sync([1, 3][..if number == 0 { 1 } else { 2 }].iter().copied().map(BrokerId).collect());
        world.side(1).directory.publish(Arc::clone(view));
    }
    (world, views)
}

#[test]
fn leaderships_go_to_the_preferred_leaders_when_a_rebalance_ends() {
    let (mut world, _) = led_by_one();
    world.begin(OperationKind::Rebalance { replicas: None }, None);
    world.run(3_000);
    let expected: Vec<_> = (2..20).step_by(3).map(|number| (tp(number), BrokerId(3))).collect();
    assert_eq!(world.side(1).transfers, expected);
    assert!(!world.has_timer());
}

#[test]
fn a_drained_broker_hands_its_leaderships_to_in_sync_replicas() {
    let (mut world, views) = led_by_one();
    world.begin(OperationKind::Drain { broker: BrokerId(1) }, None);
    world.run(100);
    assert_eq!((world.side(1).transfers.len(), world.progress(2, 1).partitions_left), (16, 20));
    while let Some((partition, to)) = world.side(1).transfers.pop() {
        assert_eq!(to, BrokerId(3));
        let view = &views[usize::try_from(partition.partition).unwrap()];
        view.set_leadership(Leadership { epoch: 2, leader: Some(to), is_own: false });
        world.send(1, OperationsEvent::Leader(partition));
    }
    world.run(1_000);
    assert_eq!(world.progress(2, 1).partitions_left, 1);
    assert!(waits_for(&world, 1).starts_with("Partition t-0 has no other in-sync replica"));
}

fn set_gossip(world: &World, broker: i32, liveness: Liveness) {
    let gossip = BTreeMap::from([(BrokerId(broker), GossipState { liveness, load: None })]);
    world.sides.values().for_each(|side| side.directory.observed().set_gossip(gossip.clone()));
}

#[test]
fn a_lost_broker_is_healed_after_the_timeout() {
    let mut world = World::new(&[""; 4], 12);
    world.set_down(2, true);
    set_gossip(&world, 2, Liveness::Down);
    world.run(LOST_MS - 100);
    assert_eq!(world.image.membership().last_operation, 0);
    world.run(4_000);
    assert_eq!((outcomes(&world), world.held_by(4)), (vec![Ended::Done], 12));
}

#[test]
fn the_timeout_for_a_lost_broker_changes_while_the_brokers_run() {
    let set = |world: &mut World, value: &str| {
        let operation = ConfigOperation::Replace(vec![("broker.lost.timeout".to_owned(), Some(value.to_owned()))]);
        let resources = vec![ResourceChange { resource: ConfigResource::Broker(None), operation }];
        world.command(1, Command::SetConfigs(SetConfigs { resources, validate_only: false }));
    };
    let mut world = World::new(&[""; 4], 12);
    world.set_down(2, true);
    set_gossip(&world, 2, Liveness::Down);
    set(&mut world, "-1");
    world.run(3 * LOST_MS);
    assert_eq!(world.image.membership().last_operation, 0);
    set(&mut world, &LOST_MS.to_string());
    world.run(4_000);
    assert_eq!(outcomes(&world), [Ended::Done]);
}

#[test]
fn a_return_cancels_a_heal_and_a_cancelled_heal_waits_again() {
    let mut world = World::new(&[""; 4], 12);
    world.finishes_moves = false;
    world.set_down(2, true);
    world.run(LOST_MS + 3_000);
    assert_eq!(moving(&world.image).count(), 4);
    world.command(1, Command::Membership(MembershipCommand::Cancel(1)));
    world.run(LOST_MS - 100);
    assert_eq!(world.image.membership().last_operation, 1);
    world.run(3_000);
    world.set_down(2, false);
    world.run(100);
    world.finishes_moves = true;
    world.run(1_000);
    assert_eq!((outcomes(&world), world.held_by(2), world.held_by(4)), (vec![Ended::Cancelled; 2], 12, 0));
}

fn assert_no_heal(mut world: World) {
    world.run(3 * LOST_MS);
    assert_eq!(world.image.membership().last_operation, 0);
}

#[test]
fn nothing_is_healed_when_the_network_looks_cut() {
    let mut third = World::new(&[""; 6], 6);
    [2, 6].into_iter().for_each(|id| third.set_down(id, true));
    assert_no_heal(third);
    let mut rack = World::new(&["a", "b", "c", "a", "c"], 6);
    rack.set_down(2, true);
    assert_no_heal(rack);
    let mut reached = World::new(&[""; 4], 6);
    reached.set_down(2, true);
    set_gossip(&reached, 2, Liveness::Suspect);
    assert_no_heal(reached);
}

#[test]
fn a_broker_that_only_a_minority_misses_is_not_healed() {
    let mut world = World::new(&[""; 5], 6);
    world.set_cut(2, [1, 3], true);
    assert_no_heal(world);
}

#[test]
fn messages_survive_their_encoding_and_damaged_ones_are_refused() {
    let waits_for = Some("ä cause".to_owned());
    let progress = Progress { executor: BrokerId(3), partitions_left: 1, bytes_left: 2, time_left: None, waits_for };
    for message in [
        Message::Ask { token: 1, partitions: vec![tp(0), tp(9)] },
        Message::Sizes {
            token: 2,
            sizes: vec![Size { partition: tp(1), bytes: 3, skipped: 0, start: 4, end: 5 }],
            space: None,
        },
        Message::Progress { operation: 6, progress },
        Message::Unreachable(vec![(BrokerId(2), Duration::from_secs(7))]),
    ] {
        let body = message.encode().body;
        assert!((0..body.len()).all(|length| Message::decode(body.slice(..length)).is_err()), "{message:?}");
        assert!(Message::decode([&[2], &body[1..]].concat().into()).is_err(), "another version");
        assert_eq!(Message::decode(body).unwrap(), message);
    }
    let mut long = Message::Unreachable(vec![(BrokerId(2), Duration::ZERO); MAX_ENTRIES]).encode().body.to_vec();
    long[5] += 1;
    long.extend([0; 12]);
    assert!(Message::decode(long.into()).is_err(), "one entry too many");
}

#[test]
fn a_broken_rule_of_healing_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_healing_is_noticed",
        &[
            (Mutation::HealInCut, nothing_is_healed_when_the_network_looks_cut),
            (Mutation::HealOnOwnView, a_broker_that_only_a_minority_misses_is_not_healed),
        ],
    );
}

#[test]
fn the_format_is_that_of_earlier_releases() {
    let time = Duration::from_secs(7);
    let waits_for = Some("cause".to_owned());
    let progress =
        Progress { executor: BrokerId(3), partitions_left: 1, bytes_left: 2, time_left: Some(time), waits_for };
    let sizes = vec![Size { partition: tp(1), bytes: 3, skipped: 2, start: 4, end: 5 }];
    let space = Some(SpaceReport { room: 1, reserve: 2, waiting: 3, named: vec![(tp(1), 4)], capacity: 0 });
    let messages = [
        Message::Ask { token: 1, partitions: vec![tp(9)] },
        Message::Sizes { token: 2, sizes, space },
        Message::Progress { operation: 6, progress },
        Message::Unreachable(vec![(BrokerId(2), time)]),
    ];
    let samples = messages.map(|message| message.encode().body);
    let recode = |bytes: &[u8]| {
        let mut message = Message::decode(bytes.to_vec().into()).ok()?;
        // Earlier releases ignore the bytes that now hold the size of the disk.
        if let Message::Sizes { space: Some(space), .. } = &mut message {
            space.capacity = 0;
        }
        Some(message.encode().body)
    };
    assert_eq!(millrace_types::field::fingerprint(samples, recode), 0xff2f_832a_b93e_ee29);
}
