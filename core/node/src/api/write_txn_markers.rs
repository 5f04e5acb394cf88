//! `WriteTxnMarkers` (key 27): ends a producer's transaction in single partitions.
//!
//! Coordinators send their markers over the peer protocol. This API serves operators: `kafka-transactions abort` uses
//! it to end a hanging transaction (KIP-664). Any broker takes the request and passes it to the partition's leader.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{ApiKey, WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_metadata::membership::Feature;
use millrace_metadata::{Image, kinds};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Marker, Producer, TransactionFlow, TransactionOutcome};

use super::access::Resource;
use super::{Api, Context, Step, gather, lookup};
use crate::call::Call;
use crate::wire::{self, WireError};

/// The API `WriteTxnMarkers`.
pub(super) const API: Api = Api { key: ApiKey::WriteTxnMarkers, min: 1, advertised_min: 1, max: 2, handle };

/// The maximum number of markers that one request writes. Its further partitions get a retriable error.
const MAX_MARKERS: usize = 10_000;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: WriteTxnMarkersRequest = wire::decode(body, cx.version)?;
    let image = cx.image();
    let is_broker = cx.allows(Operation::ClusterAction, Resource::Cluster);
    let allowed = is_broker || cx.allows(Operation::Alter, Resource::Cluster);
    cx.record(allowed, Operation::Alter, Resource::Cluster);
    let mut response = WriteTxnMarkersResponse::default();
    let mut calls = Vec::new();
    for wanted in request.markers {
        let marker = marker(&wanted);
        let mut topics = Vec::with_capacity(wanted.topics.len());
        for topic in wanted.topics {
            let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
            for number in topic.partition_indexes {
                let mut result = WritableTxnMarkerPartitionResult::default().with_partition_index(number);
                match cx.injected(Resource::Cluster).and_then(|()| routed(&image, &topic.name, number, marker)) {
                    _ if !allowed => result.error_code = ErrorCode::ClusterAuthorizationFailed.code(),
                    Ok(_) if calls.len() >= MAX_MARKERS => result.error_code = ErrorCode::RequestTimedOut.code(),
                    Ok(call) => calls.push(Call::Routed(call)),
                    Err(error) => result.error_code = error.code(),
                }
                partitions.push(result);
            }
            topics.push(WritableTxnMarkerTopicResult::default().with_name(topic.name).with_partitions(partitions));
        }
        let result = WritableTxnMarkerResult::default().with_producer_id(wanted.producer_id);
        response.markers.push(result.with_topics(topics));
    }
    gather::all(cx, calls.into_iter(), move |version, answers| {
        let topics = response.markers.iter_mut().flat_map(|marker| &mut marker.topics);
        let results = topics.flat_map(|topic| &mut topic.partitions);
        for (result, answer) in results.filter(|result| result.error_code == ErrorCode::None.code()).zip(answers) {
            result.error_code = match answer.routed() {
                RoutedAnswer::Done | RoutedAnswer::Data(_) => continue,
                RoutedAnswer::TopicDeleted => ErrorCode::UnknownTopicOrPartition.code(),
                RoutedAnswer::Failed(error) => error.code(),
            };
        }
        wire::encode_body(&response, version).map(Step::Reply)
    })
}

fn marker(wanted: &WritableTxnMarker) -> Marker {
    Marker {
        producer: Producer { id: wanted.producer_id.0, epoch: wanted.producer_epoch },
        outcome: if wanted.transaction_result { TransactionOutcome::Commit } else { TransactionOutcome::Abort },
        // Kafka's tool leaves the version at 0, and names the epoch of the open transaction. A marker of KIP-890 must
        // name a later epoch (KIP-1228).
        flow: if wanted.transaction_version >= 2 { TransactionFlow::V2 } else { TransactionFlow::V1 },
        coordinator_epoch: lookup::own_epoch(wanted.coordinator_epoch),
        decided_at: None,
    }
}

/// Returns the call that writes `marker` to a partition.
fn routed(image: &Image, topic: &str, partition: i32, marker: Marker) -> Result<RoutedCall, ErrorCode> {
    let topic = lookup::topic_by_name(image, topic)?;
    topic.assignment(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if !image.membership().supports(Feature::Transactions) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    kinds::check(image, topic, kinds::Request::Transact).map_err(|refusal| refusal.code)?;
    if marker.producer.id < 0 || marker.producer.epoch < 0 {
        return Err(ErrorCode::InvalidRequest);
    }
    Ok(RoutedCall::WriteMarker { topic: Arc::clone(&topic.name), partition, marker, after: None })
}
