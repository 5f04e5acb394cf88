//! Gives the logs of a single broker their topics back, after its metadata journal has lost their creation.
//!
//! The topic's name and settings depend on what is left in the copies of the damaged metadata journal, in
//! `set-aside/metadata/`:
//!
//! - With an intact record of the creation, the topic has its own name, and the settings of the last intact record.
//! - With the name beside the id in a corrupt record, it has that name, which may have a wrong letter. It has no
//!   retention and no compaction.
//! - A log whose record keys are those of a topic with the cluster's own state becomes that topic, with the usual
//!   settings.
//! - Any other log becomes `recovered-ID`, with no retention and no compaction.
//!
//! The repair takes a recreated topic's number of partitions from the write-ahead log (WAL). For a tiered topic, the
//! WAL also names its *folder*, the prefix of its objects in the remote store. So if the metadata have lost only the
//! change that enabled tiering, tiering is turned on again.
//!
//! The first entry of the metadata log founds the cluster. If that entry is lost, the repair founds the cluster again
//! with its old id, and then applies the later intact entries, except those that contradict the state so far.

use std::collections::BTreeMap;

use millrace_types::{BrokerId, DirectoryId, FolderId, TopicId};

use super::{EntryBody, PartBody, Record, apply_remains};
use crate::apply::{ApplyError, apply};
use crate::broker::{Broker, BrokerRole};
use crate::config::{CLEANUP_POLICY, REMOTE_STORAGE_ENABLE, RETENTION_BYTES, RETENTION_MS, is_tiered};
use crate::entry::{Change, Entry, NewAssignments, TopicRecord};
use crate::image::Image;
use crate::membership::{FEATURE_LEVEL, MembershipChange};
use crate::name::apps::STATE_TOPICS;
use crate::name::{CONSUMER_OFFSETS, TRANSACTION_STATE, check_topic_name};
use crate::plan::{internal_configs, own_topic_with_key};
use crate::tiering::{Folder, TieringChange, TieringRecord, cluster_folder};
use crate::topic::Assignment;

/// The folder of a restored topic. It is that of another cluster, so no other file tells its path.
const RESTORED_FOLDER: FolderId = 1;

/// A topic that the metadata lack, wholly or in some partitions, as the other files describe it.
#[derive(Debug, Default)]
pub struct LostTopic {
    /// One more than its highest partition.
    pub partitions: usize,
    /// Whether a partition has a log.
    pub has_log: bool,
    /// The key of the first record of each log.
    pub first_keys: Vec<Vec<u8>>,
    /// Its folder in the store, or 0.
    pub folder: FolderId,
}

/// A topic that the metadata have again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecreatedTopic {
    /// Its id.
    pub id: TopicId,
    /// Its name.
    pub name: String,
    /// The number of its partitions.
    pub partitions: usize,
    /// Whether an intact record had its settings. Otherwise it keeps all its records for ever.
    pub has_settings: bool,
}

/// The remains of earlier files of the metadata journal.
#[derive(Debug, Default)]
pub struct Traces {
    records: Vec<Vec<u8>>,
    topics: BTreeMap<TopicId, TopicRecord>,
    /// The names in bytes that may be corrupt.
    names: BTreeMap<TopicId, String>,
    brokers: BTreeMap<DirectoryId, BrokerId>,
}

impl Traces {
    /// Adds a file with its `bytes` and its intact `records`. Later files must be added later.
    pub fn add<'a>(&mut self, bytes: &[u8], records: impl IntoIterator<Item = &'a [u8]>) {
        self.names.extend((0..bytes.len()).filter_map(|at| named_topic(&bytes[at..])));
        for record in records {
            let Ok(Record::Entry(EntryBody { changes, .. }) | Record::Part(PartBody { changes, .. })) =
                serde_json::from_slice(record)
            else {
                continue;
            };
            for change in Entry::decode(changes.get().as_bytes()).unwrap_or_default().changes {
                self.note(change);
            }
            self.records.push(record.to_vec());
        }
    }

    fn note(&mut self, change: Change) {
        match change {
            Change::CreateTopic(topic) => drop(self.topics.insert(topic.id, topic)),
            Change::SetTopicConfig { id, overrides } => {
                self.topics.entry(id).and_modify(|topic| topic.overrides = overrides);
            }
            Change::RegisterBroker(broker) => drop(self.brokers.insert(broker.directory, broker.id)),
            _ => {}
        }
    }

    /// Founds the cluster again in the empty `image`, and applies the intact entries that fit. `broker` is the id of
    /// the only broker, unless a record tells it.
    ///
    /// # Errors
    /// The image is not empty.
    pub fn found_again(
        &self,
        image: &mut Image,
        cluster_id: String,
        broker: BrokerId,
        directory: DirectoryId,
    ) -> Result<(), ApplyError> {
        let registration = Broker {
            id: self.brokers.get(&directory).copied().unwrap_or(broker),
            rack: None,
            endpoints: Vec::new(),
            directory,
            incarnation: 0,
            role: BrokerRole::Data,
            peer: None,
            feature_level: FEATURE_LEVEL,
            policy: BTreeMap::new(),
        };
        let genesis = Change::Genesis { cluster_id, acceptors: Vec::new(), level: FEATURE_LEVEL };
        let level = Change::Membership(MembershipChange::SetFeature(FEATURE_LEVEL));
        apply(image, &Entry::new(vec![genesis, Change::RegisterBroker(registration), level]))?;
        apply_remains(image, self.records.iter().map(Vec::as_slice));
        Ok(())
    }

    /// Adds the topic `id` or its missing partitions to `image`, on `broker`. Returns `None` if the topic has neither a
    /// log nor a name.
    ///
    /// # Errors
    /// The broker is not registered.
    pub fn recreate(
        &self,
        image: &mut Image,
        broker: BrokerId,
        id: TopicId,
        lost: &LostTopic,
    ) -> Result<Option<RecreatedTopic>, ApplyError> {
        let assignments = |count| vec![Assignment::new(vec![broker]); count];
        if let Some(topic) = image.topic_by_id(id).cloned() {
            let partitions = lost.partitions.max(topic.partitions.len());
            let added = NewAssignments { id, partitions: assignments(partitions - topic.partitions.len()) };
            apply(image, &Entry::new(vec![Change::CreatePartitions(added)]))?;
            return Ok(Some(RecreatedTopic { id, name: topic.name.to_string(), partitions, has_settings: true }));
        }
        let intact = self.topics.get(&id);
        let told = intact.map(|topic| &topic.name).or_else(|| self.names.get(&id)).map(String::as_str);
        let told = told.or_else(|| internal_name(&lost.first_keys));
        if told.is_none() && !lost.has_log {
            return Ok(None);
        }
        let is_free = |name: &&str| image.topic(name).is_none() && image.colliding(name).is_none();
        let name = told.filter(is_free).map_or_else(|| format!("recovered-{id}"), str::to_owned);
        let is_own = STATE_TOPICS.contains(&name.as_str());
        let mut overrides = match intact {
            Some(topic) => topic.overrides.clone(),
            None if is_own => internal_configs(&name, Some(image.defaults())),
            None => [(CLEANUP_POLICY.name, "delete"), (RETENTION_MS.name, "-1"), (RETENTION_BYTES.name, "-1")]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
        };
        if lost.folder == RESTORED_FOLDER {
            overrides.remove(REMOTE_STORAGE_ENABLE.name);
        } else if intact.is_none() && lost.folder > 0 {
            overrides.insert(REMOTE_STORAGE_ENABLE.name.to_owned(), "true".to_owned());
        }
        // The store has the records that have left the disk, so the topic must keep its folder.
        let folder = (lost.folder > 0 && is_tiered(&overrides)).then(|| set_folder(image, id, lost.folder));
        let given_up = TieringRecord { folder: None, gone_folder: RESTORED_FOLDER, first_generation: 0 };
        let given_up =
            (lost.folder == RESTORED_FOLDER).then_some(Change::Tiering(TieringChange::SetTopic(id, given_up)));
        let folder = folder.or(given_up);
        let partitions = lost.partitions.max(intact.map_or(1, |topic| topic.partitions.len()));
        let record = TopicRecord { id, name: name.clone(), partitions: assignments(partitions), overrides };
        apply(image, &Entry::new([Change::CreateTopic(record)].into_iter().chain(folder).collect()))?;
        Ok(Some(RecreatedTopic { id, name, partitions, has_settings: intact.is_some() || is_own }))
    }
}

/// Turns tiering on again, if a log of the topic `id` has records in a later `folder` than `image` knows. Returns
/// whether it has.
///
/// # Errors
/// An entry cannot be encoded.
pub fn recall_tiering(image: &mut Image, id: TopicId, folder: FolderId, has_evicted: bool) -> Result<bool, ApplyError> {
    let Some(topic) = image.topic_by_id(id) else { return Ok(false) };
    let known = topic.tiering.folder.as_ref().map(|known| known.id);
    if folder <= known.unwrap_or(topic.tiering.gone_folder)
        && !(has_evicted && known == Some(folder) && !topic.is_tiered())
    {
        return Ok(false);
    }
    let mut overrides = topic.overrides.clone();
    if has_evicted || image.is_folder_proof_of_tiering() {
        overrides.insert(REMOTE_STORAGE_ENABLE.name.to_owned(), "true".to_owned());
    }
    let changes = vec![Change::SetTopicConfig { id, overrides }, set_folder(image, id, folder)];
    apply(image, &Entry::new(changes))?;
    // A folder is named after an epoch, and the topic's next one must be greater.
    image.epoch = image.epoch.max(folder);
    Ok(true)
}

fn set_folder(image: &Image, id: TopicId, folder: FolderId) -> Change {
    let path = format!("{}{id}-{folder}/", cluster_folder(image.cluster_id()));
    let folder = Some(Box::new(Folder { id: folder, path, is_restored: false, source: None }));
    let known = image.topic_by_id(id).map(|topic| (topic.tiering.gone_folder, topic.first_generation));
    let (gone_folder, first_generation) = known.unwrap_or_default();
    Change::Tiering(TieringChange::SetTopic(id, TieringRecord { folder, gone_folder, first_generation }))
}

/// Reads the id and the name of a topic, if `bytes` begin with them as a `CreateTopic` has them.
fn named_topic(bytes: &[u8]) -> Option<(TopicId, String)> {
    let (id, rest) = bytes.strip_prefix(b"\"id\":\"")?.split_at_checked(36)?;
    let rest = rest.strip_prefix(b"\",\"name\":\"")?;
    let name = std::str::from_utf8(&rest[..rest.iter().take(256).position(|byte| *byte == b'"')?]).ok()?;
    check_topic_name(name).ok()?;
    Some((TopicId(uuid::Uuid::try_parse_ascii(id).ok()?), name.to_owned()))
}

/// Returns the name of the cluster's own topic whose records have such keys.
fn internal_name(keys: &[Vec<u8>]) -> Option<&'static str> {
    let name = owner_of(keys.first()?)?;
    keys.iter().all(|key| owner_of(key) == Some(name)).then_some(name)
}

/// The key of a coordinator's record is a type, the id of a group or a transaction, and the fields of that type.
fn owner_of(key: &[u8]) -> Option<&'static str> {
    if let Some(name) = own_topic_with_key(key) {
        return Some(name);
    }
    let (kind, rest) = key.split_first_chunk()?;
    let rest = after_text(rest)?;
    match u16::from_be_bytes(*kind) {
        0 => rest.is_empty().then_some(TRANSACTION_STATE),
        1 => (after_text(rest)?.len() == 4).then_some(CONSUMER_OFFSETS),
        2..=16 | 1_000..=1_015 => Some(CONSUMER_OFFSETS),
        _ => None,
    }
}

fn after_text(bytes: &[u8]) -> Option<&[u8]> {
    let (len, rest) = bytes.split_first_chunk()?;
    let (text, rest) = rest.split_at_checked(u16::from_be_bytes(*len).into())?;
    std::str::from_utf8(text).is_ok_and(|text| !text.is_empty() && !text.contains(char::is_control)).then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::LocalState;
    use crate::image::tests::image;
    use crate::record::entry_record;

    #[test]
    fn a_topic_gets_the_best_name_that_is_left_and_only_verified_settings() {
        let id = |number: u128| TopicId(uuid::Uuid::from_u128(number));
        let broker = BrokerId(1);
        let creation = |number, name: &str| {
            let overrides = BTreeMap::from([(RETENTION_MS.name.to_owned(), "5".to_owned())]);
            let partitions = vec![Assignment::new(vec![broker]); 3];
            let record = TopicRecord { id: id(number), name: name.to_owned(), partitions, overrides };
            entry_record(&Entry::new(vec![Change::CreateTopic(record)]), &image(1, &[])).unwrap()
        };
        let mut traces = Traces::default();
        let mut image = Image::new(LocalState::default());
        traces.found_again(&mut image, "c".to_owned(), broker, DirectoryId::from_u128(1)).unwrap();
        let corrupt = [creation(2, "legible"), creation(3, "intact")].concat();
        traces.add(&corrupt, [&creation(1, "intact")[..]]);
        let mut recreate = |number, key: &[u8]| {
            let lost = LostTopic { partitions: 2, has_log: true, first_keys: vec![key.to_vec()], folder: 0 };
            let topic = traces.recreate(&mut image, broker, id(number), &lost).unwrap().unwrap();
            let retention = image.topic(&topic.name).unwrap().overrides.get(RETENTION_MS.name).cloned();
            format!("{} {} {}", topic.name, topic.partitions, retention.unwrap_or_default())
        };
        assert_eq!(recreate(1, b""), "intact 3 5");
        assert_eq!(recreate(2, b""), "legible 2 -1");
        assert_eq!(recreate(3, b""), format!("recovered-{} 2 -1", id(3)), "the name is taken");
        assert_eq!(recreate(4, b"\0\0\0\0\x07"), format!("recovered-{} 2 -1", id(4)));
        assert_eq!(recreate(5, b"\0\x01\0\x01g\0\x01t\0\0\0\0"), "__consumer_offsets 2 ");
        assert_eq!(recreate(6, b"\0\0\0\x02id"), "__transaction_state 2 ");
        assert_eq!(image.check(), Ok(()));
    }
}
