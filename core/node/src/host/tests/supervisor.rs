//! Tests of the start, stop and removal of partitions and coordinators.

use millrace_metadata::CONSUMER_OFFSETS;
use millrace_replica::{ReplicaEvent, ReplicaKind};
use millrace_storage::{CrashKind, Disk, DiskError, LogConfig, partition_dir};
use millrace_types::{TopicId, TopicPartition};
use uuid::Uuid;

use super::recorder::Recorder;
use crate::coordinator::{CoordinatorEvent, CoordinatorId};
use crate::host::{HostedPartition, Message, MetadataInput, Stage, Supervisor, SupervisorEvent};
use crate::metadata_core::MetadataEvent;
use crate::testing::{World, at_ms};

const GROUPS: CoordinatorId = CoordinatorId::Group(0);
const FLUSHED: SupervisorEvent = SupervisorEvent::Stopped { retired: None, is_flushed: true };

fn partition(number: i32) -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(77)), number)
}

fn start(world: &World, number: i32) -> SupervisorEvent {
    let replica = world.storage.replica(partition(number), LogConfig::default(), at_ms(0));
    SupervisorEvent::Start(Box::new(HostedPartition::replica(replica, &world.shared.directory.image())))
}

fn retired() -> SupervisorEvent {
    SupervisorEvent::Stopped { retired: Some((ReplicaKind::Replica, Box::default())), is_flushed: false }
}

/// Sets up a supervisor that runs `count` replicas.
fn running(count: i32) -> (World, Supervisor, Recorder) {
    let world = World::new(1);
    let mut supervisor = Supervisor::default();
    let mut host = Recorder::new(&world);
    for number in 0..count {
        supervisor.handle(partition(number), start(&world, number), &mut host);
    }
    host.sent();
    (world, supervisor, host)
}

#[test]
fn the_hand_over_is_done_when_the_last_replica_has_handed_over_or_stopped() {
    let (world, mut supervisor, mut host) = running(2);
    supervisor.begin(Stage::HandOver, &mut host);
    supervisor.handle(partition(0), SupervisorEvent::HandedOver, &mut host);
    supervisor.handle(partition(0), SupervisorEvent::HandedOver, &mut host);
    assert!(!supervisor.is_stage_done());
    supervisor.handle(partition(1), FLUSHED, &mut host);
    assert!(supervisor.is_stage_done());
    host.sent();
    supervisor.handle(partition(2), start(&world, 2), &mut host);
    assert!(matches!(host.sent()[..], [_, Message::Replica(_, ReplicaEvent::Leave)]), "a late replica must not lead");
}

#[test]
fn a_log_that_opens_during_the_stop_is_not_started_and_makes_the_stop_unclean() {
    let (world, mut supervisor, mut host) = running(0);
    for stage in [Stage::HandOver, Stage::StopCoordinators, Stage::StopReplicas] {
        supervisor.begin(stage, &mut host);
        assert!(supervisor.is_stage_done() && !host.is_unflushed);
    }
    supervisor.handle(partition(0), start(&world, 0), &mut host);
    assert_eq!((host.started, host.is_unflushed, supervisor.is_stage_done()), (0, true, true));
}

#[test]
fn a_deleted_partition_stops_before_its_hard_state_is_dropped() {
    let (_, mut supervisor, mut host) = running(1);
    supervisor.handle(partition(0), SupervisorEvent::Delete, &mut host);
    assert!(matches!(host.sent()[..], [Message::Replica(_, ReplicaEvent::Stop)]) && host.writes.is_empty());
    supervisor.handle(partition(0), SupervisorEvent::Stopped { retired: None, is_flushed: false }, &mut host);
    assert_eq!((host.writes.len(), host.is_unflushed), (1, false));
}

#[test]
fn data_is_removed_only_after_the_removal_is_durable() {
    let (world, mut supervisor, mut host) = running(1);
    let dir = partition_dir(partition(0));
    world.storage.disk.create_dir(&dir).unwrap();
    world.storage.disk.write_back_all();
    supervisor.handle(partition(0), retired(), &mut host);
    host.writes.remove(0).done(Err(DiskError::Full { path: dir.clone() }), &mut host);
    assert!(host.jobs.is_empty());
    host.retries.remove(0).done(Ok(()), &mut host);
    assert!(world.storage.has_data(partition(0)) && host.sent().is_empty());
    host.jobs.remove(0).run();
    assert!(!world.storage.has_data(partition(0)));
    assert!((0..20).all(|_| world.storage.disk.crash(CrashKind::Power).list(&dir).is_err()), "it comes back");
    assert!(matches!(host.sent()[..], [Message::Metadata(MetadataInput::Core(MetadataEvent::ReplicaRetired { .. }))]));
}

#[test]
fn a_coordinator_stops_with_its_own_replica_and_before_its_successor_starts() {
    let (mut world, mut supervisor, mut host) = running(0);
    let offsets = TopicPartition::new(world.topic(CONSUMER_OFFSETS, 1, &[]), 0);
    supervisor.handle(offsets, SupervisorEvent::StartCoordinator(GROUPS, world.view(offsets)), &mut host);
    supervisor.handle(partition(0), SupervisorEvent::Delete, &mut host);
    assert!(
        matches!(host.sent()[..], [Message::Coordinator(GROUPS, CoordinatorEvent::Start)]),
        "another topic was deleted"
    );
    supervisor.handle(offsets, retired(), &mut host);
    supervisor.handle(offsets, SupervisorEvent::StartCoordinator(GROUPS, world.view(offsets)), &mut host);
    assert!(matches!(host.sent()[..], [Message::Coordinator(GROUPS, CoordinatorEvent::Stop)]));
    supervisor.handle(offsets, SupervisorEvent::CoordinatorStopped(GROUPS), &mut host);
    assert_eq!(host.started, 2);
}
