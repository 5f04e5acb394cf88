//! The commands that change the metadata: one type for each admin operation.

use millrace_types::{BrokerId, DirectoryId, TopicId};
use serde::{Deserialize, Serialize};

use crate::adoption::AdoptionCommand;
use crate::broker::Broker;
use crate::force::ForceOrder;
use crate::identity::Acceptor;
use crate::membership::{Feature, MembershipCommand};
pub use crate::new_topic::NewTopic;
use crate::security::SecurityCommand;
use crate::tiering::StoreReport;

/// A change requested by a client or by a broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Create topics. Each is accepted or refused on its own.
    CreateTopics(CreateTopics),
    /// Delete topics. Each is accepted or refused on its own.
    DeleteTopics(DeleteTopics),
    /// Add partitions to topics. Each topic is accepted or refused on its own.
    CreatePartitions(CreatePartitions),
    /// Change the configuration of topics, brokers, client metrics subscriptions and groups. Each resource is accepted
    /// or refused on its own.
    SetConfigs(SetConfigs),
    /// Register a broker. Each broker sends this command at startup.
    RegisterBroker(Broker),
    /// Create an internal topic, unless it exists.
    EnsureInternalTopic {
        /// The topic name. Only the names of the cluster's internal topics are accepted.
        name: String,
    },
    /// Begin or cancel reassignments of partitions (KIP-455). Each partition is accepted or refused on its own.
    AlterReassignments(AlterReassignments),
    /// Complete a reassignment. The broker that leads the partition sends this command once the target brokers have
    /// become the voters.
    FinishReassignment(FinishReassignment),
    /// Replace the acceptors of the metadata log.
    SetAcceptors {
        /// The acceptors: registered brokers with their registered directories.
        acceptors: Vec<Acceptor>,
    },
    /// Admit or remove a broker, finalize an upgrade, or control a cluster operation such as a drain or a decommission.
    Membership(MembershipCommand),
    /// Change users, ACLs or quotas.
    Security(SecurityCommand),
    /// Create a topic from a folder of the remote store. The result is that of `CreateTopics`.
    RestoreTopic(RestoreTopic),
    /// Report the id of the remote store, or the progress of a purge.
    ReportStore(StoreReport),
    /// Change the link to another cluster, or the topics adopted from it.
    Adoption(AdoptionCommand),
    /// Continue without a lost or split majority of the acceptors. Without an order, only compare the brokers' logs.
    Force(Option<ForceOrder>),
    /// As `CreateTopics`, for an administrator, who may use the reserves in the pools of replicas.
    CreateTopicsInReserve(CreateTopics),
}

impl Command {
    /// The feature that a broker needs to decode the command, unless every release can.
    pub(crate) fn feature(&self) -> Option<Feature> {
        match self {
            Self::Membership(MembershipCommand::FinalizeWithout(_)) => Some(Feature::LostBrokers),
            Self::Membership(MembershipCommand::AddWitnesses) => Some(Feature::AutomaticWitnesses),
            Self::Membership(MembershipCommand::AddSchemaIds(_)) => Some(Feature::SchemaIdRanges),
            Self::Membership(_) => Some(Feature::DynamicMembership),
            Self::Security(_) => Some(Feature::Security),
            Self::ReportStore(StoreReport::Restored(_)) => Some(Feature::RestorePoints),
            Self::ReportStore(StoreReport::BackUpAll(_) | StoreReport::CopyBegins(..) | StoreReport::UndoEnded(..)) => {
                Some(Feature::Undo)
            }
            Self::RestoreTopic(_) | Self::ReportStore(_) => Some(Feature::TieredStorage),
            Self::Adoption(command) => Some(command.extra_feature().unwrap_or(Feature::Adoption)),
            _ => None,
        }
    }
}

/// A topic to create from a folder of the remote store (rule B18).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreTopic {
    /// The topic. It gets `remote.storage.enable=true`, and the id in the folder's name.
    pub topic: NewTopic,
    /// The folder, with a slash at its end. If it is empty and the generation 0, an ordinary empty topic is created,
    /// whatever the rules and the pools allow.
    pub path: String,
    /// The first generation of its partitions, whose epochs must be above all epochs in the folder.
    pub generation: u32,
    /// Whether the command is only checked and changes nothing.
    pub validate_only: bool,
}

/// Topics to create.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTopics {
    /// The topics, in the order of the request.
    pub topics: Vec<NewTopic>,
    /// Whether the command is only checked and changes nothing.
    pub validate_only: bool,
}

/// Topics to delete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteTopics {
    /// The topics, in the order of the request.
    pub topics: Vec<TopicRef>,
}

/// A topic, identified by its name or its id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TopicRef {
    /// By name.
    Name(String),
    /// By public id.
    Id(TopicId),
}

/// Partitions to add.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatePartitions {
    /// The topics, in the order of the request.
    pub topics: Vec<NewPartitions>,
    /// Whether the command is only checked and changes nothing.
    pub validate_only: bool,
}

/// Partitions to add to one topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPartitions {
    /// The topic.
    pub name: String,
    /// The total number of partitions afterwards.
    pub count: i32,
    /// Replicas of each added partition, if the client chooses them.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

/// Reassignments to begin or to cancel.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlterReassignments {
    /// The partitions, in the order of the request.
    pub partitions: Vec<ReassignPartition>,
    /// Whether the number of replicas may change (KIP-860).
    pub allow_factor_change: bool,
}

/// A reassignment of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReassignPartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The target brokers, the preferred leader first; `None` to cancel the reassignment and return to the previous
    /// replicas.
    pub replicas: Option<Vec<BrokerId>>,
}

/// A reassignment to complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinishReassignment {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: i32,
    /// The metadata epoch at which the reassignment's target was set.
    pub epoch: u64,
    /// The voters of the partition, with their data directories.
    pub voters: Vec<(BrokerId, DirectoryId)>,
}

/// Configuration to change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetConfigs {
    /// The resources, in the order of the request.
    pub resources: Vec<ResourceChange>,
    /// Whether the command is only checked and changes nothing.
    pub validate_only: bool,
}

/// The configuration change for one resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceChange {
    /// The resource.
    pub resource: ConfigResource,
    /// The change.
    pub operation: ConfigOperation,
}

/// A resource with a configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigResource {
    /// A topic.
    Topic(String),
    /// One broker; `None` for the default of all brokers.
    Broker(Option<BrokerId>),
    /// A client metrics subscription (KIP-714).
    ClientMetrics(String),
    /// A group (KIP-848).
    Group(String),
}

/// How a resource's configuration changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigOperation {
    /// AlterConfigs: these key-value pairs, in request order, replace all existing overrides of the resource.
    Replace(Vec<(String, Option<String>)>),
    /// IncrementalAlterConfigs (KIP-339): one operation for each key, in the order of the request.
    Incremental(Vec<(String, ConfigOperationKind, Option<String>)>),
}

impl ConfigOperation {
    /// Whether the operation names `key`.
    #[must_use]
    pub fn names(&self, key: &str) -> bool {
        self.names_any(|name| name == key)
    }

    /// Whether the operation names a key for which `is_meant` holds.
    #[must_use]
    pub fn names_any(&self, is_meant: impl Fn(&str) -> bool) -> bool {
        match self {
            Self::Replace(values) => values.iter().any(|(key, _)| is_meant(key)),
            Self::Incremental(steps) => steps.iter().any(|(key, ..)| is_meant(key)),
        }
    }
}

/// The operation that IncrementalAlterConfigs applies to one configuration key (KIP-339).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigOperationKind {
    /// Set the value.
    Set,
    /// Remove the value, so that the key falls back to the next configuration layer.
    Delete,
    /// Add elements to a list.
    Append,
    /// Remove elements from a list.
    Subtract,
}
