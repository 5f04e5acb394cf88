//! `ShareAcknowledge` (key 79): accepts, releases, rejects or renews records of a share group, or ends a share session
//! (KIP-932). The response is sent when the acknowledgements are durable.

use bytes::Bytes;
use kafka_protocol::messages::share_acknowledge_request::{AcknowledgeTopic, AcknowledgementBatch};
use kafka_protocol::messages::share_acknowledge_response::{
    LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeTopicResponse,
};
use kafka_protocol::messages::{ApiKey, ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use millrace_types::{TopicId, TopicPartition};

use super::leaders::{LeaderEndpoint, Leaders};
use super::share::offsets::explain;
use super::share::{self, Named, Outcome, Part, Request};
use super::{Api, Context, Step};
use crate::wire::{self, Frame, WireError};

/// The API `ShareAcknowledge`.
pub(super) const API: Api = Api { key: ApiKey::ShareAcknowledge, min: 1, advertised_min: 1, max: 2, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ShareAcknowledgeRequest = wire::decode(body, cx.version)?;
    let request = Request {
        group: request.group_id.map(|id| id.0),
        member: request.member_id,
        epoch: request.share_session_epoch,
        renews: request.is_renew_ack,
        named: request.topics.into_iter().flat_map(named).collect(),
        forgotten: Vec::new(),
    };
    share::serve(cx, request, None, respond)
}

fn named(topic: AcknowledgeTopic) -> impl Iterator<Item = Named> {
    let batch = |batch: AcknowledgementBatch| (batch.first_offset, batch.last_offset, batch.acknowledge_types);
    topic.partitions.into_iter().map(move |partition| {
        let batches = partition.acknowledgement_batches.into_iter().map(batch).collect();
        (TopicPartition::new(TopicId(topic.topic_id), partition.partition_index), batches)
    })
}

fn respond(cx: &Context<'_>, outcome: Outcome<'_>) -> Result<Frame, WireError> {
    let mut response = ShareAcknowledgeResponse::default();
    match outcome {
        Err(refusal) => (response.error_code, response.error_message) = explain(refusal),
        Ok((group, parts)) => {
            response.acquisition_lock_timeout_ms = share::lock_duration_ms(cx, group);
            let mut leaders = Leaders::default();
            for parts in parts.chunk_by(|one, other| one.partition.topic == other.partition.topic) {
                let partitions = parts.iter().map(|part| partition(part, part.leader(cx, &mut leaders))).collect();
                let topic = ShareAcknowledgeTopicResponse::default().with_partitions(partitions);
                response.responses.extend(parts.first().map(|part| topic.with_topic_id(part.partition.topic.0)));
            }
            let endpoint = |at: LeaderEndpoint| {
                NodeEndpoint::default()
                    .with_node_id(at.id.0.into())
                    .with_host(at.host)
                    .with_port(at.port)
                    .with_rack(at.rack)
            };
            response.node_endpoints = leaders.endpoints(cx).into_iter().map(endpoint).collect();
        }
    }
    wire::encode_body(&response, cx.version)
}

fn partition(part: &Part, current_leader: (i32, i32)) -> PartitionData {
    let (leader, epoch) = current_leader;
    let mut data = PartitionData::default()
        .with_partition_index(part.partition.partition)
        .with_current_leader(LeaderIdAndEpoch::default().with_leader_id(leader).with_leader_epoch(epoch));
    (data.error_code, data.error_message) = explain(part.acknowledged);
    data
}
