//! The Metadata response: brokers, topics, partitions.
//!
//! For a partition without a leader, a broker reports the reachable members of the last known in-sync set as in sync.
//! If it knows no such set, it reports all reachable replicas. So the reported set can be empty. Kafka keeps the last
//! member because only that one may lead again, but here any majority can elect a leader.
//!
//! An unreachable broker stays in the list of brokers for 5 s. librdkafka drops the partitions of a missing broker, and
//! asks again only a second later. Java's clients do not need that delay.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{ApiKey, BrokerId, MetadataResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::Leader;
use millrace_metadata::{Assignment, Image, Topic, check_topic_name, is_internal};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, TopicId, TopicPartition};

use crate::api::access::Resource;
use crate::api::answer::{LARGE_RESPONSE_ITEMS, Source};
use crate::api::referral;
use crate::api::{Context, Step, authorized, lookup};
use crate::connection_state::Library;
use crate::fault::Part;
use crate::wire::WireError;

/// From this version on, `LISTENER_NOT_FOUND` is returned if the leader has no endpoint on the client's listener.
const LISTENER_NOT_FOUND: i16 = 6;
/// From this version on, the response lists offline replicas: those on unreachable brokers (KIP-112).
const OFFLINE_FROM: i16 = 5;

/// Which authorized operations the client requests (KIP-430), and which brokers it sees.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    pub(super) topic_operations: bool,
    pub(super) cluster_operations: bool,
    pub(super) brokers: Listing,
}

/// The brokers that a response lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Listing {
    /// The reachable brokers that serve clients.
    Serving,
    /// Also those that have just been lost.
    AlsoLost,
    /// Also the unlisted ones, such as witnesses.
    AlsoUnlisted,
}

impl Listing {
    pub(super) fn for_client(cx: &Context<'_>) -> Self {
        if referral::manages_brokers(cx) {
            Self::AlsoUnlisted
        } else if cx.connection.library == Library::Java {
            Self::Serving
        } else {
            Self::AlsoLost
        }
    }
}

/// One topic of the response.
#[derive(Debug)]
pub(super) enum Item {
    /// A topic requested by name; it gets an error if it does not exist.
    Name(StrBytes),
    /// A topic requested by id; it gets an error if it does not exist.
    Id(TopicId),
    /// A topic whose error is already known.
    Error { name: StrBytes, error: ErrorCode },
    /// A topic that gets `INVALID_REQUEST`, because the request as a whole is invalid.
    Refused { name: Option<StrBytes>, id: TopicId },
}

/// A snapshot of the cluster state. A whole response is built from one snapshot, so that every leader it names is also
/// in its list of brokers.
struct ClusterSnapshot {
    image: Arc<Image>,
    /// The brokers that the response omits: the unreachable ones, one that is stuck, and the unlisted ones.
    silent: BTreeSet<millrace_types::BrokerId>,
}

impl ClusterSnapshot {
    fn now(cx: &Context<'_>, options: Options) -> Self {
        let image = cx.image();
        let mut silent = lookup::silent(cx.directory, &image);
        if options.brokers != Listing::Serving {
            // Clients must reach the new leaders before they drop a broker.
            silent.retain(|id| !cx.directory.hints().has_just_lost(*id));
        }
        silent.extend(referral::hidden(cx));
        if options.brokers != Listing::AlsoUnlisted {
            silent.extend(referral::unlisted(cx, &image));
        }
        Self { image, silent }
    }
}

impl Item {
    /// A unique key, by which the items of a large response are sorted.
    fn key(&self) -> (u8, &str, u128, i16) {
        match self {
            Self::Name(name) => (0, name, 0, 0),
            Self::Id(id) => (1, "", id.0.as_u128(), 0),
            Self::Error { name, error } => (2, name, 0, error.code()),
            Self::Refused { name: None, id } => (3, "", id.0.as_u128(), 0),
            Self::Refused { name: Some(name), id } => (4, name, id.0.as_u128(), 0),
        }
    }

    /// How many partitions this topic adds to the response. A hidden topic adds none. Only large responses are sorted,
    /// so the order of the topics would otherwise reveal its size.
    fn partitions(&self, cx: &Context<'_>, image: &Image) -> usize {
        let topic = match self {
            Self::Name(name) => image.topic(name),
            Self::Id(id) => image.topic_by_public_id(*id),
            Self::Error { .. } | Self::Refused { .. } => None,
        };
        topic.filter(|topic| is_visible(cx, &topic.name)).map_or(0, |topic| topic.partitions.len())
    }
}

/// Answers with the topics in `items`, or with all topics if `items` is `None`.
pub(super) fn answer(cx: &Context<'_>, items: Option<Vec<Item>>, options: Options) -> Result<Step, WireError> {
    let image = cx.image();
    let Some(mut items) = items else {
        let size = image.partition_count();
        return cx.answer(
            ApiKey::Metadata,
            size,
            Source::Directory,
            || question(None, options),
            move |cx| all(cx, options),
        );
    };
    if items.len() >= LARGE_RESPONSE_ITEMS && cx.connection.injected.is_none() {
        return Ok(cx.answer_large_request(ApiKey::Metadata, move || {
            items.sort_unstable_by(|a, b| a.key().cmp(&b.key()));
            items.dedup_by(|a, b| a.key() == b.key());
            (question(Some(&items), options), move |cx: &Context<'_>| of(cx, items, options))
        }));
    }
    let size = items.len() + items.iter().map(|item| item.partitions(cx, &image)).sum::<usize>();
    if size >= LARGE_RESPONSE_ITEMS {
        // Sort the topics so that clients that request the same topics in different orders can share a cached response.
        items.sort_unstable_by(|a, b| a.key().cmp(&b.key()));
    }
    let request = if size >= LARGE_RESPONSE_ITEMS { question(Some(&items), options) } else { Bytes::new() };
    cx.answer(ApiKey::Metadata, size, Source::Directory, || request, move |cx| of(cx, items, options))
}

/// Encodes the requested topics and options, as a part of the key in the response cache. The API version, the
/// listener and the client's identity are added to the key elsewhere.
fn question(items: Option<&[Item]>, options: Options) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.extend([options.topic_operations, options.cluster_operations, items.is_some()].map(u8::from));
    bytes.put_u8(options.brokers as u8);
    for (kind, name, id, error) in items.into_iter().flatten().map(Item::key) {
        bytes.put_u8(kind);
        bytes.put_u64(name.len() as u64);
        bytes.put_slice(name.as_bytes());
        bytes.put_u128(id);
        bytes.put_i16(error);
    }
    bytes.freeze()
}

fn is_visible(cx: &Context<'_>, name: &str) -> bool {
    cx.allows(Operation::Describe, Resource::Topic(name))
}

/// Builds the response with all topics that the client may describe.
fn all(cx: &Context<'_>, options: Options) -> MetadataResponse {
    let told = ClusterSnapshot::now(cx, options);
    let visible = told.image.topics().filter(|topic| is_visible(cx, &topic.name));
    let topics = visible.map(|topic| found(cx, &told, topic, options)).collect();
    response(cx, &told, topics, options)
}

/// Builds the response with these topics.
fn of(cx: &Context<'_>, items: Vec<Item>, options: Options) -> MetadataResponse {
    let told = ClusterSnapshot::now(cx, options);
    let topic = |item: Item| match item {
        Item::Name(name) | Item::Error { name, .. } if !is_visible(cx, &name) => {
            missing(Some(name), ErrorCode::TopicAuthorizationFailed).with_is_internal(false)
        }
        Item::Name(name) => match told.image.topic(&name) {
            Some(topic) => found(cx, &told, topic, options),
            None => {
                let valid = check_topic_name(&name).is_ok();
                let error = if valid { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::InvalidTopicException };
                let operations = topic_operations(cx, &name, options);
                missing(Some(name), error).with_topic_authorized_operations(operations)
            }
        },
        Item::Id(id) => match told.image.topic_by_public_id(id) {
            Some(topic) if !is_visible(cx, &topic.name) => {
                missing(None, ErrorCode::TopicAuthorizationFailed).with_topic_id(id.0)
            }
            Some(topic) => found(cx, &told, topic, options),
            None => missing(None, ErrorCode::UnknownTopicId).with_topic_id(id.0),
        },
        Item::Error { name, error } => missing(Some(name), error),
        Item::Refused { name, id } => missing(name, ErrorCode::InvalidRequest).with_topic_id(id.0),
    };
    let topics = items.into_iter().map(topic).collect();
    response(cx, &told, topics, options)
}

fn response(
    cx: &Context<'_>,
    told: &ClusterSnapshot,
    mut topics: Vec<MetadataResponseTopic>,
    options: Options,
) -> MetadataResponse {
    if let Some(injected) = &cx.connection.injected {
        for topic in &mut topics {
            if let Err(error) = injected.check(topic.name.as_ref().map_or(Part::Other, |name| Part::Topic(name))) {
                topic.error_code = error.code();
                topic.partitions = Vec::new();
            }
        }
    }
    let listener = &cx.connection.origin.listener;
    let broker = |broker: &millrace_metadata::Broker| {
        let endpoint = broker.endpoint(listener)?;
        Some(
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(broker.id.0))
                .with_host(cx.host_of(broker, endpoint))
                .with_port(i32::from(endpoint.port))
                .with_rack(broker.rack.clone().map(StrBytes::from_string)),
        )
    };
    let operations = if options.cluster_operations { authorized::cluster(cx) } else { authorized::UNKNOWN };
    let named = told.image.brokers().values().filter(|broker| !told.silent.contains(&broker.id));
    let avoid = if referral::is_unfit(cx) { Some(cx.settings.broker_id) } else { cx.directory.vitals().wrong_clock() };
    let avoid = avoid.map(|id| Bytes::copy_from_slice(&id.0.to_be_bytes()));
    MetadataResponse::default()
        .with_brokers(named.filter_map(broker).collect())
        .with_cluster_id(Some(StrBytes::from_string(told.image.cluster_id().to_owned())))
        .with_controller_id(BrokerId(referral::controller(cx).0))
        .with_unknown_tagged_fields(avoid.map(|id| (millrace_protocol::AVOID_TAG, id)).into_iter().collect())
        .with_topics(topics)
        .with_cluster_authorized_operations(operations)
}

fn topic_operations(cx: &Context<'_>, name: &str, options: Options) -> i32 {
    if options.topic_operations { authorized::topic(cx, name) } else { authorized::UNKNOWN }
}

fn missing(name: Option<StrBytes>, error: ErrorCode) -> MetadataResponseTopic {
    let internal = name.as_deref().is_some_and(is_internal);
    MetadataResponseTopic::default()
        .with_name(name.map(TopicName))
        .with_is_internal(internal)
        .with_error_code(error.code())
}

fn found(cx: &Context<'_>, told: &ClusterSnapshot, topic: &Topic, options: Options) -> MetadataResponseTopic {
    let partitions = (0..)
        .zip(&topic.partitions)
        .map(|(number, assignment)| partition(cx, told, TopicPartition::new(topic.id, number), assignment))
        .collect();
    let operations = topic_operations(cx, &topic.name, options);
    MetadataResponseTopic::default()
        .with_name(Some(TopicName(StrBytes::from_string(topic.name.to_string()))))
        .with_topic_id(topic.public_id().0)
        .with_is_internal(topic.internal)
        .with_partitions(partitions)
        .with_topic_authorized_operations(operations)
}

fn partition(
    cx: &Context<'_>,
    told: &ClusterSnapshot,
    at: TopicPartition,
    assignment: &Assignment,
) -> MetadataResponsePartition {
    let ids = |brokers: &[millrace_types::BrokerId]| brokers.iter().map(|id| BrokerId(id.0)).collect::<Vec<_>>();
    let leader = cx.directory.leader(&at);
    let listener = &cx.connection.origin.listener;
    let is_listed = |id: &millrace_types::BrokerId| {
        !told.silent.contains(id) && told.image.broker(*id).is_some_and(|broker| broker.endpoint(listener).is_some())
    };
    let mut replicas = assignment.present_replicas();
    // Clients of version 0 expect each replica in the list of brokers.
    let lacks_replicas = cx.version == 0 && !replicas.iter().all(is_listed);
    if lacks_replicas {
        replicas.to_mut().retain(is_listed);
    }
    let in_sync = lookup::in_sync(cx.directory, &at, leader.as_ref(), &replicas);
    let mut partition = MetadataResponsePartition::default()
        .with_partition_index(at.partition)
        .with_replica_nodes(ids(&replicas))
        .with_isr_nodes(ids(&in_sync));
    if cx.version >= OFFLINE_FROM {
        let offline: Vec<_> = replicas.iter().copied().filter(|id| !cx.directory.is_reachable(*id)).collect();
        partition = partition.with_offline_replicas(ids(&offline));
    }
    let leaderless = |error: ErrorCode| {
        partition.clone().with_error_code(error.code()).with_leader_id(BrokerId(-1)).with_leader_epoch(-1)
    };
    let Some(Leader { broker: leader, epoch, .. }) = leader.filter(|leader| !told.silent.contains(&leader.broker))
    else {
        return leaderless(ErrorCode::LeaderNotAvailable);
    };
    if !is_listed(&leader) {
        let own = cx.version >= LISTENER_NOT_FOUND;
        return leaderless(if own { ErrorCode::ListenerNotFound } else { ErrorCode::LeaderNotAvailable });
    }
    let error = if lacks_replicas { ErrorCode::ReplicaNotAvailable } else { ErrorCode::None };
    partition.with_error_code(error.code()).with_leader_id(BrokerId(leader.0)).with_leader_epoch(epoch)
}
