//! The metadata of tiered storage: the folders of topics (rule B2), the purges (B15), and the id of the store (B16).

use std::collections::BTreeMap;

use millrace_types::{FolderId, Timestamp, TopicId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A topic's folder in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Folder {
    /// The id.
    pub id: FolderId,
    /// The name in the store, with a slash at its end.
    pub path: String,
    /// Whether the folder had its records before the topic was created (rule B18).
    pub is_restored: bool,
}

/// The tiering state of one topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicTiering {
    /// The folder. A topic has one exactly while `remote.storage.enable` is true.
    pub folder: Option<Box<Folder>>,
    /// The greatest folder that the topic has given up, or 0.
    pub gone_folder: FolderId,
}

/// The stored form of a topic's tiering state, which also carries the topic's first generation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieringRecord {
    pub(crate) folder: Option<Box<Folder>>,
    pub(crate) gone_folder: FolderId,
    pub(crate) first_generation: u32,
}

/// The tiering state of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tiering {
    /// The id of the store, once a broker has put one there.
    pub store_id: Option<u64>,
    /// The folders to empty, each with the time at which it was last found empty.
    pub purges: BTreeMap<String, Option<Timestamp>>,
    /// The number of topics with a folder.
    pub topics: usize,
    /// The generation of the last restore into this cluster, or 0. New stores and the registry begin in it.
    pub generation: u32,
    /// Whether that restore has yet to end. A restore point would then lack topics or the offsets of groups.
    pub is_restoring: bool,
}

impl Tiering {
    /// Whether the cluster needs its store.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.topics > 0 || !self.purges.is_empty()
    }
}

/// A change of the tiering state. Folders and purges also begin as a result of the changes of topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TieringChange {
    /// Replaces the state of a topic that was just created, by a restore or a snapshot.
    SetTopic(TopicId, TieringRecord),
    /// Sets the first generation of a topic that was just created.
    SetGeneration(TopicId, u32),
    /// Sets the id of the store.
    SetStore(u64),
    /// Sets the purge of a folder, and the time at which the folder was found empty.
    SetPurge(String, Option<Timestamp>),
    /// Ends the purge of a folder.
    EndPurge(String),
    /// Sets the generation of a restore, and whether it has yet to end.
    SetRestored(u32, bool),
}

/// A broker's report about the store. One that comes too late changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoreReport {
    /// The broker has put this id into its store. The first report wins.
    Marked(u64),
    /// The folder of a purge was empty at this time.
    Emptied(String, Timestamp),
    /// The folder of a purge has stayed empty.
    Purged(String),
    /// A restore with this generation begins.
    Restored(u32),
    /// The restore has ended, or is given up.
    RestoreEnded,
}

/// The folder with all that the cluster writes, with a slash at its end. A character of the id that some store cannot
/// hold in a name is written as `=XX`.
#[must_use]
pub fn cluster_folder(cluster_id: &str) -> String {
    let spell = |byte: u8| if is_plain(byte) { char::from(byte).to_string() } else { format!("={byte:02X}") };
    cluster_id.bytes().map(spell).collect::<String>() + "/"
}

/// The id of the topic for which the folder `path` was made. `None` if `path` is not the name of a topic's folder.
#[must_use]
pub fn topic_of_folder(path: &str) -> Option<TopicId> {
    let (cluster, name) = path.split_at(path.find('/')? + 1);
    let (topic, folder) = name.strip_suffix('/')?.rsplit_once('-')?;
    let (topic, folder) = (Uuid::parse_str(topic).ok()?, folder.parse::<FolderId>().ok()?);
    (is_cluster_folder(cluster) && name == format!("{topic}-{folder}/")).then_some(TopicId(topic))
}

/// Whether a name in the store's root has the form of a [`cluster_folder`].
#[must_use]
pub fn is_cluster_folder(name: &str) -> bool {
    name.strip_suffix('/').is_some_and(|id| !id.is_empty() && id.bytes().all(|byte| is_plain(byte) || byte == b'='))
}

const fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}
