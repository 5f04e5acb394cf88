//! The request for one topic, which commands and stored records carry.

use millrace_types::BrokerId;
use serde::{Deserialize, Serialize};

/// One topic to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// The topic name, not validated yet.
    pub name: String,
    /// The number of partitions, or `-1` for the broker's `num.partitions`. Must be `-1` if `assignments` is given.
    pub partitions: i32,
    /// The number of replicas, or `-1` for the broker's `default.replication.factor`. Must be `-1` if `assignments` is
    /// given.
    pub replication_factor: i16,
    /// The client's manual assignment, as (partition number, replicas) in request order. Empty if the cluster should
    /// place the replicas.
    pub assignments: Vec<(i32, Vec<BrokerId>)>,
    /// Configuration by key. A null value is refused, as in Kafka.
    pub configs: Vec<(String, Option<String>)>,
}

impl NewTopic {
    /// A topic with the broker's defaults.
    #[must_use]
    pub fn with_defaults(name: impl Into<String>) -> Self {
        Self { name: name.into(), partitions: -1, replication_factor: -1, assignments: Vec::new(), configs: Vec::new() }
    }
}
