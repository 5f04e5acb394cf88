//! The results of a command: for each item its outcome, or Kafka's error.

use std::collections::BTreeMap;

use millrace_types::TopicId;
use serde::{Deserialize, Serialize};

use crate::command::{ConfigResource, TopicRef};
use crate::force::ForceResult;
pub use crate::item_error::{ItemError, Outcome};
use crate::membership::MembershipResult;
use crate::security::SecurityResult;

/// The result of a [`crate::Command`], answered once its entry is durable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandResult {
    /// The result of `CreateTopics`: one item for each name, in the order of first appearance.
    CreatedTopics(Vec<(String, Outcome<CreatedTopic>)>),
    /// The result of `DeleteTopics`: one item for each topic, in the order of first appearance.
    DeletedTopics(Vec<(TopicRef, Outcome<DeletedTopic>)>),
    /// The result of `CreatePartitions`: one item for each name, in the order of first appearance.
    CreatedPartitions(Vec<(String, Outcome<()>)>),
    /// The result of `SetConfigs`: one item for each resource, in the order of the request.
    SetConfigs(Vec<(ConfigResource, Outcome<()>)>),
    /// The result of `AlterReassignments`: one outcome for each partition, in the order of the request.
    AlteredReassignments(Vec<Outcome<()>>),
    /// The result of `FinishReassignment`: the target has become the partition's assignment.
    FinishedReassignment,
    /// The result of `RegisterBroker`.
    Registered,
    /// The result of `SetAcceptors`.
    AcceptorsSet,
    /// The result of `EnsureInternalTopic`: the topic exists.
    InternalTopic {
        /// The topic id.
        id: TopicId,
        /// The number of partitions.
        partitions: i32,
    },
    /// The result of `Membership`.
    Membership(MembershipResult),
    /// The result of `Security`.
    Security(SecurityResult),
    /// The result of `ReportStore`.
    StoreReported,
    /// The result of `Adoption`: the topics, ACLs or quotas that were refused.
    Adoption(Vec<(String, ItemError)>),
    /// The result of `Force`.
    Force(ForceResult),
    /// The whole command has failed, and nothing has changed.
    Failed(ItemError),
}

impl CommandResult {
    /// Returns the topics in which the command has created partitions, or may have. `id_of` looks a name up.
    pub fn grown_topics(&self, id_of: impl Fn(&str) -> Option<TopicId>) -> Vec<TopicId> {
        match self {
            Self::CreatedTopics(items) => {
                items.iter().filter_map(|(_, outcome)| outcome.as_ref().ok().map(|topic| topic.id)).collect()
            }
            Self::CreatedPartitions(items) => {
                items.iter().filter(|(_, outcome)| outcome.is_ok()).filter_map(|(name, _)| id_of(name)).collect()
            }
            Self::InternalTopic { id, .. } => vec![*id],
            Self::DeletedTopics(_)
            | Self::AlteredReassignments(_)
            | Self::FinishedReassignment
            | Self::SetConfigs(_)
            | Self::Registered
            | Self::AcceptorsSet
            | Self::Force(_)
            | Self::Membership(_)
            | Self::Security(_)
            | Self::StoreReported
            | Self::Adoption(_)
            | Self::Failed(_) => Vec::new(),
        }
    }
}

/// A topic that was created, or that would have been if `validate_only` were not set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedTopic {
    /// The topic id; the nil UUID with `validate_only`.
    pub id: TopicId,
    /// The number of partitions.
    pub partitions: i32,
    /// The number of replicas of the first partition.
    pub replication_factor: i16,
    /// The configuration set on the topic.
    pub overrides: BTreeMap<String, String>,
}

/// A topic that was deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    /// The public id.
    pub id: TopicId,
    /// The topic name.
    pub name: String,
}
