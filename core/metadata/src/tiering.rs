//! The metadata of tiered storage: the folders of topics (rule B2), the purges (B15), and the id of the store (B16).
//!
//! The metadata do not list uploaded segments. They hold only these parts:
//!
//! - A topic's *folder* is the prefix of its objects in the remote store. It begins with `remote.storage.enable` or
//!   `RestoreTopic`, and ends when that setting is switched off, or the topic deleted.
//! - A *purge* is the pending deletion of a folder. It begins when the topic gives up the folder, and ends when the
//!   folder was found empty twice, `remote.sweep.interval.ms` apart.
//! - Brokers recognize the remote store by its id. The id begins with the first `ReportStore` of a broker that has
//!   written an id to the store, and ends when a topic becomes tiered while no other is; a new id is then chosen.
//!
//! The function `apply` derives the remote folders and their purges from the changes of topics, so they cannot disagree
//! with the topics. A folder's name contains its topic's id, and a topic that a takeover restores in its old folder
//! keeps that id. Such a restore is refused while another topic or a purge has the id.
//!
//! While the metadata list a remote folder or a purge, each data broker runs a state machine called the *keeper*
//! (`core/tier/src/keeper/`). It verifies that the broker's remote store has the id that the metadata record. The
//! keeper of the reachable data broker with the lowest id also deletes the objects of purged folders, if its store is
//! verified.

use std::collections::BTreeMap;

use millrace_types::{FolderId, Timestamp, TopicId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::new_topic::NewTopic;

/// No topic gets a folder while this many purges wait.
pub(crate) const MAX_PURGES: usize = 10_000;

/// A topic's folder in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Folder {
    /// The id.
    pub id: FolderId,
    /// The name in the store, with a slash at its end.
    pub path: String,
    /// Whether the folder had its records before the topic was created (rule B18).
    pub is_restored: bool,
    /// The source of these records, if they were copied (rule B25).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<CopySource>,
}

/// The records from which a topic is copied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySource {
    /// The path of the restore point, or nothing for all uploaded records.
    pub point: String,
    /// The folder of the old topic.
    pub folder: String,
    /// If that topic was a copy too: the folder with which the series of copies began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy_of: Option<String>,
    /// The folders and points of the last copies in that series, the newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<(String, String)>,
}

impl CopySource {
    /// The folders whose records the copy continues, each with the point at which it leaves them. The newest is first.
    pub fn history(&self) -> impl Iterator<Item = (String, String)> {
        std::iter::once((self.folder.clone(), self.point.clone())).chain(self.ancestors.iter().cloned())
    }
}

impl Folder {
    /// The folder with which the series of copies began, if this is a copy. It outlasts the points in between.
    #[must_use]
    pub fn copy_of(&self) -> Option<&str> {
        self.source.as_ref().map(|source| source.copy_of.as_deref().unwrap_or(&source.folder))
    }
}

/// A topic whose records are being copied into its folder (rule B25).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicCopy {
    /// The records.
    pub source: CopySource,
    /// The new folder. The planner chooses it.
    pub folder: String,
    /// The first generation of the new topic.
    pub generation: u32,
    /// Set if the cluster makes the copy by itself. Otherwise `millrace restore` does.
    pub undo: Option<Undo>,
}

/// The order to bring a topic back into the running cluster (rule B26).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undo {
    /// The new topic.
    pub topic: NewTopic,
    /// The topic of the same name that is deleted when the copy is complete.
    pub replaces: Option<TopicId>,
    /// Whether the topic gives tokens or ids, so that no later one may have its generation.
    pub is_numbered: bool,
    /// The reason why the cluster has given the undo up.
    pub failure: Option<String>,
}

impl TopicCopy {
    /// The order, unless it has failed or a command makes the copy.
    #[must_use]
    pub fn running_undo(&self) -> Option<&Undo> {
        self.undo.as_ref().filter(|undo| undo.failure.is_none())
    }
}

/// The tiering state of one topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TopicTiering {
    /// The folder. A topic has one while `remote.storage.enable` is true, or only for restore points (rule B27).
    pub folder: Option<Box<Folder>>,
    /// The greatest folder that the topic has given up, or 0.
    pub gone_folder: FolderId,
}

impl TopicTiering {
    /// Whether the topic's folder has this path.
    #[must_use]
    pub fn has(&self, path: &str) -> bool {
        self.folder.as_ref().is_some_and(|folder| folder.path == path)
    }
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
    /// The id in the names of the cluster's backups and points, once the store has got another one.
    pub first_store_id: Option<u64>,
    /// Whether each topic gets a folder (`remote.backup.all.enable`).
    pub backs_up_all: bool,
    /// The copies, by the name of the new topic.
    pub copies: BTreeMap<String, TopicCopy>,
}

impl Tiering {
    /// Whether the cluster needs its store.
    #[must_use]
    pub fn is_used(&self) -> bool {
        self.has_uploads() || !self.purges.is_empty()
    }

    /// Whether some topic has a folder, or each is to get one.
    pub(crate) const fn has_uploads(&self) -> bool {
        self.topics > 0 || self.backs_up_all
    }
}

/// A change of the tiering state. Folders and purges also begin as a result of the changes of topics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TieringChange {
    /// Replaces the state of a topic that a restore or a snapshot has just created, or whose restored folder ends.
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
    /// Sets [`Tiering::first_store_id`].
    SetFirstStore(u64),
    /// Sets whether each topic gets a folder.
    SetBackUpAll(bool),
    /// Gives a topic its folder, or takes it, if that is due.
    FollowBackUpAll(TopicId),
    /// Sets or ends the copy for the topic of this name.
    SetCopy(String, Option<Box<TopicCopy>>),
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
    /// `remote.backup.all.enable` has this value.
    BackUpAll(bool),
    /// A copy for the topic of this name begins, unless the same one is under way.
    CopyBegins(String, Box<TopicCopy>),
    /// The undo into this folder has ended, or has failed for this reason.
    UndoEnded(String, Option<String>),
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
    let topic = Uuid::parse_str(topic).ok()?;
    let folder = folder.parse::<FolderId>().ok()?;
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
