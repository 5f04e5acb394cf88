//! `FindCoordinator` (key 10): returns the coordinator of a group or of a transactional id. The first request for each
//! kind creates its internal topic, `__consumer_offsets` or `__transaction_state`.

use bytes::Bytes;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{ApiKey, BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::calls::coordinator_partition;
use millrace_cluster::leaders::LeaderQuery;
use millrace_metadata::config::{OFFSETS_TOPIC_REPLICATION_FACTOR, TRANSACTION_STATE_LOG_REPLICATION_FACTOR};
use millrace_metadata::membership::Feature;
use millrace_metadata::{CONSUMER_OFFSETS, Command, CommandResult, Image, TRANSACTION_STATE, Topic};
use millrace_storage::{CORRUPTION_ADVICE, name_corruption};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, TopicPartition};

use super::access::Resource;
use super::elections::{self, NeededLeaders};
use super::groups::string;
use super::{Api, Context, Step, metadata_call, transaction_call};
use crate::wire::{self, Frame, WireError};

/// The API `FindCoordinator`. Version 6 adds a key type with which Kafka's brokers find the state of a share group. It
/// is refused like any unknown type, since the group's own coordinator has that state.
pub(super) const API: Api = Api { key: ApiKey::FindCoordinator, min: 0, advertised_min: 0, max: 6, handle };

/// How long to wait for an internal topic to be created before telling the client to retry. This is well below the
/// clients' request timeout of 30 s.
pub(super) const CREATION_TIMEOUT_MS: i32 = 15_000;

/// From this version on, a request has several keys (KIP-699).
const BATCHED_FROM: i16 = 4;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    elections::after(cx, body, question, answer)
}

/// Returns the internal topic of the coordinators of this key type, if it exists.
fn topic_of(image: &Image, key_type: i8) -> Option<&Topic> {
    match key_type {
        GROUP => image.topic(CONSUMER_OFFSETS).map(|topic| &**topic),
        TRANSACTION => transaction_call::state_topic(image),
        _ => None,
    }
}

/// Returns the partition of `topic` whose leader coordinates `key`.
fn place(topic: &Topic, key: &str) -> Option<TopicPartition> {
    Some(TopicPartition::new(topic.id, coordinator_partition(key, topic.partition_count())?))
}

/// Returns the partitions whose leaders coordinate the requested keys.
fn question(cx: &Context<'_>, body: Bytes) -> Result<NeededLeaders, WireError> {
    let request: FindCoordinatorRequest = wire::decode(body, cx.version)?;
    let image = cx.image();
    let topic = topic_of(&image, request.key_type);
    let asked =
        LeaderQuery::Partitions(keys(cx.version, request).iter().filter_map(|key| place(topic?, key)).collect());
    Ok(NeededLeaders { asked, changes_nothing: topic.is_some() })
}

fn keys(version: i16, request: FindCoordinatorRequest) -> Vec<StrBytes> {
    if version >= BATCHED_FROM { request.coordinator_keys } else { vec![request.key] }
}

/// A requested key, with the result of its permission check.
type Key = (StrBytes, Result<(), ErrorCode>);

fn check(cx: &mut Context<'_>, key_type: i8, key: StrBytes) -> Key {
    let allowed = match key_type {
        GROUP => cx.require(Operation::Describe, Resource::Group(&key)),
        TRANSACTION => cx.require(Operation::Describe, Resource::TransactionalId(&key)),
        _ => Ok(()),
    };
    (key, allowed)
}

fn answer(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: FindCoordinatorRequest = wire::decode(body, cx.version)?;
    let key_type = request.key_type;
    let keys = keys(cx.version, request);
    let image = cx.image();
    let keys: Vec<Key> = keys.into_iter().map(|key| check(cx, key_type, key)).collect();
    let refuse =
        |keys, error, why: &str| answer_all(cx.version, keys, |_| Err((error, why.to_owned()))).map(Step::Reply);
    let (name, factor_key) = match key_type {
        GROUP => (CONSUMER_OFFSETS, OFFSETS_TOPIC_REPLICATION_FACTOR),
        TRANSACTION if image.membership().supports(Feature::Transactions) => {
            (TRANSACTION_STATE, TRANSACTION_STATE_LOG_REPLICATION_FACTOR)
        }
        TRANSACTION => {
            let why =
                "transactions need a finalized upgrade: upgrade all brokers, then run `millrace cluster finalize`";
            return refuse(keys, no_transactions(cx.version), why);
        }
        _ => {
            let why = "the key type is neither that of groups nor that of transactions";
            return refuse(keys, ErrorCode::InvalidRequest, why);
        }
    };
    // A client without any permission must not cause the creation of a topic.
    if topic_of(&image, key_type).is_some() || keys.iter().all(|(_, allowed)| allowed.is_err()) {
        return Ok(Step::Reply(find_all(cx, &image, key_type, keys)?));
    }
    let finish: metadata_call::Finish = Box::new(move |cx, result| match result {
        CommandResult::InternalTopic { .. } => find_all(cx, &cx.image(), key_type, keys),
        failure => {
            // The topic could not be created. Return a retriable error, since a later attempt may succeed.
            let why = metadata_call::error_of(failure).message;
            cx.shared.warn_of_internal_topic(cx.now, name, factor_key.name, &why);
            answer_all(cx.version, keys, |_| Err((ErrorCode::CoordinatorNotAvailable, why.clone())))
        }
    });
    Ok(metadata_call::send(cx, Command::EnsureInternalTopic { name: name.to_owned() }, CREATION_TIMEOUT_MS, finish))
}

/// Returns the error code that makes a transactional producer fail at once, instead of retrying until it times out.
///
/// The Java client and franz-go treat `UNSUPPORTED_VERSION` as fatal. librdkafka uses version 2, and retries on almost
/// every code but `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`.
fn no_transactions(version: i16) -> ErrorCode {
    if version >= BATCHED_FROM { ErrorCode::UnsupportedVersion } else { ErrorCode::TransactionalIdAuthorizationFailed }
}

/// The broker id, host and port of a coordinator, or the reason why there is none.
type CoordinatorResult = Result<(i32, StrBytes, i32), (ErrorCode, String)>;

fn find_all(cx: &Context<'_>, image: &Image, key_type: i8, keys: Vec<Key>) -> Result<Frame, WireError> {
    answer_all(cx.version, keys, |key| find(cx, image, key_type, key))
}

fn find(cx: &Context<'_>, image: &Image, key_type: i8, key: &str) -> CoordinatorResult {
    let unavailable = |why: &str| (ErrorCode::CoordinatorNotAvailable, why.to_owned());
    let found = topic_of(image, key_type).and_then(|topic| Some((topic, place(topic, key)?)));
    let (topic, partition) = found.ok_or_else(|| unavailable("the coordinators' internal topic does not exist"))?;
    if let Some(view) = cx.directory.partition(&partition).filter(|view| view.refuses_load()) {
        let why = match view.log.corrupt_offsets() {
            Some(offsets) => {
                format!("{}. {CORRUPTION_ADVICE}", name_corruption(&topic.name, partition.partition, &offsets))
            }
            None => format!(
                "partition {} of {} cannot be read; the broker's log has the cause",
                partition.partition, topic.name
            ),
        };
        return Err(unavailable(&why));
    }
    let replicas = topic.assignment(partition.partition).map(|assignment| assignment.target_replicas());
    let leader = match (cx.directory.leader(&partition), replicas) {
        (Some(leader), _) => leader.broker,
        // No leader is known yet. But the partition has only one replica, which is certain to be elected, so name that
        // replica's broker. The broker answers requests with errors until its coordinator is ready.
        (None, Some([only])) if cx.directory.is_reachable(*only) => *only,
        (None, _) => return Err(unavailable("the coordinator's partition has no reachable leader")),
    };
    let broker = image.broker(leader).ok_or_else(|| unavailable("the coordinator is not registered"))?;
    let endpoint = broker
        .endpoint(&cx.connection.origin.listener)
        .ok_or_else(|| unavailable("the coordinator has no such listener"))?;
    Ok((leader.0, cx.host_of(broker, endpoint), i32::from(endpoint.port)))
}

fn answer_all(version: i16, keys: Vec<Key>, find: impl Fn(&str) -> CoordinatorResult) -> Result<Frame, WireError> {
    let coordinator = |(key, allowed): Key| {
        let found = allowed.map_err(|error| (error, error.message().to_owned())).and_then(|()| find(&key));
        let (error, message) = match &found {
            Ok(_) => (ErrorCode::None, None),
            Err((error, message)) => (*error, Some(string(message))),
        };
        let (node_id, host, port) = found.unwrap_or_else(|_| (-1, string(""), -1));
        Coordinator::default()
            .with_key(key)
            .with_node_id(BrokerId(node_id))
            .with_host(host)
            .with_port(port)
            .with_error_code(error.code())
            .with_error_message(message)
    };
    let mut coordinators = keys.into_iter().map(coordinator);
    let response = if version >= BATCHED_FROM {
        FindCoordinatorResponse::default().with_coordinators(coordinators.collect())
    } else {
        let one = coordinators.next().unwrap_or_default();
        FindCoordinatorResponse::default()
            .with_error_code(one.error_code)
            .with_error_message(if version >= 1 { one.error_message } else { None })
            .with_node_id(one.node_id)
            .with_host(one.host)
            .with_port(one.port)
    };
    wire::encode_body(&response, version)
}
