//! `AddPartitionsToTxn` (key 24): adds partitions to a transaction before the producer writes to them.
//!
//! Clients use versions 0 to 3. Kafka's brokers use the later ones, which have several transactions and can also verify
//! partitions without adding them (KIP-890).

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, ApiKey};
use millrace_coordinator::transaction::{AddPartitions, NamedPartition, TransactionRequest};
use millrace_metadata::{Image, TRANSACTION_STATE};
use millrace_types::{ErrorCode, Producer, TransactionFlow};

use super::groups::{distinct, text};
use super::transaction_call::{self, Addressed, Answered};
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
        (request.transactions, None)
    } else {
        let only = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        (vec![only], Some(cx.connection.serial))
    };
    let image = cx.directory.image();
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

/// Returns the partition, if a transaction may include it.
fn find(image: &Image, name: &str, partition: i32) -> Result<NamedPartition, ErrorCode> {
    match image.topic(name).filter(|topic| topic.assignment(partition).is_some()) {
        None => Err(ErrorCode::UnknownTopicOrPartition),
        Some(_) if name == TRANSACTION_STATE => Err(ErrorCode::InvalidTopicException),
        Some(topic) => Ok((Arc::clone(&topic.name), partition)),
    }
}

/// Builds the request for one transaction. Either all of its partitions are added, or none.
fn address(image: &Image, transaction: &AddPartitionsToTxnTransaction, connection: Option<u64>) -> Addressed {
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
    let topics = transaction.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|number| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*number)
                .with_partition_error_code(find(image, &topic.name, *number).map_or_else(ErrorCode::code, |_| common))
        });
        AddPartitionsToTxnTopicResult::default().with_results_by_partition(partitions.collect()).with_name(topic.name)
    });
    AddPartitionsToTxnResult::default()
        .with_transactional_id(transaction.transactional_id)
        .with_topic_results(topics.collect())
}
