//! The contents, settings and faults of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{ApiKey, RequestKind};
use kafka_protocol::protocol::StrBytes;
use millrace_types::Offset;
use uuid::Uuid;

use crate::log::Log;

/// A group's offsets with their metadata, by topic and partition.
type Offsets = BTreeMap<(String, i32), (Offset, Option<StrBytes>)>;

/// One broker that leads all partitions and coordinates all groups. A group has at most one member.
#[derive(Debug, Default)]
pub struct Kafka {
    /// The cluster id.
    pub id: String,
    /// The broker's id, and the host and port that it advertises.
    pub broker: (i32, &'static str, i32),
    /// The newest version of each API, as ApiVersions reports it.
    pub versions: Vec<(ApiKey, i16)>,
    /// Whether the broker has ConsumerGroupDescribe, and the form of OffsetFetch from version 8.
    pub has_new_group_apis: bool,
    /// Whether a [`Server`](crate::Server) gives each connection a fetch session.
    pub has_sessions: bool,
    /// If set, Metadata creates a missing topic with this many partitions.
    pub auto_partitions: Option<usize>,
    /// The most batches that a fetch returns of a partition.
    pub fetch_batches: Option<usize>,
    /// The most bytes that a fetch returns of a partition, unless the first batch is larger.
    pub fetch_bytes: Option<usize>,
    /// Whether an unknown API, a wrong sequence, or a commit beyond the end of a log fails the test.
    pub is_strict: bool,

    /// The topics. Metadata lists all of them in this order, whichever the request names.
    pub topics: Vec<Topic>,
    /// The settings of the broker and of every topic. A key with the value `hidden` is listed without one.
    pub config: Vec<(&'static str, String)>,
    /// The ACLs, with their topics.
    pub acls: BTreeSet<(String, TopicAcl)>,
    /// The committed offsets of each group.
    pub groups: BTreeMap<String, Offsets>,
    /// The state that ListGroups reports instead of `Empty`.
    pub group_state: Option<&'static str>,
    /// The number of requests so far. It also serves as the next producer id and generation.
    pub asked: usize,
    /// The numbers of topics that requests have created and deleted.
    pub topic_changes: (usize, usize),

    /// Runs before each request.
    pub meanwhile: Option<fn(&mut Self, &RequestKind)>,
    /// The fault of one request, with that request's number from 1.
    pub fault: Option<(usize, Fault)>,
    /// The request of [`Fault::KilledInFlight`].
    pub late: Option<RequestKind>,
    /// Whether no request gets an answer.
    pub is_silent: bool,
    /// While this is true, a [`Server`](crate::Server) lets Produce requests wait.
    pub holds_produce: bool,
    /// Whether the next Produce has [`Fault::ResponseLost`].
    pub loses_next_produce: bool,
    /// If nonzero, every Produce is refused with this error.
    pub produce_error: i16,
    /// Whether a repeated batch gets DUPLICATE_SEQUENCE_NUMBER instead of its offset.
    pub forgets_batches: bool,
    /// The error of every committed offset. Only a request that names its topics gets it.
    pub offset_error: i16,
    /// Whether ListGroups omits all groups.
    pub is_unlisted: bool,
    /// Whether the user may see a topic only because it has no ACL, or one that allows everything.
    pub allows_everyone: bool,
    /// Whether the user may describe neither settings nor ACLs.
    pub hides_configs_and_acls: bool,
    /// Whether the user may describe the settings of topics, but neither those of the broker nor ACLs.
    pub is_tenant: bool,
    /// Whether the first batch of a producer may have any sequence, as since Kafka 2.5.
    pub takes_any_first_sequence: bool,
    /// The transactional ids whose commit lacks markers. Without any, the broker has no ListTransactions.
    pub committing: Vec<&'static str>,
}

/// A topic of a [`Kafka`].
#[derive(Debug, Default)]
pub struct Topic {
    /// The topic's name.
    pub name: String,
    /// The topic's id, or nil.
    pub id: Uuid,
    /// The partitions. Without any, Metadata reports the topic as unknown.
    pub logs: Vec<Log>,
    /// Values that replace those of [`Kafka::config`].
    pub overrides: BTreeMap<&'static str, &'static str>,
}

/// An ACL on one topic, for every user and host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicAcl {
    /// Allows every operation.
    AllowAll,
    /// Denies writes.
    DenyWrite,
}

/// The reason why one request gets no response.
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    /// The client dies before it sends the request.
    KilledBefore,
    /// The client dies after the request has taken effect.
    KilledAfter,
    /// The client dies, and the request arrives just before the next Produce.
    KilledInFlight,
    /// The connection closes after the request has taken effect.
    ResponseLost,
}

impl Kafka {
    /// Creates or replaces a topic. Its partitions have these ends, and no batches.
    pub fn set_ends(&mut self, name: &str, ends: &[Offset]) {
        self.delete(name);
        let logs = ends.iter().map(|&end| Log { end, ..Log::default() }).collect();
        self.topics.push(Topic { name: name.to_owned(), logs, ..Topic::default() });
    }

    /// Returns the end of each partition of a topic.
    pub fn ends(&self, name: &str) -> Vec<Offset> {
        self.topic(name).iter().flat_map(|topic| &topic.logs).map(|log| log.end).collect()
    }

    /// Removes a topic.
    pub fn delete(&mut self, name: &str) {
        self.topics.retain(|topic| topic.name != name);
    }

    /// Returns a partition, which must exist.
    pub fn log(&mut self, name: &str, partition: i32) -> &mut Log {
        &mut self.topics.iter_mut().find(|topic| topic.name == name).expect("a topic").logs[partition as usize]
    }

    /// Replaces [`Kafka::config`].
    pub fn configure(&mut self, config: &[(&'static str, &str)]) {
        self.config = config.iter().map(|&(key, value)| (key, value.to_owned())).collect();
    }

    /// Sets a group's offset in partition 0 of a topic.
    pub fn commit(&mut self, group: &str, topic: &str, offset: Offset) {
        self.groups.entry(group.to_owned()).or_default().insert((topic.to_owned(), 0), (offset, None));
    }

    pub(crate) fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.iter().find(|topic| topic.name == name)
    }
}

pub(crate) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}
