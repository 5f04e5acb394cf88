//! `ListPartitionReassignments` (key 46): lists the partitions with a reassignment in progress (KIP-455).

use bytes::Bytes;
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{
    ApiKey, BrokerId, ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::Topic;
use millrace_types::acl::Operation;

use super::access::Resource;
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `ListPartitionReassignments`.
pub(super) const API: Api = Api { key: ApiKey::ListPartitionReassignments, min: 0, advertised_min: 0, max: 0, handle };

/// Lists the ongoing reassignments. As in Kafka, requested partitions that are unknown or not being reassigned are
/// silently omitted. So are moves of witnesses, since tools refuse to begin beside a reassignment that is not theirs.
fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ListPartitionReassignmentsRequest = wire::decode(body, cx.version)?;
    if let Err(error) = cx.require(Operation::Describe, Resource::Cluster) {
        let response = ListPartitionReassignmentsResponse::default().with_error_code(error.code());
        return cx.reply(&response.with_error_message(Some(StrBytes::from_static_str(error.message()))));
    }
    let image = cx.image();
    let topics: Vec<_> = match request.topics {
        None => image.topics().filter_map(|topic| in_progress(topic, |_| true)).collect(),
        Some(wanted) => {
            let found = |one: &kafka_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsTopics| {
                in_progress(image.topic(&one.name)?, |number| one.partition_indexes.contains(&number))
            };
            wanted.iter().filter_map(found).collect()
        }
    };
    cx.reply(&ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics))
}

/// Returns the reassignments of a topic that are in progress, among the requested partitions; `None` if there are none.
fn in_progress(topic: &Topic, is_wanted: impl Fn(i32) -> bool) -> Option<OngoingTopicReassignment> {
    let ids = |brokers: &[millrace_types::BrokerId]| brokers.iter().map(|id| BrokerId(id.0)).collect();
    let moving = (0..).zip(&topic.partitions).filter(|(number, one)| one.moves_replicas() && is_wanted(*number));
    let partitions: Vec<_> = moving
        .map(|(number, assignment)| {
            OngoingPartitionReassignment::default()
                .with_partition_index(number)
                .with_replicas(ids(&assignment.present_replicas()))
                .with_adding_replicas(ids(&assignment.adding()))
                .with_removing_replicas(ids(&assignment.removing()))
        })
        .collect();
    let name = TopicName(StrBytes::from_string(topic.name.to_string()));
    (!partitions.is_empty()).then(|| OngoingTopicReassignment::default().with_name(name).with_partitions(partitions))
}

#[cfg(test)]
mod tests;
