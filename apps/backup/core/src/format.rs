//! The content of a backup or a restore point. The object is JSON:
//! `{"version": 1, "checksum": CRC-32C of the next value, "backup": ..}`.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use millrace_cluster::keys::KeyRing;
use millrace_coordinator::Deliveries;
use millrace_metadata::config::{
    CLEANUP_POLICY, DELETE_RETENTION_MS, MIN_COMPACTION_LAG_MS, QUEUE_NAMES, RETENTION_BYTES, RETENTION_MS,
    TopicSettings, escape_queue_name,
};
use millrace_metadata::security::{Quota, UserCredential};
use millrace_metadata::tiering::CopySource;
use millrace_metadata::{ConfigResource, Image, Topic, is_internal};
use millrace_protocol::crc32c;
use millrace_tier::{FormatError, Name};
use millrace_types::acl::Acl;
use millrace_types::{LeaderEpoch, Offset, SchemaIdRanges, Secret, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

const VERSION: u16 = 1;
/// The offsets of a point before so many further undos of a topic are refused.
const MAX_ANCESTORS: usize = 16;

/// All that a restore needs besides the records.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// The id of the cluster.
    pub cluster_id: String,
    /// The time of the backup.
    pub taken_at: Timestamp,
    /// The topics, without the internal ones.
    pub topics: Vec<SavedTopic>,
    /// The folders that wait for their purge.
    pub purges: Vec<String>,
    /// The dynamic settings of all brokers, of groups and of client metrics.
    pub settings: Vec<(ConfigResource, BTreeMap<String, String>)>,
    /// The ACLs.
    pub acls: Vec<Acl>,
    /// The quotas.
    pub quotas: Vec<Quota>,
    /// The names of the users.
    pub users: Vec<String>,
    /// Their credentials, sealed by the cluster key, in Base64. A cluster without a key leaves them out.
    pub credentials: Option<String>,
    /// The groups with offsets, by id.
    pub groups: BTreeMap<String, SavedGroup>,
    /// Only in a restore point: the partitions with records, by their topic's folder and their number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ends: BTreeMap<String, BTreeMap<i32, SavedEnd>>,
    /// Whether this is a point that pins all its objects. Those of 0.1.3 follow later deletions.
    #[serde(default)]
    pub is_pinned: bool,
    /// The highest generation of a restore into the cluster, of a topic that an undo has created, and of a key-value
    /// store that may take the name of an earlier one.
    #[serde(default)]
    pub generation: u32,
    /// The ranges of the ids that schemas have had.
    #[serde(default, skip_serializing_if = "SchemaIdRanges::is_empty")]
    pub schema_ids: SchemaIdRanges,
    /// The partitions that are as in an earlier point, or empty.
    #[serde(default)]
    pub left_out: Vec<LeftOut>,
    /// The topics with records that no point waits for: those without a folder or without uploads, and mirrors.
    #[serde(default)]
    pub unsaved: Vec<String>,
    /// The topics that took writes while the ends were measured, and so can be ahead of the others.
    #[serde(default)]
    pub unheld: Vec<String>,
    /// The folders that were erased from the point.
    #[serde(default)]
    pub erased: Vec<String>,
}

/// A partition whose newest records a point lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// The topic.
    pub topic: String,
    /// The number of the partition.
    pub partition: i32,
    /// The cause.
    pub cause: String,
}

impl std::fmt::Display for LeftOut {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "partition {} of {}: {}", self.partition, self.topic, self.cause)
    }
}

/// A partition in a restore point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedEnd {
    /// The epoch and the counter of its manifest.
    pub manifest: (LeaderEpoch, u32),
    /// The log start offset of that manifest.
    pub start: Offset,
    /// The end of the records.
    pub end: Offset,
    /// The first offset of the open transactions, or else the end. `null` if the point could only take the uploaded
    /// records: of a mirror, or of a topic whose uploads are switched off.
    pub undecided: Option<Offset>,
    /// The lowest offset below the end that a group has yet to read.
    pub needed: Option<Offset>,
}

impl SavedEnd {
    pub(crate) const fn name(&self) -> Name {
        Name { epoch: self.manifest.0, counter: self.manifest.1 }
    }
}

/// A topic in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedTopic {
    /// The name.
    pub name: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of replicas.
    pub replication_factor: i16,
    /// The settings of the topic itself.
    pub overrides: BTreeMap<String, String>,
    /// The effective settings that delete records. They are set on the topic if the new cluster has other defaults.
    pub retention: BTreeMap<String, String>,
    /// The folder in the store; `null` without tiering.
    pub folder: Option<String>,
    /// Whether it was a mirror of another cluster's topic.
    #[serde(default)]
    pub mirror: bool,
    /// The first folder from which it descends by one or more copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<String>,
    /// See [`CopySource::history`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<(String, String)>,
}

impl SavedTopic {
    /// The source for a copy of the topic in `folder` as of `point`.
    pub(crate) fn source(&self, folder: String, point: String) -> CopySource {
        CopySource { point, folder, copy_of: self.copy_of.clone(), ancestors: self.ancestors.clone() }
    }

    /// The age at which the topic deletes its records, if it does.
    #[must_use]
    pub fn retention_ms(&self) -> Option<i64> {
        let value = |key| self.overrides.get(key).or_else(|| self.retention.get(key));
        value(CLEANUP_POLICY.name).filter(|policy| policy.contains("delete"))?;
        value(RETENTION_MS.name)?.parse().ok().filter(|limit| *limit >= 0)
    }
}

/// A group in a backup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedGroup {
    /// Whether it is a share group.
    pub is_share: bool,
    /// The topic, the partition, the offset and the text of each commit. A share group's text is its [`Deliveries`].
    pub offsets: Vec<(String, i32, Offset, String)>,
    /// Only during a restore: the settings of a share group, without which a queue would drop jobs.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: BTreeMap<String, String>,
}

impl SavedGroup {
    /// Whether it is a share group with only a start offset in some partition, so that finished jobs may run again.
    #[must_use]
    pub fn lacks_deliveries(&self) -> bool {
        self.is_share && self.offsets.iter().any(|(.., state)| state.is_empty())
    }
}

#[derive(Serialize, Deserialize)]
struct Envelope<'a> {
    version: u16,
    checksum: u32,
    #[serde(borrow)]
    backup: &'a RawValue,
}

/// The settings that delete records.
pub(crate) fn retention(settings: &TopicSettings, with_compaction: bool) -> BTreeMap<String, String> {
    let policies = [settings.compact.then_some("compact"), settings.delete.then_some("delete")];
    let mut all = BTreeMap::from([
        (CLEANUP_POLICY.name.to_owned(), policies.into_iter().flatten().collect::<Vec<_>>().join(",")),
        (RETENTION_BYTES.name.to_owned(), settings.retention_bytes.to_string()),
        (RETENTION_MS.name.to_owned(), settings.retention_ms.to_string()),
    ]);
    if with_compaction {
        all.insert(DELETE_RETENTION_MS.name.to_owned(), settings.delete_retention_ms.to_string());
        all.insert(MIN_COMPACTION_LAG_MS.name.to_owned(), settings.min_compaction_lag_ms.to_string());
    }
    all
}

/// The dynamic settings that belong neither to a topic nor to a single broker.
pub(crate) fn settings(image: &Image) -> impl Iterator<Item = (ConfigResource, &BTreeMap<String, String>)> {
    let groups = image.group_configs().iter().map(|(id, own)| (ConfigResource::Group(id.clone()), own));
    let metrics = image.client_metrics().iter().map(|(name, own)| (ConfigResource::ClientMetrics(name.clone()), own));
    std::iter::once((ConfigResource::Broker(None), &image.broker_configs().default)).chain(groups).chain(metrics)
}

impl Backup {
    /// Takes all but the time and the credentials from `image`.
    pub(crate) fn of(image: &Image, groups: BTreeMap<String, SavedGroup>) -> Self {
        let saved = |topic: &Topic| SavedTopic {
            name: topic.name.to_string(),
            partitions: topic.partition_count(),
            replication_factor: topic.replication_factor(),
            overrides: topic.overrides.clone(),
            retention: retention(&topic.settings, topic.settings.compact),
            folder: topic.tiering.folder.as_ref().map(|folder| folder.path.clone()),
            mirror: topic.is_mirror(),
            copy_of: topic.tiering.folder.as_ref().and_then(|folder| folder.copy_of().map(str::to_owned)),
            ancestors: topic
                .tiering
                .folder
                .iter()
                .filter_map(|folder| folder.source.as_ref())
                .flat_map(CopySource::history)
                .take(MAX_ANCESTORS)
                .collect(),
        };
        let mut users: Vec<String> = image.security().credentials().map(|user| user.name.clone()).collect();
        users.dedup();
        let recreated = image.membership().deleted_stores.iter().map(|(_, generation)| *generation);
        // A store may be deleted and created again before the next backup.
        let successors = image.unsorted_topics().filter_map(|topic| image.successor_generation(topic));
        let numbered = recreated.chain(successors).fold(image.tiering().generation, u32::max);
        let restored = image.topics().filter(|topic| topic.tiering.folder.as_ref().is_some_and(|own| own.is_restored));
        Self {
            cluster_id: image.cluster_id().to_owned(),
            topics: image.topics().filter(|topic| !is_internal(&topic.name)).map(|topic| saved(topic)).collect(),
            purges: image.tiering().purges.keys().cloned().collect(),
            settings: settings(image).map(|(resource, own)| (resource, own.clone())).collect(),
            acls: image.security().acls().iter().cloned().collect(),
            quotas: image.security().quotas().cloned().collect(),
            users,
            groups,
            generation: restored.map(|topic| topic.first_generation).fold(numbered, u32::max),
            schema_ids: image.membership().schema_ids.clone(),
            ..Self::default()
        }
    }

    /// Returns what `groups` have in the restored partitions, none of it beyond their `end`. Share groups get their
    /// settings from this backup, and so does a queue of these topics that has no offsets yet.
    pub(crate) fn restored_groups(
        &self,
        groups: &BTreeMap<String, SavedGroup>,
        end: impl Fn(&str, i32) -> Option<Offset>,
    ) -> BTreeMap<String, SavedGroup> {
        let mut restored = BTreeMap::new();
        for (id, group) in groups {
            let fit = |(topic, number, offset, text): &(String, i32, Offset, String)| {
                let end = end(topic, *number)?;
                let text = if group.is_share { Deliveries::cut(text, end) } else { text.clone() };
                Some((topic.clone(), *number, end.min(*offset), text))
            };
            let offsets = group.offsets.iter().filter_map(fit).collect();
            restored.insert(id.clone(), SavedGroup { is_share: group.is_share, offsets, settings: BTreeMap::new() });
        }
        restored.retain(|_, group| !group.offsets.is_empty());
        let topics = self.topics.iter().filter(|topic| end(&topic.name, 0).is_some());
        let queues: BTreeSet<String> =
            topics.filter_map(|topic| QUEUE_NAMES.set_in(&topic.overrides)).flatten().collect();
        for (resource, settings) in &self.settings {
            let ConfigResource::Group(id) = resource else { continue };
            if restored.get(id).map_or_else(|| queues.contains(&escape_queue_name(id)), |group| group.is_share) {
                let group = restored.entry(id.clone()).or_default();
                group.is_share = true;
                group.settings = settings.clone();
            }
        }
        restored
    }

    /// The topic `name`, if it has a folder, and that folder.
    #[must_use]
    pub fn saved(&self, name: &str) -> Option<(&SavedTopic, &str)> {
        self.topics.iter().find(|topic| topic.name == name).and_then(|topic| Some((topic, topic.folder.as_deref()?)))
    }

    /// The reason why the point lacks records that the topic `name` had at its time, if it does.
    #[must_use]
    pub fn lack(&self, name: &str) -> Option<String> {
        let unsaved = || {
            self.unsaved
                .iter()
                .find(|own| *own == name)
                .map(|_| format!("{name} was a mirror, or its uploads were disabled"))
        };
        self.left_out.iter().find(|one| one.topic == name).map(LeftOut::to_string).or_else(unsaved)
    }

    /// Whether the partition is left out. The store may then have lost some of its objects.
    pub(crate) fn leaves_out(&self, name: &str, number: i32) -> bool {
        self.left_out.iter().any(|one| one.topic == name && one.partition == number)
    }

    /// Removes the topic `name` with its records and the offsets in it.
    pub(crate) fn remove(&mut self, name: &str) -> Option<SavedTopic> {
        let topic = self.topics.remove(self.topics.iter().position(|topic| topic.name == name)?);
        self.ends.remove(topic.folder.as_deref().unwrap_or_default());
        self.left_out.retain(|one| one.topic != name);
        self.groups.values_mut().for_each(|group| group.offsets.retain(|(own, ..)| own != name));
        self.groups.retain(|_, group| !group.offsets.is_empty());
        Some(topic)
    }

    pub(crate) fn seal(
        &mut self,
        credentials: &[UserCredential],
        keys: &KeyRing,
        nonce: [u8; 24],
    ) -> serde_json::Result<()> {
        let plain = Secret::new(serde_json::to_vec(credentials)?);
        let sealed = keys.seal_backup(nonce, plain.expose());
        self.credentials = sealed.filter(|_| !credentials.is_empty()).map(|sealed| STANDARD.encode(sealed));
        Ok(())
    }

    /// Returns `None` if the backup has credentials that `keys` do not open.
    pub(crate) fn unseal(&self, keys: Option<&KeyRing>) -> Option<Vec<UserCredential>> {
        let Some(sealed) = &self.credentials else { return Some(Vec::new()) };
        serde_json::from_slice(Secret::new(keys?.open_backup(&STANDARD.decode(sealed).ok()?)?).expose()).ok()
    }

    /// The bytes in the store.
    ///
    /// # Errors
    /// A value has no JSON form.
    pub fn encode(&self) -> serde_json::Result<Vec<u8>> {
        let backup = &to_raw_value(self)?;
        serde_json::to_vec(&Envelope { version: VERSION, checksum: crc32c(backup.get().as_bytes()), backup })
    }

    /// Reads a backup.
    ///
    /// # Errors
    /// See [`FormatError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        let Envelope { version, checksum, backup } =
            serde_json::from_slice(bytes).map_err(|_| FormatError::Malformed)?;
        match version {
            VERSION if checksum != crc32c(backup.get().as_bytes()) => Err(FormatError::Checksum),
            VERSION => serde_json::from_str(backup.get()).map_err(|_| FormatError::Malformed),
            other => Err(FormatError::Version(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_returns_with_its_settings_and_only_with_its_topic() {
        let settings = BTreeMap::from([("share.ordering".to_owned(), "key".to_owned())]);
        let saved = vec![(ConfigResource::Group("g".to_owned()), settings.clone())];
        let backup = Backup { settings: saved, ..Backup::default() };
        let groups = |offset, settings| {
            let offsets = vec![("t".to_owned(), 0, offset, String::new())];
            BTreeMap::from([("g".to_owned(), SavedGroup { is_share: true, offsets, settings })])
        };
        assert_eq!(backup.restored_groups(&groups(9, BTreeMap::new()), |_, _| Some(5)), groups(5, settings));
        assert!(groups(9, BTreeMap::new())["g"].lacks_deliveries());
        assert!(backup.restored_groups(&groups(9, BTreeMap::new()), |_, _| None).is_empty());
    }

    #[test]
    fn a_backup_with_any_flipped_bit_is_refused() {
        let backup = Backup { cluster_id: "c".to_owned(), taken_at: 17, ..Backup::default() };
        let bytes = backup.encode().expect("JSON");
        assert_eq!(Backup::decode(&bytes), Ok(backup));
        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert!(Backup::decode(&changed).is_err(), "bit {bit}");
        }
    }
}
