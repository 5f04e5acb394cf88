//! Derives from the metadata image which of this broker's replicas and witnesses (voters without a log) must start,
//! change or stop.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_metadata::membership::Feature;
use millrace_metadata::{Assignment, Broker, Change, Entry, Image, Topic};
use millrace_mutation::mutation;
use millrace_raft::{ReplicaKey, Voter, VoterRole};
use millrace_replica::{ReplicaKind, TargetVoters, log_config};
use millrace_storage::LogConfig;
use millrace_types::{BrokerId, DirectoryId, TopicId, TopicPartition};

use super::apps;
use super::event::MetadataEffect;
use super::unknown::is_deleted;

/// Starts every replica and every witness of `broker`.
pub(super) fn create_all(image: &Image, broker: BrokerId, out: &mut Vec<MetadataEffect>) {
    for topic in image.topics() {
        create(topic, topic.partitions_on(broker), image, out);
        witness(topic, topic.witnessed_on(broker), image, out);
    }
}

/// Lists the replicas and witnesses of `broker`.
pub(crate) fn parts(image: &Image, broker: BrokerId) -> impl Iterator<Item = (TopicPartition, ReplicaKind)> {
    image.topics().flat_map(move |topic| {
        let replicas = topic.partitions_on(broker).map(|partition| (partition, ReplicaKind::Replica));
        replicas.chain(topic.witnessed_on(broker).map(|partition| (partition, ReplicaKind::Witness)))
    })
}

/// Emits the effects that bring the replicas of `broker` from image `before` to image `after`. `entries` are the log
/// entries between the two images, and determine which topics need comparing.
pub(super) fn follow(
    before: &Image,
    after: &Image,
    entries: &[Entry],
    broker: BrokerId,
    out: &mut Vec<MetadataEffect>,
) {
    let mut touched = BTreeSet::new();
    // Compaction and the shared journal begin when an upgrade is finalized.
    let mut everything = before.membership().feature_level != after.membership().feature_level;
    everything |= apps::may_change_logs(before, after);
    everything |= before.membership().switches != after.membership().switches;
    let mut moved = BTreeSet::new();
    for change in entries.iter().flat_map(|entry| &entry.changes) {
        touched.extend(change.touched_topics());
        everything |= matches!(change, Change::SetBrokerConfig { .. });
        if let Change::RegisterBroker(registered) = change
            && before.broker(registered.id).is_some_and(|known| known.directory != registered.directory)
        {
            moved.insert(registered.id);
        }
    }
    if everything {
        touched.extend(after.topics().map(|topic| topic.id));
    }
    for id in touched {
        follow_topic(before, after, id, broker, out);
    }
    retarget(after, &moved, broker, out);
}

/// Returns the partitions that `entries` created, on any broker. `entries` lead from image `before` to image `after`.
pub(super) fn created(before: &Image, after: &Image, entries: &[Entry]) -> Vec<TopicPartition> {
    let changes = entries.iter().flat_map(|entry| &entry.changes);
    let grown = changes.filter_map(|change| match change {
        Change::CreateTopic(topic) => Some(topic.id),
        Change::CreatePartitions(added) => Some(added.id),
        _ => None,
    });
    let grown: BTreeSet<TopicId> = grown.collect();
    let count = |image: &Image, id| image.topic_by_id(id).map_or(0, |topic| topic.partition_count());
    let added = |id| (count(before, id)..count(after, id)).map(move |number| TopicPartition::new(id, number));
    grown.into_iter().flat_map(added).collect()
}

/// Returns the names of the topics deleted between `before` and `after`, even if a name has since been reused.
/// `entries` are the log entries in between, or `None` if `after` came from a snapshot.
pub(super) fn deleted(before: &Image, after: &Image, entries: Option<&[Entry]>) -> BTreeSet<Arc<str>> {
    let name = |topic: &Arc<Topic>| Arc::clone(&topic.name);
    let Some(entries) = entries else {
        return before.topics().filter(|topic| is_deleted(after, topic.id)).map(name).collect();
    };
    let changes = entries.iter().flat_map(|entry| &entry.changes);
    let ids = changes.filter_map(|change| if let Change::DeleteTopic { id } = change { Some(*id) } else { None });
    ids.filter_map(|id| before.topic_by_id(id)).map(name).collect()
}

/// Sends the intended voters again to each local replica whose partition involves a broker in `moved`.
///
/// `moved` holds the brokers that have registered a new data directory. A voter is identified by its broker id together
/// with its data directory. So each of these brokers now counts as a new voter.
#[mutation(RetargetNobody)]
fn retarget(image: &Image, moved: &BTreeSet<BrokerId>, broker: BrokerId, out: &mut Vec<MetadataEffect>) {
    if moved.is_empty() {
        return;
    }
    for topic in image.topics() {
        let concerned = |partition: &TopicPartition| {
            let assignment = topic.assignment(partition.partition);
            assignment.is_some_and(|assignment| assignment.involved().any(|host| moved.contains(&host)))
        };
        let partitions = topic.partitions_on(broker).filter(concerned);
        out.extend(partitions.map(|partition| MetadataEffect::RetargetReplica { partition }));
    }
}

fn follow_topic(before: &Image, after: &Image, id: TopicId, broker: BrokerId, out: &mut Vec<MetadataEffect>) {
    let old = before.topic_by_id(id);
    let new = after.topic_by_id(id);
    let same = old.zip(new).is_none_or(|(old, new)| old.settings == new.settings)
        && new.is_none_or(|new| !apps::changes_logs_of(new, before, after))
        && before.membership().feature_level == after.membership().feature_level
        && before.defaults().producer_expiration_ms == after.defaults().producer_expiration_ms
        && before.defaults().replica_lag_max_ms == after.defaults().replica_lag_max_ms;
    let other = |at: &TopicPartition| {
        old.and_then(|old| old.assignment(at.partition)) != new.and_then(|new| new.assignment(at.partition))
    };
    // A reassignment ends one partition at a time, so the sets must not have the whole topic.
    let [(had, witnessed), (has, witnesses)] = [old, new].map(|topic| hosted(topic, broker, |at| !same || other(at)));
    let gone = had.difference(&has).chain(witnessed.difference(&witnesses)).copied();
    let Some(topic) = new else {
        return out.extend(gone.map(|partition| MetadataEffect::DeleteReplica { partition }));
    };
    out.extend(gone.map(|partition| MetadataEffect::RetireReplica { partition, retire: true }));
    create(topic, has.difference(&had).copied(), after, out);
    witness(topic, witnesses.difference(&witnessed).copied(), after, out);
    let retargeted = had.intersection(&has).copied().filter(other);
    out.extend(retargeted.map(|partition| MetadataEffect::RetargetReplica { partition }));
    if !same {
        let config = log_config(&topic.settings, after);
        out.extend(
            had.intersection(&has)
                .map(|partition| MetadataEffect::ConfigureReplica { partition: *partition, config: config.clone() }),
        );
    }
}

/// Returns two sets of the topic's wanted partitions: where `broker` has a replica, and where it has a witness.
fn hosted(
    topic: Option<&Arc<Topic>>,
    broker: BrokerId,
    is_wanted: impl Fn(&TopicPartition) -> bool,
) -> (BTreeSet<TopicPartition>, BTreeSet<TopicPartition>) {
    let Some(topic) = topic else { return Default::default() };
    let replicas = replicas_on(topic, broker).into_iter().filter(&is_wanted).collect();
    (replicas, topic.witnessed_on(broker).filter(&is_wanted).collect())
}

/// Returns the partitions of a topic with a replica on `broker`. A replica that a reassignment moves away still counts
/// until that reassignment completes.
#[mutation(RetireBeforeDone => topic
    .partitions_on(broker)
    .filter(|at| topic.assignment(at.partition).is_some_and(|one| one.target_replicas().contains(&broker)))
    .collect())]
fn replicas_on(topic: &Topic, broker: BrokerId) -> Vec<TopicPartition> {
    topic.partitions_on(broker).collect()
}

fn witness(
    topic: &Topic,
    partitions: impl Iterator<Item = TopicPartition>,
    image: &Image,
    out: &mut Vec<MetadataEffect>,
) {
    out.extend(partitions.map(|partition| {
        let voters = voters(topic, partition.partition, image);
        MetadataEffect::CreateWitness { partition, voters }
    }));
}

fn create(
    topic: &Topic,
    partitions: impl Iterator<Item = TopicPartition>,
    image: &Image,
    out: &mut Vec<MetadataEffect>,
) {
    let config = LogConfig { restored_below: topic.restored_below(), ..log_config(&topic.settings, image) };
    out.extend(partitions.map(|partition| {
        let voters = voters(topic, partition.partition, image);
        MetadataEffect::CreateReplica { partition, config: config.clone(), voters }
    }));
}

/// Returns a partition's initial voters: its replicas and its witness.
///
/// A voter is identified by its broker, and by the data directory that the broker had when the partition was created or
/// last reassigned. A partition with a single replica uses the broker's current directory instead, since no other copy
/// of the data exists.
///
/// Returns an empty list if this broker is not an initial voter. Its replica then learns the voters when it joins the
/// Raft group.
fn voters(topic: &Topic, partition: i32, image: &Image) -> Vec<Voter> {
    let Some(assignment) = topic.assignment(partition) else { return Vec::new() };
    if image.local().broker.is_some_and(|here| assignment.hosts().all(|host| host != here)) {
        return Vec::new();
    }
    let voter = |(broker, directory): (BrokerId, DirectoryId)| {
        let role = if assignment.witness == Some(broker) { VoterRole::Witness } else { VoterRole::Data };
        Voter { key: ReplicaKey { broker, directory }, role }
    };
    if assignment.directories.is_empty() {
        let registered = assignment.hosts().filter_map(|id| image.broker(id));
        return registered.map(|broker| voter((broker.id, broker.directory))).collect();
    }
    assignment.hosts().zip(assignment.directories.iter().copied()).map(voter).collect()
}

/// Emits the effects that bring the replicas of `broker` from image `before` to the snapshot `after`. Compares every
/// topic, because the log entries in between are not available.
pub(super) fn follow_snapshot(before: &Image, after: &Image, broker: BrokerId, out: &mut Vec<MetadataEffect>) {
    let all: BTreeSet<TopicId> = before.topics().chain(after.topics()).map(|topic| topic.id).collect();
    for id in all {
        follow_topic(before, after, id, broker, out);
    }
    let is_moved = |known: &&Broker| after.broker(known.id).is_some_and(|now| now.directory != known.directory);
    let moved = before.brokers().values().filter(is_moved).map(|known| known.id).collect();
    retarget(after, &moved, broker, out);
}

/// Returns the voters that a partition should have: its replicas and its witness, with the data directories that their
/// brokers registered last. Empty when a broker or the partition is unknown.
#[must_use]
#[mutation(TargetOfFirstDirectories => voters(topic, partition, image).into())]
pub fn target(topic: &Topic, partition: i32, image: &Image) -> TargetVoters {
    let Some(assignment) = topic.assignment(partition) else { return TargetVoters::default() };
    let voter = |host: BrokerId| {
        let directory = image.broker(host)?.directory;
        let role = if assignment.target_witness() == Some(host) { VoterRole::Witness } else { VoterRole::Data };
        Some(Voter { key: ReplicaKey { broker: host, directory }, role })
    };
    let voters = assignment.target_hosts().map(voter).collect::<Option<Vec<_>>>().unwrap_or_default();
    let epoch = assignment.reassignment.as_ref().map(|reassignment| reassignment.epoch);
    // An only replica has a directory in its assignment just while it moves.
    let is_source_lost = match (&assignment.replicas[..], &assignment.directories[..]) {
        ([only], [directory]) => image.broker(*only).is_some_and(|broker| broker.directory != *directory),
        _ => false,
    };
    // An earlier release, to which this broker may still return, would not keep the copies.
    let displaces = assignment.witness.is_some_and(|id| assignment.has_replica(id))
        && image.membership().supports(Feature::AutomaticWitnesses);
    let copies = if displaces { assignment.replicas.len().min(assignment.target_replicas().len()) } else { 0 };
    TargetVoters { voters, epoch, is_source_lost, kept_copies: u8::try_from(copies).unwrap_or(u8::MAX) }
}

fn assignment(image: &Image, partition: TopicPartition) -> Option<&Assignment> {
    image.topic_by_id(partition.topic)?.assignment(partition.partition)
}

/// Returns the role of `broker` in `partition` according to `image`: replica, witness, or `None` for neither.
#[must_use]
pub fn part(image: &Image, partition: TopicPartition, broker: BrokerId) -> Option<ReplicaKind> {
    let assignment = assignment(image, partition)?;
    if assignment.has_replica(broker) {
        Some(ReplicaKind::Replica)
    } else {
        assignment.has_witness(broker).then_some(ReplicaKind::Witness)
    }
}

/// Starts one replica or witness.
pub(super) fn create_one(image: &Image, partition: TopicPartition, part: ReplicaKind, out: &mut Vec<MetadataEffect>) {
    let Some(topic) = image.topic_by_id(partition.topic) else { return };
    let partitions = std::iter::once(partition);
    match part {
        ReplicaKind::Replica => create(topic, partitions, image, out),
        ReplicaKind::Witness => witness(topic, partitions, image, out),
    }
}
