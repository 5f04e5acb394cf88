//! Injected errors, and the topics by which a fault selects a request.
//!
//! A handler meets an injected error where it checks a permission. So it refuses the same parts as for an ACL, writes
//! the response of the client's version, and keeps its sessions intact.

use bytes::Bytes;
use kafka_protocol::messages::{self as m, ApiKey};
use millrace_types::{ErrorCode, TopicId};
use uuid::Uuid;

use super::access::Resource;
use super::{Api, Context, Step, config_resource, partitions_of};
use crate::connection_state::ConnectionState;
use crate::fault::{PARTITION_APIS, Part};
use crate::front_state::FrontState;
use crate::wire::{self, WireError};

impl Context<'_> {
    /// Fails if a test has asked for an error in the part of this request that concerns `resource`.
    #[inline]
    pub(super) fn injected(&self, resource: Resource<'_>) -> Result<(), ErrorCode> {
        let Some(error) = &self.connection.injected else { return Ok(()) };
        error.check(match resource {
            Resource::Topic(name) => Part::Topic(name),
            Resource::Group(id) => Part::Group(id),
            Resource::Cluster | Resource::TransactionalId(_) => Part::Other,
        })
    }

    /// The same for one partition of a topic that has passed.
    #[inline]
    pub(super) fn injected_in(&self, topic: &str, partition: i32) -> Result<(), ErrorCode> {
        self.connection.injected.as_ref().map_or(Ok(()), |error| error.check(Part::Partition(topic, partition)))
    }
}

/// Begins a request that has an injected error. It answers the APIs that need no permission itself.
#[cold]
pub(crate) fn handle_injected(api: &Api, cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let Err(error) = cx.injected(Resource::Cluster) else { return (api.handle)(cx, body) };
    let code = error.code();
    let is_of_session = matches!(error, ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch);
    match api.key {
        // Clients expect this error in version 0 and with the broker's range, as after an unknown version (KIP-511).
        ApiKey::ApiVersions if error == ErrorCode::UnsupportedVersion || !(api.min..=api.max).contains(&cx.version) => {
            cx.version = i16::MAX;
            (api.handle)(cx, body)
        }
        ApiKey::ApiVersions => cx.reply(&m::ApiVersionsResponse::default().with_error_code(code)),
        ApiKey::DescribeCluster => cx.reply(&m::DescribeClusterResponse::default().with_error_code(code)),
        ApiKey::Fetch if is_of_session && cx.version >= 7 => {
            cx.reply(&m::FetchResponse::default().with_error_code(code))
        }
        ApiKey::InitProducerId => cx.reply(&m::InitProducerIdResponse::default().with_error_code(code)),
        ApiKey::ListGroups => cx.reply(&m::ListGroupsResponse::default().with_error_code(code)),
        ApiKey::ListTransactions => cx.reply(&m::ListTransactionsResponse::default().with_error_code(code)),
        ApiKey::SaslAuthenticate => cx.reply(&m::SaslAuthenticateResponse::default().with_error_code(code)),
        ApiKey::SaslHandshake => cx.reply(&m::SaslHandshakeResponse::default().with_error_code(code)),
        _ => (api.handle)(cx, body),
    }
}

/// Returns the names of the topics of a request, including those of its session, for the APIs in `fault::TOPIC_APIS`.
pub(crate) fn topics_of(
    shared: &FrontState,
    connection: &ConnectionState,
    key: ApiKey,
    version: i16,
    body: Bytes,
) -> Result<Vec<String>, WireError> {
    let image = shared.directory.image();
    let all = || image.topics().map(|topic| topic.name.to_string()).collect::<Vec<_>>();
    let name = |name: &str, id: Uuid| image.topic_by_public_id(TopicId(id)).map_or(name, |one| &*one.name).to_owned();
    let either = |text: Option<&m::TopicName>, id: Uuid| name(text.map_or("", |text| text.as_str()), id);
    Ok(match key {
        _ if PARTITION_APIS.contains(&key) => {
            partitions_of(shared, key, version, body)?.into_iter().map(|(topic, _)| topic).collect()
        }
        ApiKey::Metadata => match wire::decode::<m::MetadataRequest>(body, version)?.topics {
            Some(topics) if version > 0 || !topics.is_empty() => {
                topics.iter().map(|one| either(one.name.as_ref(), one.topic_id)).collect()
            }
            _ => all(),
        },
        ApiKey::OffsetFetch => {
            let request: m::OffsetFetchRequest = wire::decode(body, version)?;
            if request.topics.is_none() || request.groups.iter().any(|group| group.topics.is_none()) {
                return Ok(all());
            }
            let of_groups = request.groups.iter().flat_map(|group| group.topics.iter().flatten());
            let older = request.topics.iter().flatten().map(|one| one.name.to_string());
            of_groups.map(|one| name(&one.name, one.topic_id)).chain(older).collect()
        }
        ApiKey::TxnOffsetCommit => {
            let request: m::TxnOffsetCommitRequest = wire::decode(body, version)?;
            request.topics.iter().map(|one| name(&one.name, one.topic_id)).collect()
        }
        ApiKey::DeleteTopics => {
            let request: m::DeleteTopicsRequest = wire::decode(body, version)?;
            let older = request.topic_names.iter().map(|one| one.as_str().to_owned());
            request.topics.iter().map(|one| either(one.name.as_ref(), one.topic_id)).chain(older).collect()
        }
        ApiKey::ShareFetch => {
            let request: m::ShareFetchRequest = wire::decode(body, version)?;
            let kept = connection.share_sessions.values().flat_map(|session| session.partitions.keys());
            let ids = request.topics.iter().map(|one| one.topic_id).chain(kept.map(|partition| partition.topic.0));
            ids.map(|id| name("", id)).collect()
        }
        ApiKey::ShareAcknowledge => {
            let request: m::ShareAcknowledgeRequest = wire::decode(body, version)?;
            request.topics.iter().map(|one| name("", one.topic_id)).collect()
        }
        ApiKey::DescribeTopicPartitions => {
            let named = named_topics(key, version, body)?;
            if named.is_empty() { all() } else { named }
        }
        _ => named_topics(key, version, body)?,
    })
}

/// Returns the topics of a request that has neither topic ids nor a session.
fn named_topics(key: ApiKey, version: i16, body: Bytes) -> Result<Vec<String>, WireError> {
    macro_rules! names {
        ($request:ident, $list:ident, $name:ident $(, $kind:ident)?) => {
            wire::decode::<m::$request>(body, version)?.$list.iter()
                $(.filter(|one| one.$kind == config_resource::TOPIC))?
                .map(|one| one.$name.to_string())
                .collect()
        };
    }
    Ok(match key {
        ApiKey::AddPartitionsToTxn => names!(AddPartitionsToTxnRequest, v3_and_below_topics, name),
        ApiKey::AlterConfigs => names!(AlterConfigsRequest, resources, resource_name, resource_type),
        ApiKey::CreatePartitions => names!(CreatePartitionsRequest, topics, name),
        ApiKey::CreateTopics => names!(CreateTopicsRequest, topics, name),
        ApiKey::DeleteRecords => names!(DeleteRecordsRequest, topics, name),
        ApiKey::DescribeConfigs => names!(DescribeConfigsRequest, resources, resource_name, resource_type),
        ApiKey::DescribeProducers => names!(DescribeProducersRequest, topics, name),
        ApiKey::DescribeTopicPartitions => names!(DescribeTopicPartitionsRequest, topics, name),
        ApiKey::IncrementalAlterConfigs => {
            names!(IncrementalAlterConfigsRequest, resources, resource_name, resource_type)
        }
        ApiKey::OffsetDelete => names!(OffsetDeleteRequest, topics, name),
        ApiKey::OffsetForLeaderEpoch => names!(OffsetForLeaderEpochRequest, topics, topic),
        _ => Vec::new(),
    })
}
