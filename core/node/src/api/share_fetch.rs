//! `ShareFetch` (key 78): acknowledges records of a share group, and acquires further ones (KIP-932).

use bytes::Bytes;
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::share_fetch_response::{
    AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchableTopicResponse,
};
use kafka_protocol::messages::{ApiKey, ShareFetchRequest, ShareFetchResponse};
use millrace_coordinator::Refusal;
use millrace_types::{ErrorCode, TopicId, TopicPartition};

use super::leaders::{LeaderEndpoint, Leaders};
use super::share::offsets::explain;
use super::share::{self, Named, Outcome, Part, Request, Wanted};
use super::{Api, Context, Step};
use crate::deadline;
use crate::wire::{self, Frame, WireError};

/// The API `ShareFetch`.
pub(super) const API: Api = Api { key: ApiKey::ShareFetch, min: 1, advertised_min: 1, max: 2, handle };

/// The acquire mode in which a member gets at most `max_records` (KIP-1206). In mode 0 it gets whole batches.
const RECORD_LIMIT: i8 = 1;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ShareFetchRequest = wire::decode(body, cx.version)?;
    let mode = request.share_acquire_mode;
    let renews = request.is_renew_ack;
    let invalid = |why: &str| respond(cx, Err(Refusal::new(ErrorCode::InvalidRequest, why))).map(Step::Reply);
    if !(0..=RECORD_LIMIT).contains(&mode) {
        return invalid("The acquire mode is unknown.");
    }
    if renews && [request.max_records, request.max_wait_ms, request.min_bytes, request.max_bytes] != [0; 4] {
        return invalid("A request that renews locks fetches nothing, so its limits and its wait must be 0.");
    }
    let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(cx.settings.fetch_max_bytes);
    let allowed = cx.connection.throttle.fetch_bytes(&cx.shared.quotas, cx.now.instant);
    let max_bytes = max_bytes.min(allowed.unwrap_or(0));
    let wanted = Wanted {
        max_records: if allowed.is_none() || renews { 0 } else { request.max_records.max(1) },
        is_exact: mode == RECORD_LIMIT,
        batch_size: (mode != RECORD_LIMIT && request.batch_size > 0).then_some(i64::from(request.batch_size)),
        min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
        max_bytes,
        deadline: deadline::after_ms(cx.now, request.max_wait_ms).min(cx.connection.session_end),
    };
    let forgotten = |topic: ForgottenTopic| {
        topic.partitions.into_iter().map(move |partition| TopicPartition::new(TopicId(topic.topic_id), partition))
    };
    let request = Request {
        group: request.group_id.map(|id| id.0),
        member: request.member_id,
        epoch: request.share_session_epoch,
        renews,
        named: request.topics.into_iter().flat_map(named).collect(),
        forgotten: request.forgotten_topics_data.into_iter().flat_map(forgotten).collect(),
    };
    share::serve(cx, request, Some(wanted), respond)
}

fn named(topic: FetchTopic) -> impl Iterator<Item = Named> {
    let batch = |batch: AcknowledgementBatch| (batch.first_offset, batch.last_offset, batch.acknowledge_types);
    topic.partitions.into_iter().map(move |partition| {
        let batches = partition.acknowledgement_batches.into_iter().map(batch).collect();
        (TopicPartition::new(TopicId(topic.topic_id), partition.partition_index), batches)
    })
}

fn respond(cx: &Context<'_>, outcome: Outcome<'_>) -> Result<Frame, WireError> {
    let mut response = ShareFetchResponse::default();
    match outcome {
        Err(refusal) => (response.error_code, response.error_message) = explain(refusal),
        Ok((group, parts)) => {
            response.acquisition_lock_timeout_ms = share::lock_duration_ms(cx, group);
            for part in parts {
                let acquired = part.acquired.iter().map(|(offsets, _)| offsets.end() - offsets.start() + 1);
                cx.count_sent(&part.partition, &part.records, acquired.sum());
            }
            let mut leaders = Leaders::default();
            for parts in parts.chunk_by(|one, other| one.partition.topic == other.partition.topic) {
                let partitions = parts.iter().map(|part| partition(part, part.leader(cx, &mut leaders))).collect();
                let topic = ShareFetchableTopicResponse::default().with_partitions(partitions);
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
    wire::encode_share_fetch(&response)
}

fn partition(part: &Part, current_leader: (i32, i32)) -> PartitionData {
    let (leader, epoch) = current_leader;
    let acquired = part.acquired.iter().map(|(offsets, count)| {
        let records = AcquiredRecords::default().with_first_offset(*offsets.start());
        records.with_last_offset(*offsets.end()).with_delivery_count(*count)
    });
    let mut data = PartitionData::default()
        .with_partition_index(part.partition.partition)
        .with_current_leader(LeaderIdAndEpoch::default().with_leader_id(leader).with_leader_epoch(epoch))
        .with_records(Some(part.records.clone()))
        .with_acquired_records(acquired.collect());
    (data.error_code, data.error_message) = explain(part.error);
    (data.acknowledge_error_code, data.acknowledge_error_message) = explain(part.acknowledged);
    data
}
