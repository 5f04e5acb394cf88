//! Tests of reassignments: which replicas and witnesses start and retire, and when.

use millrace_metadata::{AlterReassignments, ReassignPartition};
use millrace_replica::{HardState, ReplicaKind};

use super::*;
use crate::metadata_core::{Orphans, target};
use crate::mutation::{Mutation, assert_noticed};

/// Creates a cluster and the topic `t`, with one partition on the brokers `replicas`. `witness` is the broker that
/// stores no records, if any.
fn fixture(replicas: &[i32], witness: Option<i32>) -> (Cluster, TopicPartition) {
    let mut cluster = Cluster::founded_with(witness);
    let assignments = vec![(0, replicas.iter().map(|id| BrokerId(*id)).collect())];
    cluster.create(1, NewTopic { assignments, ..NewTopic::with_defaults("t") });
    cluster.pass(100);
    cluster.lead();
    let id = cluster.nodes[&1].core.image().topic("t").expect("created").id;
    (cluster, TopicPartition::new(id, 0))
}

fn move_to(cluster: &mut Cluster, replicas: Option<&[i32]>) {
    let replicas = replicas.map(|ids| ids.iter().map(|id| BrokerId(*id)).collect());
    let wanted = ReassignPartition { topic: "t".to_owned(), partition: 0, replicas };
    let altered = AlterReassignments { partitions: vec![wanted], allow_factor_change: true };
    let token = cluster.send(1, Command::AlterReassignments(altered));
    cluster.pass(1_200);
    assert_eq!(cluster.answer(1, token), Some(&CommandResult::AlteredReassignments(vec![Ok(())])));
}

/// Returns the event by which the leader on broker `id` reports that the partition has reached its target voters.
fn reached(cluster: &Cluster, id: i32, partition: TopicPartition) -> MetadataEvent {
    let image = cluster.nodes[&id].core.image();
    let target = target(image.topic_by_id(partition.topic).expect("there"), 0, image);
    let voters = target.voters.iter().map(|voter| (voter.key.broker, voter.key.directory)).collect();
    MetadataEvent::TargetReached { partition, epoch: target.epoch.unwrap_or(0), voters }
}

fn finish(cluster: &mut Cluster, id: i32, partition: TopicPartition) {
    // Send the report twice, because a real leader repeats it until the reassignment is finished.
    for _ in 0..2 {
        let event = reached(cluster, id, partition);
        cluster.step(id, event);
    }
    cluster.pass(1_200);
}

fn remove_retired(cluster: &mut Cluster, id: i32, partition: TopicPartition) {
    let node = cluster.nodes.get_mut(&id).expect("a broker");
    assert!(node.replicas.remove(&partition).or_else(|| node.witnesses.remove(&partition)).is_some());
    cluster.step(id, MetadataEvent::ReplicaRetired { partition, hard_state: Box::new(HardState::default()) });
}

fn hosts(cluster: &Cluster) -> (Vec<i32>, Vec<i32>) {
    let with =
        |has: &dyn Fn(&Node) -> bool| cluster.nodes.iter().filter(|(_, node)| has(node)).map(|(id, _)| *id).collect();
    (with(&|node| !node.replicas.is_empty()), with(&|node| !node.witnesses.is_empty()))
}

/// Moves a partition from brokers 1 and 2 to brokers 2 and 3. Broker 1's replica must be told to retire when the
/// reassignment completes, not when it starts.
fn a_replica_moves() {
    let (mut cluster, partition) = fixture(&[1, 2], None);
    move_to(&mut cluster, Some(&[2, 3]));
    assert_eq!(cluster.nodes[&3].replicas.get(&partition), Some(&Vec::new()), "it does not know the voters yet");
    assert!(cluster.nodes.values().all(|node| node.retiring.is_empty()));
    assert_eq!(
        (&cluster.nodes[&1].retargeted[..], &cluster.nodes[&2].retargeted[..]),
        (&[partition][..], &[partition][..])
    );
    finish(&mut cluster, 2, partition);
    let image = Arc::clone(cluster.nodes[&3].core.image());
    let known = &image.topic("t").expect("there").partitions[0];
    assert_eq!((&known.replicas[..], known.reassignment.is_none()), (&[BrokerId(2), BrokerId(3)][..], true));
    assert_eq!(cluster.nodes[&1].retiring, [(partition, true)]);
    assert!(cluster.nodes[&2].retiring.is_empty() && cluster.nodes[&3].retiring.is_empty());
    assert_eq!(cluster.nodes[&2].retargeted.len(), 2, "the leader learns that the reassignment has ended");
}

#[test]
fn a_replica_retires_when_the_target_is_reached() {
    a_replica_moves();
    assert_noticed("a_replica_retires_when_the_target_is_reached", &[(Mutation::RetireBeforeDone, a_replica_moves)]);
}

/// The request to retire is repeated until the replica is gone, since the leader may be unknown when the first request
/// is sent.
fn the_request_to_retire_is_repeated() {
    let (mut cluster, partition) = fixture(&[1, 2], None);
    move_to(&mut cluster, Some(&[2, 3]));
    finish(&mut cluster, 2, partition);
    let reminders = |cluster: &Cluster| cluster.nodes[&1].reminded;
    let before = reminders(&cluster);
    cluster.pass(5_000);
    assert_eq!(reminders(&cluster), before + 5, "once a second");
    move_to(&mut cluster, Some(&[1, 2]));
    let before = reminders(&cluster);
    cluster.pass(5_000);
    assert_eq!(reminders(&cluster), before, "the replica stays");
    finish(&mut cluster, 2, partition);
    move_to(&mut cluster, Some(&[2, 3]));
    finish(&mut cluster, 2, partition);
    assert_eq!(cluster.nodes[&1].retiring.last(), Some(&(partition, true)));
    remove_retired(&mut cluster, 1, partition);
    let before = reminders(&cluster);
    cluster.pass(5_000);
    assert_eq!(reminders(&cluster), before, "it is gone");
}

#[test]
fn a_retiring_replica_is_reminded_until_it_is_gone() {
    the_request_to_retire_is_repeated();
    assert_noticed(
        "a_retiring_replica_is_reminded_until_it_is_gone",
        &[(Mutation::RetireOnce, the_request_to_retire_is_repeated)],
    );
}

#[test]
fn a_new_replica_waits_until_the_old_one_has_retired() {
    let (mut cluster, partition) = fixture(&[1, 2], None);
    move_to(&mut cluster, Some(&[2, 3]));
    finish(&mut cluster, 2, partition);
    // The partition is assigned to broker 1 again before its replica is reported as retired, so the core cancels the
    // retirement.
    move_to(&mut cluster, Some(&[1, 2, 3]));
    assert_eq!(cluster.nodes[&1].retiring, [(partition, true), (partition, false)]);
    // The replica on broker 1 had already retired when the cancellation arrived. It now reports that, so the core
    // starts a new replica.
    remove_retired(&mut cluster, 1, partition);
    assert!(cluster.nodes[&1].replicas.contains_key(&partition));
    let led = MetadataEvent::ReplicaLed { partition };
    cluster.step(1, led);
    finish(&mut cluster, 2, partition);
    assert_eq!(cluster.nodes[&1].retiring.len(), 2);
    // Move the partition off broker 1 again, then delete the topic while broker 1's replica is still retiring.
    move_to(&mut cluster, Some(&[2, 3]));
    finish(&mut cluster, 2, partition);
    assert_eq!(cluster.nodes[&1].retiring.last(), Some(&(partition, true)));
    let topics = vec![TopicRef::Name("t".to_owned())];
    cluster.send(1, Command::DeleteTopics(DeleteTopics { topics }));
    cluster.pass(1_200);
    assert_eq!(hosts(&cluster), (vec![], vec![]));
}

#[test]
fn a_witness_retires_before_a_replica_takes_its_place() {
    let mut cluster = Cluster::founded();
    let operation = ConfigOperation::Replace(vec![("witness.placement".to_owned(), Some("any".to_owned()))]);
    let resources = vec![ResourceChange { resource: ConfigResource::Broker(None), operation }];
    cluster.send(1, Command::SetConfigs(SetConfigs { resources, validate_only: false }));
    cluster.pass(1_200);
    let assignments = vec![(0, vec![BrokerId(1), BrokerId(2)])];
    cluster.create(1, NewTopic { assignments, ..NewTopic::with_defaults("t") });
    cluster.pass(100);
    cluster.lead();
    let partition = TopicPartition::new(cluster.nodes[&1].core.image().topic("t").expect("created").id, 0);
    assert_eq!(hosts(&cluster), (vec![1, 2], vec![3]));
    move_to(&mut cluster, Some(&[1, 3]));
    assert_eq!(cluster.nodes[&3].retiring, [(partition, true)]);
    assert_eq!(hosts(&cluster), (vec![1, 2], vec![3]), "the replica waits");
    // Broker 3 restarts before its witness has retired. The witness may still be a Raft member, so it runs again and
    // the new replica keeps waiting.
    let journal = cluster.nodes[&3].journal.clone();
    cluster.left = vec![(partition, ReplicaKind::Witness)];
    cluster.start(3, 2, journal);
    cluster.pass(1_200);
    assert_eq!(hosts(&cluster), (vec![1, 2], vec![3]));
    assert_eq!(cluster.nodes[&3].retiring, [(partition, true)]);
    remove_retired(&mut cluster, 3, partition);
    assert_eq!(hosts(&cluster), (vec![1, 2, 3], vec![]));
    assert_eq!(
        cluster.nodes[&3].replicas[&partition].len(),
        3,
        "the first voters, as they were when the topic was created"
    );
}

#[test]
fn a_witness_that_has_not_stored_its_configuration_is_no_orphan() {
    let (cluster, partition) = fixture(&[1, 2], Some(3));
    let image = cluster.nodes[&3].core.image();
    let me = target(image.topic("t").expect("there"), 0, image).voters[2].key;
    let restored = HardState { recovering: true, ..HardState::default() };
    let following = HardState { epoch: 1, epochs: vec![(1, 0)], ..HardState::default() };
    for state in [restored, following] {
        assert_eq!(Orphans::find(image, &[(partition, state)].into(), &[].into(), me), Orphans::default());
    }
}

#[test]
fn the_log_of_a_removed_replica_is_kept_at_the_start_until_it_has_retired() {
    let (cluster, partition) = fixture(&[1, 2], None);
    let image = cluster.nodes[&3].core.image();
    let voters = target(image.topic("t").expect("there"), 0, image).voters;
    let me = millrace_raft::ReplicaKey { broker: BrokerId(3), ..voters[0].key };
    let configuration = Some(millrace_raft::Configuration::first(voters));
    let removed = HardState { epoch: 1, epochs: vec![(1, 0)], configuration, ..HardState::default() };
    let find = |state| Orphans::find(image, &[(partition, state)].into(), &[partition].into(), me);
    assert_eq!(find(removed.retired()).retired().len(), 1);
    assert_eq!(find(removed).left_behind(), [(partition, ReplicaKind::Replica)]);
    assert_eq!(find(HardState::default()).left_behind(), [(partition, ReplicaKind::Replica)], "no removal is recorded");
}

#[test]
fn a_replica_that_has_retired_and_returned_does_not_open_its_old_log() {
    let (cluster, partition) = fixture(&[1, 2], None);
    let image = cluster.nodes[&1].core.image();
    let mut voters = target(image.topic("t").expect("there"), 0, image).voters;
    let me = voters.remove(0).key;
    let configuration = Some(millrace_raft::Configuration::first(voters));
    let catching_up = HardState { epoch: 1, epochs: vec![(1, 0)], configuration, ..HardState::default() };
    let find = |state| Orphans::find(image, &[(partition, state)].into(), &[partition].into(), me);
    assert_eq!(find(catching_up.retired()).former(), [partition]);
    assert_eq!(find(catching_up), Orphans::default());
    assert_eq!(find(HardState::default()), Orphans::default(), "the log of a release without epochs");
}

#[test]
fn a_replica_found_at_the_start_runs_until_it_can_retire() {
    let (mut cluster, partition) = fixture(&[1, 2], None);
    move_to(&mut cluster, Some(&[2, 3]));
    finish(&mut cluster, 2, partition);
    let journal = cluster.nodes[&1].journal.clone();
    let gone = TopicPartition::new(millrace_types::TopicId(uuid::Uuid::from_u128(1)), 0);
    cluster.left = vec![(partition, ReplicaKind::Replica), (gone, ReplicaKind::Replica)];
    cluster.stored = vec![gone];
    cluster.start(1, 2, journal);
    cluster.pass(1_200);
    assert_eq!(cluster.stored, [gone], "no deletion of that topic is recorded");
    assert_eq!(cluster.nodes[&1].replicas.keys().collect::<Vec<_>>(), [&partition]);
    assert_eq!(cluster.nodes[&1].retiring, [(partition, true)]);
    remove_retired(&mut cluster, 1, partition);
    assert!(cluster.nodes[&1].replicas.is_empty());
}
