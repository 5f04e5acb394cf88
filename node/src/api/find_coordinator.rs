//! `FindCoordinator` (key 10): returns the coordinator of a group; the first request creates `__consumer_offsets`.
//!
//! Millrace has no transactions, so a transactional producer should fail at once instead of retrying until it times
//! out. From version 4 on, it gets `UNSUPPORTED_VERSION`, which the Java client and franz-go treat as fatal. Older
//! versions get `TRANSACTIONAL_ID_AUTHORIZATION_FAILED`. That code is for librdkafka, which uses version 2 and retries
//! on almost every other code. In both cases the error message gives the real reason.

use bytes::Bytes;
use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{ApiKey, BrokerId, FindCoordinatorRequest, FindCoordinatorResponse};
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::leaders::LeaderQuery;
use millrace_metadata::{CONSUMER_OFFSETS, Command, CommandResult, Image};
use millrace_types::{ErrorCode, TopicPartition};

use super::elections::{self, Question};
use super::groups::{self, string};
use super::{Api, Context, Step, metadata_call};
use crate::wire::{self, Frame, WireError};

/// The API `FindCoordinator`.
pub(super) const API: Api = Api { key: ApiKey::FindCoordinator, min: 0, advertised_min: 0, max: 4, handle };

/// How long to wait for `__consumer_offsets` to be created before telling the client to retry. This is well below the
/// clients' request timeout of 30 s.
const CREATION_TIMEOUT_MS: i32 = 15_000;

/// From this version on, a request has several keys (KIP-699).
const BATCHED_FROM: i16 = 4;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    elections::after(cx, body, question, answer)
}

/// Returns the partitions whose leaders coordinate the requested groups.
fn question(cx: &Context<'_>, body: Bytes) -> Result<Question, WireError> {
    let request: FindCoordinatorRequest = wire::decode(body, cx.version)?;
    let image = cx.directory.image();
    let topic = image.topic(CONSUMER_OFFSETS).filter(|_| request.key_type == GROUP);
    let keys = keys(cx.version, request);
    let place = |group: &StrBytes| Some(TopicPartition::new(topic?.id, groups::partition_of(&image, group).ok()?));
    let asked = LeaderQuery::Partitions(keys.iter().filter_map(place).collect());
    Ok(Question { asked, changes_nothing: topic.is_some() })
}

fn keys(version: i16, request: FindCoordinatorRequest) -> Vec<StrBytes> {
    if version >= BATCHED_FROM { request.coordinator_keys } else { vec![request.key] }
}

fn answer(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: FindCoordinatorRequest = wire::decode(body, cx.version)?;
    let key_type = request.key_type;
    let keys = keys(cx.version, request);
    let refusal = match key_type {
        GROUP => None,
        TRANSACTION => Some((no_transactions(cx.version), "transactions are not supported by this broker")),
        _ => Some((ErrorCode::InvalidRequest, "the key type is neither that of groups nor that of transactions")),
    };
    if let Some((error, message)) = refusal {
        return Ok(Step::Reply(answer_all(cx.version, keys, |_| Err((error, message.to_owned())))?));
    }
    let image = cx.directory.image();
    if image.topic(CONSUMER_OFFSETS).is_some() {
        return Ok(Step::Reply(find_all(cx, &image, keys)?));
    }
    let ensure = Command::EnsureInternalTopic { name: CONSUMER_OFFSETS.to_owned() };
    let finish: metadata_call::Finish = Box::new(move |cx, result| match result {
        CommandResult::InternalTopic { .. } => find_all(cx, &cx.directory.image(), keys),
        failure => {
            // `__consumer_offsets` could not be created. Return a retriable error, since a later attempt may succeed.
            let why = metadata_call::error_of(failure).message;
            cx.shared.warn_of_offsets(cx.now, &why);
            answer_all(cx.version, keys, |_| Err((ErrorCode::CoordinatorNotAvailable, why.clone())))
        }
    });
    Ok(metadata_call::send(cx, ensure, CREATION_TIMEOUT_MS, finish))
}

/// Returns the error code that makes a transactional producer fail at once.
fn no_transactions(version: i16) -> ErrorCode {
    if version >= BATCHED_FROM { ErrorCode::UnsupportedVersion } else { ErrorCode::TransactionalIdAuthorizationFailed }
}

/// The broker id, host and port of a coordinator, or the reason why there is none.
type Found = Result<(i32, StrBytes, i32), (ErrorCode, String)>;

fn find_all(cx: &Context<'_>, image: &Image, keys: Vec<StrBytes>) -> Result<Frame, WireError> {
    answer_all(cx.version, keys, |group| find(cx, image, group))
}

fn find(cx: &Context<'_>, image: &Image, group: &str) -> Found {
    let unavailable = |why: &str| (ErrorCode::CoordinatorNotAvailable, why.to_owned());
    let topic = image.topic(CONSUMER_OFFSETS).ok_or_else(|| unavailable("__consumer_offsets does not exist"))?;
    let partition = groups::partition_of(image, group).map_err(|error| (error, error.message().to_owned()))?;
    let leader = cx.directory.leader(&TopicPartition::new(topic.id, partition));
    let leader = match (leader, topic.assignment(partition).map(|assignment| assignment.target_replicas())) {
        (Some(leader), _) => leader.broker,
        // No leader is known yet. But the partition has only one replica, which is certain to be elected, so name that
        // replica's broker. The broker answers group requests with errors until its coordinator is ready.
        (None, Some([only])) if cx.directory.is_reachable(*only) => *only,
        (None, _) => return Err(unavailable("the group's partition has no reachable leader")),
    };
    let broker = image.broker(leader).ok_or_else(|| unavailable("the coordinator is not registered"))?;
    let endpoint = broker
        .endpoint(&cx.connection.origin.listener)
        .ok_or_else(|| unavailable("the coordinator has no such listener"))?;
    Ok((leader.0, string(&endpoint.host), i32::from(endpoint.port)))
}

fn answer_all(version: i16, keys: Vec<StrBytes>, find: impl Fn(&str) -> Found) -> Result<Frame, WireError> {
    let coordinator = |key: StrBytes| {
        let found = find(&key);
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
            .with_error_message(one.error_message.filter(|_| version >= 1))
            .with_node_id(one.node_id)
            .with_host(one.host)
            .with_port(one.port)
    };
    wire::encode_body(&response, version)
}
