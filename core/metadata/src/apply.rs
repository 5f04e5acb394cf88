//! Applies metadata log entries to an image (the in-memory state of the metadata), with one function for each kind of
//! change.
//!
//! `apply` succeeds for every entry that [`crate::plan`] produced from the same image. An error therefore means a
//! corrupt log or a bug, and the broker stops.

pub(crate) mod apps;
mod membership;
mod tiering;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::{BrokerId, START_BITS, TopicId, restoration_of};

use crate::broker::Broker;
use crate::config::TopicSettings;
use crate::entry::{Change, Entry, EntryError, NewAssignments, TopicRecord};
use crate::identity::Acceptor;
use crate::image::Image;
use crate::name::is_internal;
use crate::reassignment::{TargetReached, TopicTargets};
use crate::tiering::TopicTiering;
use crate::topic::{Assignment, Topic, TopicPolicy};

/// Why an entry cannot be applied to an image.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ApplyError {
    /// The entry founds a cluster, but the cluster already exists.
    #[error("the metadata log has a second Genesis entry")]
    Genesis,
    /// The list of acceptors is empty or names a broker twice.
    #[error("the list of acceptors {0:?} is invalid")]
    Acceptors(Vec<Acceptor>),
    /// The topic does not exist.
    #[error("there is no topic with the id {0}")]
    NoTopic(TopicId),
    /// The topic was not created as a mirror.
    #[error("the topic with the id {0} is not adopted")]
    NotAdopted(TopicId),
    /// A topic with this name or id exists.
    #[error("topic {name} ({id}) exists already")]
    TopicExists {
        /// The topic name.
        name: String,
        /// The topic id.
        id: TopicId,
    },
    /// A partition has no replicas, a duplicate replica, or a replica on an unregistered broker.
    #[error("partition {number} of topic {topic} has the invalid replicas {replicas:?}")]
    Replicas {
        /// The topic.
        topic: TopicId,
        /// The position of the partition in the change.
        number: usize,
        /// The partition's replicas.
        replicas: Vec<BrokerId>,
    },
    /// The partition does not exist, or has no reassignment to this target.
    #[error("partition {1} of topic {0} has no such reassignment")]
    NoReassignment(TopicId, i32),
    /// A change of membership contradicts the image.
    #[error("{0}")]
    Membership(String),
    /// The entry cannot be encoded for the hash chain.
    #[error(transparent)]
    Entry(#[from] EntryError),
}

/// Applies `entry`, which advances the image by one epoch.
///
/// # Errors
/// When the entry cannot be applied to the image. The image may then contain a part of the entry and must be dropped.
pub fn apply(image: &mut Image, entry: &Entry) -> Result<(), ApplyError> {
    let encoded = entry.encode()?;
    advance(image, entry, &encoded)
}

/// Applies an entry given as the bytes that its proposer encoded. The hash chain covers these original bytes, because
/// an entry from a later release may have fields that this release ignores.
///
/// # Errors
/// In the same cases as [`apply`], and when this release cannot decode the entry.
pub fn apply_encoded(image: &mut Image, encoded: &[u8]) -> Result<Entry, ApplyError> {
    let entry = Entry::decode(encoded)?;
    advance(image, &entry, encoded)?;
    Ok(entry)
}

fn advance(image: &mut Image, entry: &Entry, encoded: &[u8]) -> Result<(), ApplyError> {
    // Forget which process proposed the previous entry: it may skip the Paxos prepare phase for this one entry only. If
    // this entry has a `Proposed` change, that change sets the new proposer. An entry written by a cluster's only
    // acceptor has no `Proposed` change.
    image.proposal = None;
    for change in &entry.changes {
        apply_change(image, change)?;
    }
    image.epoch += 1;
    image.hash = image.hash.extend(encoded);
    Ok(())
}

/// Applies one change without advancing the epoch. Also used to load the changes of a snapshot.
pub(crate) fn apply_change(image: &mut Image, change: &Change) -> Result<(), ApplyError> {
    match change {
        Change::Genesis { .. } if !image.cluster_id.is_empty() => Err(ApplyError::Genesis),
        Change::Genesis { cluster_id, acceptors, level } => {
            image.founding_level = *level;
            image.cluster_id.clone_from(cluster_id);
            if acceptors.is_empty() { Ok(()) } else { set_acceptors(image, acceptors) }
        }
        Change::Proposed(proposal) => {
            image.proposal = Some(*proposal);
            Ok(())
        }
        Change::SetAcceptors { acceptors } => set_acceptors(image, acceptors),
        Change::RegisterBroker(broker) => {
            register(image, broker);
            Ok(())
        }
        Change::BrokerStarts(starts) => {
            image.starts = Arc::new(starts.clone());
            Ok(())
        }
        Change::Membership(change) => {
            membership::apply(image, change).map_err(ApplyError::Membership)?;
            image.follow_policy();
            Ok(())
        }
        Change::Security(change) => {
            Arc::make_mut(&mut image.security).apply(change);
            Ok(())
        }
        Change::Tiering(change) => tiering::apply(image, change),
        Change::Adoption(change) => apps::adoption::apply(image, change),
        Change::CreateTopic(record) => create_topic(image, record),
        Change::CreatePartitions(added) => create_partitions(image, added),
        Change::SetTarget(targets) => set_target(image, targets),
        Change::TargetDone(reached) => target_done(image, reached),
        Change::DeleteTopic { id } => delete_topic(image, *id),
        Change::SetTopicConfig { id, overrides } => set_topic_config(image, *id, overrides),
        Change::SetBrokerConfig { broker, overrides } => {
            set_broker_config(image, *broker, overrides);
            Ok(())
        }
        Change::SetGroupConfig { group, overrides } => {
            set_named(Arc::make_mut(&mut image.group_configs), group, overrides);
            Ok(())
        }
        Change::SetClientMetrics { name, overrides } => {
            set_named(Arc::make_mut(&mut image.client_metrics), name, overrides);
            Ok(())
        }
    }
}

fn set_acceptors(image: &mut Image, acceptors: &[Acceptor]) -> Result<(), ApplyError> {
    let twice = (1..acceptors.len()).any(|at| acceptors[..at].iter().any(|other| other.broker == acceptors[at].broker));
    if acceptors.is_empty() || twice {
        return Err(ApplyError::Acceptors(acceptors.to_vec()));
    }
    image.acceptors = acceptors.into();
    Ok(())
}

/// Registers a broker. If the broker is an acceptor and now has a different data directory, the acceptor list is
/// updated to the new directory. The proposer has already checked that no process with the old directory is reachable.
fn register(image: &mut Image, broker: &Broker) {
    image.founding_level = image.founding_level.min(broker.feature_level);
    let own = Acceptor { broker: broker.id, directory: broker.directory };
    if image.acceptors.is_empty() {
        image.acceptors = Arc::new([own]);
    } else if image.acceptors.iter().any(|acceptor| acceptor.broker == own.broker && *acceptor != own) {
        let replaced = |acceptor: &Acceptor| if acceptor.broker == own.broker { own } else { *acceptor };
        image.acceptors = image.acceptors.iter().map(replaced).collect();
    }
    // Other brokers may be restored too. Then neither their topics nor the metadata show what they have lost.
    let restoration = |broker: &Broker| restoration_of(broker.incarnation);
    if restoration(broker) > image.broker(broker.id).map_or(0, restoration) {
        apps::note_lost_entries(image);
    }
    let process = |broker: &Broker| (broker.directory, broker.incarnation);
    if image.broker(broker.id).map(process) != Some(process(broker)) {
        let next = image.start_of(broker.id).map_or(1, |last| last + 1);
        Arc::make_mut(&mut image.starts).insert(broker.id, next.max(broker.incarnation % (1 << START_BITS)));
        membership::end_drain(image, broker.id);
    }
    if image.membership.admitted.get(&broker.id).is_some_and(|admission| admission.directory == broker.directory) {
        Arc::make_mut(&mut image.membership).admitted.remove(&broker.id);
    }
    Arc::make_mut(&mut image.brokers).insert(broker.id, broker.clone());
    image.follow_policy();
}

fn create_topic(image: &mut Image, record: &TopicRecord) -> Result<(), ApplyError> {
    let TopicRecord { id, name, partitions, overrides } = record;
    if image.topic(name).is_some() || image.topic_by_id(*id).is_some() {
        return Err(ApplyError::TopicExists { name: name.clone(), id: *id });
    }
    if partitions.is_empty() {
        return Err(ApplyError::Replicas { topic: *id, number: 0, replicas: Vec::new() });
    }
    check_replicas(image, *id, partitions)?;
    let settings = TopicSettings::resolve(overrides, &image.layers());
    let mut topic = Topic {
        id: *id,
        name: Arc::from(name.as_str()),
        internal: is_internal(name),
        partitions: partitions.iter().map(|assignment| with_directories(image, assignment)).collect(),
        overrides: overrides.clone(),
        settings,
        policy: TopicPolicy::default(),
        tiering: TopicTiering::default(),
        first_generation: 0,
        adopted: None,
    };
    tiering::follow_overrides(image, &mut topic);
    image.put(topic);
    Ok(())
}

/// Returns the assignment with its brokers' registered directory ids filled in. An assignment that already has
/// directory ids, or has only one voter, is returned unchanged.
fn with_directories(image: &Image, assignment: &Assignment) -> Assignment {
    let mut assignment = assignment.clone();
    if assignment.hosts().count() > 1 && assignment.directories.is_empty() {
        let hosts = assignment.hosts().filter_map(|id| image.broker(id));
        assignment.directories = hosts.map(|broker| broker.directory).collect();
    }
    assignment
}

fn create_partitions(image: &mut Image, added: &NewAssignments) -> Result<(), ApplyError> {
    let mut topic = find(image, added.id)?;
    check_replicas(image, added.id, &added.partitions)?;
    topic.partitions.extend(added.partitions.iter().map(|assignment| with_directories(image, assignment)));
    image.put(topic);
    Ok(())
}

fn set_target(image: &mut Image, TopicTargets { id, targets }: &TopicTargets) -> Result<(), ApplyError> {
    let mut topic = find(image, *id)?;
    let epoch = image.epoch + 1;
    for target in targets {
        let number = usize::try_from(target.partition).unwrap_or(usize::MAX);
        let known = topic.partitions.get_mut(number).ok_or(ApplyError::NoReassignment(*id, target.partition))?;
        let registered = known.hosts().filter_map(|id| image.broker(id)).map(|broker| broker.directory);
        *known = known.retargeted(target, epoch, registered.collect());
    }
    check_replicas(image, *id, &topic.partitions)?;
    image.put(topic);
    Ok(())
}

fn target_done(image: &mut Image, reached: &TargetReached) -> Result<(), ApplyError> {
    let TargetReached { id, partition, epoch, directories } = reached;
    let mut topic = find(image, *id)?;
    let known = usize::try_from(*partition).ok().and_then(|number| topic.partitions.get_mut(number));
    let is_this_target = |known: &&mut Assignment| {
        let hosts = known.target_hosts().count();
        known.reassignment.as_ref().is_some_and(|one| one.epoch == *epoch) && directories.len() == hosts
    };
    let known = known.filter(is_this_target).ok_or(ApplyError::NoReassignment(*id, *partition))?;
    let operation = known.reassignment.as_ref().and_then(|reassignment| reassignment.operation);
    *known = known.completed(directories.clone());
    image.put(topic);
    if let Some(number) = operation {
        membership::note_finished_move(image, number);
    }
    Ok(())
}

fn delete_topic(image: &mut Image, id: TopicId) -> Result<(), ApplyError> {
    let topic = image.remove(id).ok_or(ApplyError::NoTopic(id))?;
    Arc::make_mut(&mut image.deleted).record(id);
    apps::note_deletion(image, &topic);
    if let Some(folder) = &topic.tiering.folder {
        tiering::purge(image, folder);
    }
    Ok(())
}

/// Sets the configuration of the resource `name`, or removes the resource if `overrides` is empty.
fn set_named(
    resources: &mut BTreeMap<String, BTreeMap<String, String>>,
    name: &str,
    overrides: &BTreeMap<String, String>,
) {
    if overrides.is_empty() {
        resources.remove(name);
    } else {
        resources.insert(name.to_owned(), overrides.clone());
    }
}

fn set_topic_config(image: &mut Image, id: TopicId, overrides: &BTreeMap<String, String>) -> Result<(), ApplyError> {
    let mut topic = find(image, id)?;
    apps::note_new_settings(image, &topic, overrides);
    topic.settings = TopicSettings::resolve(overrides, &image.layers());
    topic.overrides.clone_from(overrides);
    tiering::follow_overrides(image, &mut topic);
    image.put(topic);
    Ok(())
}

fn set_broker_config(image: &mut Image, broker: Option<BrokerId>, overrides: &BTreeMap<String, String>) {
    let configs = Arc::make_mut(&mut image.configs);
    match broker {
        None => configs.default.clone_from(overrides),
        Some(id) if overrides.is_empty() => {
            configs.brokers.remove(&id);
        }
        Some(id) => {
            configs.brokers.insert(id, overrides.clone());
        }
    }
    image.resolve();
}

fn find(image: &Image, id: TopicId) -> Result<Topic, ApplyError> {
    image.topic_by_id(id).map(|topic| Topic::clone(topic)).ok_or(ApplyError::NoTopic(id))
}

fn check_replicas(image: &Image, topic: TopicId, partitions: &[Assignment]) -> Result<(), ApplyError> {
    for (number, assignment) in partitions.iter().enumerate() {
        let Assignment { replicas, directories, .. } = assignment;
        let hosts: Vec<BrokerId> = assignment.hosts().collect();
        let named = directories.is_empty() || directories.len() == hosts.len();
        let target: Vec<BrokerId> = assignment.target_hosts().collect();
        let twice = |ids: &[BrokerId]| ids.iter().enumerate().any(|(at, id)| ids[..at].contains(id));
        let empty = replicas.is_empty() || assignment.target_replicas().is_empty();
        let unknown = assignment.involved().any(|id| image.broker(id).is_none());
        if empty || twice(&hosts) || twice(&target) || !named || unknown {
            return Err(ApplyError::Replicas { topic, number, replicas: assignment.involved().collect() });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::tests::{broker, image};
    use uuid::Uuid;

    fn id(number: u128) -> TopicId {
        TopicId(Uuid::from_u128(number))
    }

    fn record(name: &str, number: u128, partitions: &[&[i32]]) -> Change {
        let assignment = |ids: &&[i32]| Assignment::new(ids.iter().map(|id| BrokerId(*id)).collect());
        Change::CreateTopic(TopicRecord {
            id: id(number),
            name: name.to_owned(),
            partitions: partitions.iter().map(assignment).collect(),
            overrides: BTreeMap::new(),
        })
    }

    fn one(image: &mut Image, change: Change) -> Result<(), ApplyError> {
        apply(image, &Entry::new(vec![change]))
    }

    #[test]
    fn every_entry_advances_the_epoch_and_the_hash_chain() {
        let mut image = image(2, &[]);
        let epoch = image.epoch();
        let hash = image.hash();
        let entry = Entry::new(vec![record("a", 1, &[&[1]]), record("b", 2, &[&[2]])]);
        apply(&mut image, &entry).unwrap();
        assert_eq!(image.epoch(), epoch + 1);
        assert_eq!(image.hash(), hash.extend(&entry.encode().unwrap()));
        assert_eq!(image.check(), Ok(()));
    }

    #[test]
    fn a_change_that_does_not_fit_the_state_is_an_error() {
        let fails = |change: Change| {
            let mut image = image(2, &[]);
            one(&mut image, record("a", 1, &[&[1]])).unwrap();
            one(&mut image, change).unwrap_err()
        };
        assert!(matches!(
            fails(Change::Genesis { cluster_id: "c".to_owned(), acceptors: Vec::new(), level: 0 }),
            ApplyError::Genesis
        ));
        assert!(matches!(fails(record("a", 2, &[&[1]])), ApplyError::TopicExists { .. }));
        assert!(matches!(fails(record("b", 1, &[&[1]])), ApplyError::TopicExists { .. }));
        assert!(matches!(fails(record("b", 2, &[])), ApplyError::Replicas { .. }));
        assert!(matches!(fails(record("b", 2, &[&[1], &[]])), ApplyError::Replicas { number: 1, .. }));
        assert!(matches!(fails(record("b", 2, &[&[3]])), ApplyError::Replicas { .. }));
        assert!(matches!(fails(record("b", 2, &[&[1, 2, 1]])), ApplyError::Replicas { .. }));
        assert!(matches!(fails(Change::DeleteTopic { id: id(9) }), ApplyError::NoTopic(_)));
        let overrides = BTreeMap::new();
        assert!(matches!(fails(Change::SetTopicConfig { id: id(9), overrides }), ApplyError::NoTopic(_)));
        let added = NewAssignments { id: id(9), partitions: Vec::new() };
        assert!(matches!(fails(Change::CreatePartitions(added)), ApplyError::NoTopic(_)));
    }

    #[test]
    fn a_later_registration_replaces_the_earlier_one() {
        let mut image = image(1, &[]);
        let again = Broker { incarnation: 5, ..broker(1) };
        one(&mut image, Change::RegisterBroker(again.clone())).unwrap();
        assert_eq!(image.brokers().values().collect::<Vec<_>>(), [&again]);
    }

    #[test]
    fn every_start_of_a_broker_has_its_own_number() {
        let mut image = image(1, &[]);
        let id = BrokerId(1);
        assert_eq!(image.start_of(id), Some(1));
        let mut register = |directory: u128, incarnation: u64, rack: Option<&str>| {
            let directory = millrace_types::DirectoryId::from_u128(directory);
            let again = Broker { directory, incarnation, rack: rack.map(str::to_owned), ..broker(1) };
            one(&mut image, Change::RegisterBroker(again)).unwrap();
            let mut replay = crate::Replay::new(crate::LocalState::default());
            for record in crate::snapshot_records(&image).unwrap().iter() {
                replay.feed(record).unwrap();
            }
            assert_eq!(replay.finish().unwrap().start_of(id), image.start_of(id), "a snapshot keeps the number");
            image.start_of(id).unwrap()
        };
        assert_eq!(register(1, 7, None), 7, "starts that did not register count, too");
        assert_eq!(register(1, 7, Some("r")), 7, "the same process");
        assert_eq!(register(9, 1, None), 8, "the number grows although the incarnation starts at 1 again");
        assert_eq!(register(9, 2, None), 9);
        assert_eq!(register(9, 30, None), 30);
    }

    #[test]
    fn a_wiped_broker_is_not_a_first_voter_of_older_partitions() {
        let mut before = image(3, &[]);
        let entry = Entry::new(vec![record("a", 1, &[&[3, 1, 2]]), record("b", 2, &[&[1]])]);
        apply(&mut before, &entry).expect("applies");
        let directories = |image: &Image| {
            let topic = image.topic("a").expect("there");
            topic.partitions[0].directories.clone()
        };
        let first = directories(&before);
        assert_eq!(first, [3, 1, 2].map(|id| before.broker(BrokerId(id)).expect("registered").directory));
        assert!(before.topic("b").expect("there").partitions[0].directories.is_empty());
        let mut wiped = broker(1);
        wiped.directory = millrace_types::DirectoryId::from_u128(0x99);
        apply(&mut before, &Entry::new(vec![Change::RegisterBroker(wiped)])).expect("applies");
        assert_eq!(directories(&before), first);
        let records = crate::snapshot_records(&before).expect("written");
        let mut replay = crate::Replay::new(crate::LocalState::default());
        for bytes in &records {
            replay.feed(bytes).expect("read");
        }
        assert_eq!(directories(&replay.finish().expect("whole")), first, "also after a snapshot");
    }
}
