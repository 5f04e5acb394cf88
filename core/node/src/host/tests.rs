//! Tests of the hosting code that the broker and the simulator share.

mod campaigns;
mod gossip;
mod recorder;
mod seeding;
mod supervisor;

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::CONSUMER_OFFSETS;
use millrace_raft::{ReplicaInstance, ReplicaKey, Settings, Voter, VoterRole};
use millrace_replica::{Leadership, PartitionView, ReplicaEvent, ReplicaKind};
use millrace_storage::{Disk, FaultPlan, Log, LogConfig, SimDisk, partition_dir};
use millrace_types::{BrokerId, DirectoryId, TopicId, TopicPartition};
use uuid::Uuid;

use super::announcer::Announcement::{FirstLeader, Leader, StartCoordinator, TellCoordinator};
use super::announcer::Announcer;
use super::membership::{retarget, retire, retire_unless};
use super::opened_log::{OpenedLog, configure};
use super::*;
use crate::testing::{BROKER, DIRECTORY, World, at_ms};

/// Creates three brokers and a topic with partition 0 on brokers 1 and 2, and partition 1 on brokers 2 and 3.
fn world(topic: &str) -> (World, TopicId) {
    let mut world = World::new(1);
    world.neighbour(2, None);
    world.neighbour(3, None);
    let id = world.placed(topic, &[&[1, 2], &[2, 3]]);
    (world, id)
}

#[test]
fn a_retiring_replica_learns_the_leader_on_another_broker() {
    let (world, id) = world("t");
    let here = TopicPartition::new(id, 0);
    world.lead(here, 3, &[1]);
    assert!(
        matches!(retire(&world.shared, here, true)[..], [ReplicaEvent::Retire(true)]),
        "a leader needs no hint about itself"
    );
    world.follow(here, 4, Some(2));
    let events = retire(&world.shared, here, true);
    let [ReplicaEvent::Retire(true), ReplicaEvent::Hint { leader, epoch: 4 }] = events[..] else {
        panic!("{events:?}")
    };
    assert_eq!(leader, ReplicaKey { broker: BrokerId(2), directory: DirectoryId::from_u128(0xd2) });
    assert!(matches!(retire(&world.shared, here, false)[..], [ReplicaEvent::Retire(false)]));
}

#[test]
fn a_restored_broker_recovers_the_empty_replicas_that_it_had_before_it_registered() {
    let recovers = |incarnation| {
        let (mut world, before) = world("before");
        let mut forgotten = remembered::MaybeForgotten::default();
        let me = world.storage.me();
        let image = world.shared.directory.image();
        forgotten.published(&image, &image, ReplicaInstance { incarnation, ..me });
        let after = world.placed("after", &[&[1, 2]]);
        let image = world.shared.directory.image();
        forgotten.published(&image, &image, ReplicaInstance { incarnation, ..me });
        [before, after].map(|topic| forgotten.doubt(TopicPartition::new(topic, 0), None).hard_state.recovering)
    };
    let restored = || recovers(1 << millrace_types::START_BITS);
    assert_eq!((recovers(2), restored()), ([false, false], [true, false]));
    let mutation = crate::mutation::Mutation::TrustForgottenPartition;
    assert_ne!(crate::mutation::with_broken(Some(mutation), restored), restored());
    println!("noticed {mutation:?}: host/tests.rs");
}

#[test]
fn a_replica_recovers_if_a_forced_log_brings_back_a_topic_that_its_broker_has_deleted() {
    use millrace_metadata::{Change, Entry, Image, LocalState, Replay, apply, snapshot_records};
    let (mut world, deleted) = world("deleted");
    let kept = world.placed("kept", &[&[1, 2]]);
    let mut before = Image::clone(&world.shared.directory.image());
    let mut records = snapshot_records(&before).unwrap();
    let head = String::from_utf8(records[0].clone()).unwrap();
    records[0] = head.replace(&format!("\"epoch\":{}", before.epoch()), "\"epoch\":1000000000").into_bytes();
    let mut forced = Replay::new(LocalState::default());
    for record in records.iter() {
        forced.feed(record).unwrap();
    }
    apply(&mut before, &Entry::new(vec![Change::DeleteTopic { id: deleted }])).unwrap();
    let forced = forced.finish().unwrap();
    let empty = Image::new(LocalState::default());
    let recovering = |replayed: &Image, published: &[&Image]| {
        let mut forgotten = remembered::MaybeForgotten::after(replayed);
        for (last, image) in [&empty].iter().chain(published).zip(published) {
            forgotten.published(last, image, world.storage.me());
        }
        [deleted, kept].map(|topic| forgotten.doubt(TopicPartition::new(topic, 0), None).hard_state.recovering)
    };
    assert_eq!(recovering(&before, &[&before, &forced]), [true, false], "while it runs");
    assert_eq!(recovering(&before, &[&forced]), [true, false], "before it publishes its own history");
    assert_eq!(recovering(&forced, &[&forced]), [true, true], "after a crash before the first writes");
    assert_eq!(recovering(&before, &[&before]), [false, false], "without a forced log");
}

#[test]
fn a_violation_is_published_until_its_witness_is_removed() {
    let (world, id) = world("t");
    let partition = TopicPartition::new(id, 0);
    let me = world.storage.me();
    let mut host = recorder::Recorder::new(&world);
    let first = millrace_raft::Configuration::default();
    let state = millrace_replica::HardState::default();
    let witness = millrace_replica::Witness::new(partition, me, &state, first, Duration::from_secs(1));
    let mut hosted = HostedPartition::witness(witness);
    let leader = ReplicaInstance { key: ReplicaKey { broker: BrokerId(2), ..me.key }, incarnation: 1 };
    for event in
        [ReplicaEvent::Start, ReplicaEvent::SessionUp(leader), ReplicaEvent::Hint { leader: leader.key, epoch: 1 }]
    {
        hosted.step(at_ms(0), event, &mut host);
    }
    // The leader of epoch 1 sends the start of epoch 2.
    let epoch_markers = vec![millrace_raft::EpochStart { epoch: 2, start: 0, nonce: 0 }];
    let response = millrace_raft::FetchResponse {
        epoch: 1,
        leader: Some(leader.key),
        position: hosted.consensus().status().position,
        incarnation: me.incarnation,
        high_watermark: 0,
        log_start: 0,
        commit: None,
        unanimous: false,
        configuration: Some(millrace_raft::Configuration::first(vec![Voter { key: me.key, role: VoterRole::Witness }])),
        compacted: millrace_raft::Compacted::default(),
        keeps_tombstones: false,
        tiered: None,
        stream: 0,
        body: millrace_raft::FetchBody::Records { upto: 0, epoch_markers, spans: Vec::new() },
    };
    let message = millrace_raft::Message::FetchResponse(response);
    let envelope = Box::new(millrace_raft::Envelope { from: leader, to: me.key, message });
    hosted.step(at_ms(0), ReplicaEvent::Peer { envelope, records: bytes::Bytes::new() }, &mut host);
    let published = || Vec::from_iter(world.shared.directory.observed().violations());
    assert_eq!((host.violations.len(), &host.violations), (1, &published()));
    hosted.finish(&mut host);
    assert_eq!(published(), []);
}

#[test]
fn a_doubted_clock_does_not_end_the_grace_period_of_a_purge() {
    use millrace_metadata::tiering::TieringChange;
    use millrace_metadata::{Change, Entry, Image, apply};
    let two_days = 48 * 3_600_000;
    for doubt in [i64::MAX, two_days, 0] {
        let world = World::with_config(1, &[("remote.store.url", "/store")]);
        let directory = &world.shared.directory;
        let mut host = recorder::Recorder::new(&world);
        let mut image = Image::clone(&directory.image());
        let emptied = TieringChange::SetPurge("c/t/".to_owned(), Some(0));
        apply(&mut image, &Entry::new(vec![Change::Tiering(emptied)])).unwrap();
        directory.publish_image(Arc::new(image));
        directory.store().set(Ok(()));
        directory.store().allow_purges(None);
        let mut hosted = super::keeper::HostedKeeper::default();
        hosted.clock_doubt = doubt;
        hosted.step(millrace_types::Now { wall: two_days, ..at_ms(0) }, None, &mut host);
        let begins_last_pass = host.store_requests.iter().any(|one| matches!(one, millrace_tier::Request::List { .. }));
        assert_eq!(begins_last_pass, doubt == 0, "{doubt}");
    }
}

#[test]
fn only_a_replica_that_the_metadata_do_not_name_is_retired() {
    let (world, id) = world("t");
    let events = |partition, part| retire_unless(&world.shared, TopicPartition::new(id, partition), part).len();
    assert_eq!(
        (events(0, ReplicaKind::Replica), events(0, ReplicaKind::Witness), events(1, ReplicaKind::Replica)),
        (0, 1, 1)
    );
}

#[test]
fn replicas_of_a_deleted_topic_get_no_events() {
    let (world, id) = world("t");
    let node = &world.shared;
    let here = TopicPartition::new(id, 0);
    let gone = TopicPartition::new(TopicId(Uuid::from_u128(9)), 0);
    let Some(ReplicaEvent::Target(target)) = retarget(node, here) else { panic!("it has a target") };
    assert_eq!(target.voters.len(), 2);
    assert!(configure(node, here, Box::default()).is_some());
    assert!(retarget(node, gone).is_none() && configure(node, gone, Box::default()).is_none());
}

#[test]
fn a_replica_gets_the_settings_at_the_time_its_log_is_open() {
    let mut world = World::new(1);
    let partition =
        TopicPartition::new(world.topic("t", 1, &[("flush.messages", "7"), ("min.insync.replicas", "2")]), 0);
    let open = |partition| {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1, FaultPlan::default()));
        let StoredHardState { known, hard_state } = StoredHardState::default();
        let opened = Log::open(&disk, &partition_dir(partition), partition, LogConfig::default(), &known, at_ms(0));
        let (log, recovery) = opened.expect("the log opens");
        OpenedLog { partition, log, recovery, hard_state, voters: Vec::new() }
    };
    let me = ReplicaInstance { key: ReplicaKey { broker: BROKER, directory: DIRECTORY }, incarnation: 5 };
    let timing = Settings { lag_max: Duration::from_secs(9), session_timeout: Duration::ZERO, ..Settings::default() };
    let parts =
        |partition| open(partition).into_parts(&world.shared, me, timing, Arc::clone(&world.storage.send_budget));
    let made = parts(partition).expect("its topic is there");
    assert_eq!((made.log.config().flush_messages, made.replication.min_in_sync), (7, 2));
    let session_timeout = world.shared.settings.peer_session_timeout;
    assert_eq!(made.timing, Settings { session_timeout, ..timing });
    assert!(parts(TopicPartition::new(TopicId(Uuid::from_u128(9)), 0)).is_none());
}

#[test]
fn each_change_is_announced_and_the_first_leader_once() {
    let mut world = World::new(1);
    let offsets = TopicPartition::new(world.topic(CONSUMER_OFFSETS, 1, &[]), 0);
    let other = TopicPartition::new(world.topic("t", 1, &[]), 0);
    let image = world.shared.directory.image();
    let start = |partition| {
        let view = Arc::new(PartitionView::new(partition, world.view(partition).log.clone()));
        (Announcer::new(Arc::clone(&view), &image), view)
    };
    let led = |view: &PartitionView, epoch, leader: Option<i32>| {
        let leader = leader.map(BrokerId);
        view.set_leadership(Leadership { epoch, leader, is_own: leader == Some(BROKER) });
    };

    let id = crate::coordinator::CoordinatorId::Group(0);
    let (mut announcer, view) = start(offsets);
    assert_eq!(announcer.announce(), []);
    led(&view, 1, None);
    assert_eq!((announcer.announce(), announcer.has_been_led()), (vec![Leader], false));
    led(&view, 1, Some(2));
    assert_eq!((announcer.announce(), announcer.has_been_led()), (vec![Leader, FirstLeader], true));
    assert_eq!(announcer.announce(), [], "already announced");
    led(&view, 2, Some(1));
    assert_eq!(announcer.announce(), [Leader, StartCoordinator(id), TellCoordinator(id)]);
    led(&view, 3, Some(2));
    assert_eq!(announcer.announce(), [Leader, TellCoordinator(id)]);
    view.set_in_sync([BROKER].into());
    assert_eq!(announcer.announce(), [Leader, TellCoordinator(id)]);

    let (mut announcer, view) = start(other);
    led(&view, 1, Some(1));
    assert_eq!(announcer.announce(), [Leader, FirstLeader], "the partition stores no groups");
}
