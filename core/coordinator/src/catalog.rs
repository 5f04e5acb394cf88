//! The cluster metadata that the coordinator needs to assign partitions itself (KIP-848).

use std::fmt::Debug;
use std::sync::Arc;

use millrace_pools::Owner;
use millrace_types::{Principal, TopicId};

use crate::config::{ConsumerTiming, ShareSettings, StreamsSettings};

/// A topic that was created as a mirror of another cluster's topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdoptedTopic {
    /// Our own id of the topic.
    pub id: TopicId,
    /// Whether it has not been promoted yet.
    pub is_mirror: bool,
}

/// An immutable snapshot of the cluster's topics and of the configuration of single groups.
pub trait Catalog: Debug + Send + Sync {
    /// A number that grows with every change of the metadata, and is the same on all brokers.
    fn version(&self) -> i64;

    /// The id and the number of partitions of the topic `name`.
    fn topic(&self, name: &str) -> Option<(TopicId, i32)>;

    /// The name of the topic `id`.
    fn topic_name(&self, id: TopicId) -> Option<Arc<str>>;

    /// Like [`Self::topic`], with the id that clients see (rule E5). Assignments use that id. It outlasts a new copy of
    /// a mirror, which members do not notice, so each partition keeps its one owner.
    fn public_topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.topic(name)
    }

    /// The name of the topic that clients know as `id`.
    fn public_name(&self, id: TopicId) -> Option<Arc<str>> {
        self.topic_name(id)
    }

    /// The topic `name`, if it was created as a mirror.
    fn adopted(&self, _name: &str) -> Option<AdoptedTopic> {
        None
    }

    /// An import that was read before this version adds no offset (rule E10).
    fn import_floor(&self) -> u64 {
        0
    }

    /// Whether the metadata records the deletion of the topic `id`.
    fn has_deleted(&self, _id: TopicId) -> bool {
        false
    }

    /// Whether an undo of the topic `name` has yet to restore the groups' offsets. The topic may not exist here yet.
    fn awaits_offsets(&self, _name: &str) -> bool {
        false
    }

    /// The names under which an unfinished undo has put a restored topic in the place of another one.
    fn replaced_topics(&self) -> &[Arc<str>] {
        &[]
    }

    /// Whether all brokers keep the topic ids of offsets up to date.
    fn has_offset_topic_ids(&self) -> bool {
        false
    }

    /// Whether the timestamps of the topic `id` are due times.
    fn is_scheduled(&self, _id: TopicId) -> bool {
        false
    }

    /// The names of all topics, sorted.
    fn topic_names(&self) -> Arc<[Arc<str>]>;

    /// Whether the ACLs let `principal`, from the IP address `host`, describe the topic `name`.
    fn may_describe(&self, _principal: &Principal, _host: &str, _name: &str) -> bool {
        false
    }

    /// The owner to which the memory of `group` is charged.
    fn group_owner(&self, group: &str) -> Owner {
        Owner::of_name(group)
    }

    /// The timing of `group`: `defaults`, changed by the group's own configuration.
    fn timing(&self, group: &str, defaults: ConsumerTiming) -> ConsumerTiming;

    /// Whether `group` has the settings of a queue that Kafka could not have.
    fn protects_jobs(&self, _group: &str) -> bool {
        false
    }

    /// The settings of the share group `group`: `defaults`, changed by the group's own configuration.
    fn share_settings(&self, _group: &str, defaults: ShareSettings) -> ShareSettings {
        defaults
    }

    /// The settings of the streams group `group`: `defaults`, changed by the group's own configuration.
    fn streams_settings(&self, _group: &str, defaults: StreamsSettings) -> StreamsSettings {
        defaults
    }
}

/// The catalog of a cluster without topics. A shard uses it until it is given another one.
#[derive(Debug)]
pub(crate) struct NoTopics;

impl Catalog for NoTopics {
    fn version(&self) -> i64 {
        0
    }

    fn topic(&self, _name: &str) -> Option<(TopicId, i32)> {
        None
    }

    fn topic_name(&self, _id: TopicId) -> Option<Arc<str>> {
        None
    }

    fn topic_names(&self) -> Arc<[Arc<str>]> {
        Arc::default()
    }

    fn timing(&self, _group: &str, defaults: ConsumerTiming) -> ConsumerTiming {
        defaults
    }
}
