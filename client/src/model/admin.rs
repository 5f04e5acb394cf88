//! The types of the admin client: topics, configurations, consumer groups, users and quotas.

use std::collections::BTreeMap;

use millrace_types::ScramMechanism;
use millrace_types::quota::{QuotaEntity, QuotaKey};

use super::{Broker, PartitionDescription, TopicPartition};
use crate::error::Result;

/// One result per item of a request, paired with the item's key.
///
/// `?` on the call does not see these results. So the client logs a warning for the failed items of a change.
pub type Outcomes<K, T> = Vec<(K, Result<T>)>;

/// The quotas of each user, client id or address that has any.
pub type Quotas = BTreeMap<QuotaEntity, BTreeMap<QuotaKey, f64>>;

/// The form in which the brokers store a user's password for one SCRAM mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScramCredential {
    /// The mechanism with which the user can log in.
    pub mechanism: ScramMechanism,
    /// The rounds of PBKDF2, from 4,096 to 16,384. More rounds slow down both guessing and logging in.
    pub iterations: u32,
}

impl ScramCredential {
    /// Both mechanisms, with Kafka's default of 4,096 iterations.
    pub const BOTH: [Self; 2] = [
        Self { mechanism: ScramMechanism::Sha256, iterations: ScramMechanism::MIN_ITERATIONS },
        Self { mechanism: ScramMechanism::Sha512, iterations: ScramMechanism::MIN_ITERATIONS },
    ];
}

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTopic {
    /// The topic's name.
    pub name: String,
    /// Number of partitions, or -1 for the broker's default (KIP-464).
    pub partitions: i32,
    /// Number of replicas, or -1 for the broker's default.
    pub replication_factor: i16,
    /// Manual replica assignment: the broker ids for each partition. If not empty, this overrides `partitions` and
    /// `replication_factor`.
    pub assignment: Vec<Vec<i32>>,
    /// Topic configuration by key.
    pub configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// A topic with the broker's default replication factor and configuration.
    #[must_use]
    pub fn new(name: impl Into<String>, partitions: i32) -> Self {
        Self { name: name.into(), partitions, replication_factor: -1, assignment: Vec::new(), configs: BTreeMap::new() }
    }

    /// Sets the number of replicas.
    #[must_use]
    pub const fn replication_factor(mut self, replicas: i16) -> Self {
        self.replication_factor = replicas;
        self
    }

    /// Adds a configuration entry.
    #[must_use]
    pub fn config(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.configs.insert(key.into(), value.into());
        self
    }
}

/// Description of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDescription {
    /// The topic's name.
    pub name: String,
    /// The topic's id as a UUID in text, or `None` if the broker does not support topic ids.
    pub id: Option<String>,
    /// Whether it is an internal topic of the cluster.
    pub internal: bool,
    /// The topic's partitions, in order.
    pub partitions: Vec<PartitionDescription>,
}

/// Description of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterDescription {
    /// The cluster's id.
    pub cluster_id: Option<String>,
    /// Id of the controller, or -1 for none.
    pub controller: i32,
    /// The brokers, sorted by id.
    pub brokers: Vec<Broker>,
}

/// An object with a configuration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    /// A topic, by name.
    Topic(String),
    /// A broker, by id, or `None` for the defaults of all brokers.
    Broker(Option<i32>),
    /// A consumer group, by its id.
    Group(String),
}

/// One configuration entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The key.
    pub name: String,
    /// The entry's value, or `None` if it is sensitive or not set.
    pub value: Option<String>,
    /// Whether the value is the default, because it was not set for this resource.
    pub is_default: bool,
    /// Whether the entry cannot be changed while the broker is running.
    pub read_only: bool,
    /// Whether the value is secret.
    pub sensitive: bool,
}

/// One change of a configuration (KIP-339).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConfigChange {
    /// Set the key to the value.
    Set(String, String),
    /// Reset the key to its default.
    Delete(String),
    /// Add a value to the key's list.
    Append(String, String),
    /// Remove a value from the key's list.
    Subtract(String, String),
}

/// A group in the list of all groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupListing {
    /// The group's id.
    pub group: String,
    /// The group's protocol type, which is `consumer` for consumers.
    pub protocol_type: String,
    /// The group's state, or empty if the broker does not report it.
    pub state: String,
}

/// A member of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberDescription {
    /// The id that the coordinator has assigned.
    pub member_id: String,
    /// The group instance id of a static member.
    pub instance_id: Option<String>,
    /// The client id.
    pub client_id: String,
    /// The host from which the member connects.
    pub host: String,
    /// The partitions assigned to the member.
    pub assignment: Vec<TopicPartition>,
}

/// Description of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group's id.
    pub group: String,
    /// `Empty`, `Stable`, `PreparingRebalance`, `CompletingRebalance` or `Dead`. The newer kinds of groups have further
    /// states, such as `Reconciling`.
    pub state: String,
    /// The group's protocol type.
    pub protocol_type: String,
    /// The assignor in use.
    pub assignor: String,
    /// Broker id of the coordinator.
    pub coordinator: i32,
    /// The group's members.
    pub members: Vec<MemberDescription>,
}
