//! `DescribeProducers` (key 61): lists the producers that partitions know, with their open transactions (KIP-664).
//!
//! Every replica answers from its own log, so that a tool can compare the leader with its followers.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::messages::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use kafka_protocol::messages::{ApiKey, DescribeProducersRequest, DescribeProducersResponse};
use millrace_replica::{PartitionAnswer, PartitionOp};
use millrace_storage::ProducerSummary;
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::{Api, Context, Step, gather, lookup};
use crate::call::{Answer, Call};
use crate::wire::{self, WireError};

/// The API `DescribeProducers`.
pub(super) const API: Api = Api { key: ApiKey::DescribeProducers, min: 0, advertised_min: 0, max: 0, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeProducersRequest = wire::decode(body, cx.version)?;
    let image = cx.image();
    let mut response = DescribeProducersResponse::default();
    let mut asked = BTreeSet::new();
    let mut calls = Vec::new();
    for topic in request.topics {
        let found = cx.topic_for(Operation::Read, &image, &topic.name);
        let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
        for number in topic.partition_indexes {
            let mut result = PartitionResponse::default().with_partition_index(number).with_error_message(None);
            match found.and_then(|topic| lookup::hosted(cx.directory, topic, number)) {
                Ok(view) if asked.insert(view.partition) => {
                    calls.push(Call::Partition(view.partition, PartitionOp::DescribeProducers));
                }
                // A partition is described once, or a small request could ask for a response of any size.
                Ok(_) => continue,
                Err(error) => result.error_code = error.code(),
            }
            partitions.push(result);
        }
        response.topics.push(TopicResponse::default().with_name(topic.name).with_partitions(partitions));
    }
    gather::all(cx, calls.into_iter(), move |version, answers| {
        let results = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        for (result, answer) in results.filter(|result| result.error_code == ErrorCode::None.code()).zip(answers) {
            match answer {
                Answer::Partition(PartitionAnswer::Producers(producers)) => {
                    result.active_producers = producers.iter().map(producer_state).collect();
                }
                Answer::Partition(PartitionAnswer::Failed(error)) | Answer::Gone(error) => {
                    result.error_code = error.code()
                }
                _ => result.error_code = ErrorCode::UnknownServerError.code(),
            }
        }
        wire::encode_body(&response, version).map(Step::Reply)
    })
}

fn producer_state(producer: &ProducerSummary) -> ProducerState {
    ProducerState::default()
        .with_producer_id(producer.producer_id.into())
        .with_producer_epoch(producer.producer_epoch.into())
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp)
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(producer.current_txn_start)
}
