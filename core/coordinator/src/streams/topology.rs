//! The structure of a Kafka Streams application, as far as the coordinator needs it: which topics each part reads and
//! writes.

use std::collections::BTreeMap;
use std::sync::Arc;

/// The topology of an application, Kafka's `StreamsGroupTopologyValue`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Topology {
    /// The version that the application gives its topology.
    pub epoch: i32,
    /// The subtopologies by id.
    pub subtopologies: BTreeMap<Arc<str>, Subtopology>,
}

/// A part of a topology that is connected to the others only by topics. It has one task for each partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Subtopology {
    /// The user's topics that it reads.
    pub sources: Vec<Arc<str>>,
    /// The topics that back its state stores.
    pub changelogs: Vec<InternalTopic>,
    /// The repartition topics that it writes.
    pub repartition_sinks: Vec<Arc<str>>,
    /// The repartition topics that it reads.
    pub repartition_sources: Vec<InternalTopic>,
    /// The sets of its inputs that must have equally many partitions, because it joins them.
    pub copartitions: Vec<Copartition>,
}

/// A topic that is created for the application.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct InternalTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The number of partitions; 0 if the coordinator derives it.
    pub partitions: i32,
    /// The number of replicas; 0 or -1 for the brokers' default.
    pub replication_factor: i16,
    /// The topic's configuration.
    pub configs: BTreeMap<Arc<str>, Arc<str>>,
}

/// Inputs of a subtopology that must have equally many partitions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Copartition {
    /// Indexes into [`Subtopology::sources`].
    pub sources: Vec<i16>,
    /// Indexes into [`Subtopology::repartition_sources`].
    pub repartition_sources: Vec<i16>,
}
