//! `AddPartitionsToTxn` (key 24): adds partitions to a transaction before the producer writes to them.
//!
//! Clients use versions 0 to 3. Kafka's brokers use the later ones, which have several transactions and can also verify
//! partitions without adding them (KIP-890).

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey};
use millrace_coordinator::transaction::{AddPartitions, NamedPartition, TransactionRequest};
use millrace_metadata::{Image, kinds};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Producer, TransactionFlow};

use super::access::Resource;
use super::groups::{distinct, text};
use super::transaction_call::{self, Answered, RoutedRequest};
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `AddPartitionsToTxn`.
pub(super) const API: Api = Api { key: ApiKey::AddPartitionsToTxn, min: 0, advertised_min: 0, max: 5, handle };

/// The first version whose clients know `PRODUCER_FENCED`.
const FENCED_FROM: i16 = 2;
/// The first version with several transactions.
const BATCHED_FROM: i16 = 4;
/// The first version whose senders know `TRANSACTION_ABORTABLE`.
const ABORTABLE_FROM: i16 = 5;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: AddPartitionsToTxnRequest = wire::decode(body, cx.version)?;
    let (transactions, connection) = if cx.version >= BATCHED_FROM {
        if let Err(error) = cx.require(Operation::ClusterAction, Resource::Cluster) {
            return cx.reply(&AddPartitionsToTxnResponse::default().with_error_code(error.code()));
        }
        (request.transactions, None)
    } else {
        let only = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        if let Some(topics) = refusal(cx, &only) {
            return cx.reply(&AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics));
        }
        (vec![only], Some(cx.connection.serial))
    };
    let image = cx.image();
    let requests = transactions.iter().map(|transaction| address(&image, transaction, connection)).collect();
    let image = Arc::clone(&image);
    transaction_call::ask_all(cx, requests, move |version, answers| {
        let mut results =
            transactions.into_iter().zip(answers).map(|(one, answer)| result(&image, version, one, answer));
        let response = AddPartitionsToTxnResponse::default();
        let response = if version >= BATCHED_FROM {
            response.with_results_by_transaction(results.collect())
        } else {
            response.with_results_by_topic_v3_and_below(results.next().unwrap_or_default().topic_results)
        };
        wire::encode_body(&response, version)
    })
}

/// Returns the results of a client's request if the client lacks a permission. No partition is added then.
fn refusal(
    cx: &mut Context<'_>,
    transaction: &AddPartitionsToTxnTransaction,
) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
    let may_use_id = cx.require(Operation::Write, Resource::TransactionalId(&transaction.transactional_id));
    let topics = transaction.topics.iter();
    let check = |topic: &AddPartitionsToTxnTopic| {
        may_use_id.and_then(|()| cx.require(Operation::Write, Resource::Topic(&topic.name)))
    };
    let allowed: Vec<_> = topics.clone().map(check).collect();
    if may_use_id.is_ok() && allowed.iter().all(Result::is_ok) {
        return None;
    }
    let image = cx.image();
    let results = topics.zip(allowed).map(|(topic, allowed)| {
        let found = |number| allowed.and_then(|()| find(&image, &topic.name, number));
        topic_result(topic, |number| found(number).err().unwrap_or(ErrorCode::OperationNotAttempted).code())
    });
    Some(results.collect())
}

/// Returns the partition, if a transaction may include it.
fn find(image: &Image, name: &str, partition: i32) -> Result<NamedPartition, ErrorCode> {
    let topic = image.topic(name).filter(|topic| topic.assignment(partition).is_some());
    let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    kinds::check(image, topic, kinds::Request::Transact).map_err(|refusal| refusal.code)?;
    Ok((Arc::clone(&topic.name), partition))
}

/// Builds the request for one transaction. Either all of its partitions are added, or none.
fn address(image: &Image, transaction: &AddPartitionsToTxnTransaction, connection: Option<u64>) -> RoutedRequest {
    let named = transaction.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |number| (topic, *number)));
    let partitions: Result<Vec<_>, _> = named.map(|(topic, number)| find(image, &topic.name, number)).collect();
    let add = AddPartitions {
        id: text(&transaction.transactional_id),
        producer: Producer { id: transaction.producer_id.0, epoch: transaction.producer_epoch },
        partitions: distinct(partitions.map_err(|_| ErrorCode::OperationNotAttempted)?),
        flow: if connection.is_some() { TransactionFlow::V1 } else { TransactionFlow::V2 },
        connection,
    };
    let request = if transaction.verify_only { TransactionRequest::Verify(add) } else { TransactionRequest::Add(add) };
    transaction_call::address(image, &transaction.transactional_id, request)
}

fn result(
    image: &Image,
    version: i16,
    transaction: AddPartitionsToTxnTransaction,
    answer: Answered,
) -> AddPartitionsToTxnResult {
    let common = match answer {
        Err(ErrorCode::TransactionAbortable) if version < ABORTABLE_FROM => ErrorCode::InvalidTxnState.code(),
        answer => transaction_call::error_code(&answer, version >= FENCED_FROM),
    };
    let topics = transaction.topics.iter().map(|topic| {
        topic_result(topic, |number| find(image, &topic.name, number).map_or_else(ErrorCode::code, |_| common))
    });
    AddPartitionsToTxnResult::default()
        .with_transactional_id(transaction.transactional_id)
        .with_topic_results(topics.collect())
}

fn topic_result(topic: &AddPartitionsToTxnTopic, code: impl Fn(i32) -> i16) -> AddPartitionsToTxnTopicResult {
    let partitions = topic.partitions.iter().map(|number| {
        AddPartitionsToTxnPartitionResult::default()
            .with_partition_index(*number)
            .with_partition_error_code(code(*number))
    });
    AddPartitionsToTxnTopicResult::default()
        .with_results_by_partition(partitions.collect())
        .with_name(topic.name.clone())
}
