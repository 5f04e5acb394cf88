//! `ConsumerGroupHeartbeat` (key 68): the only request of a member that uses the consumer protocol (KIP-848). With it,
//! the member joins, receives and gives up partitions, and leaves.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ApiKey, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use millrace_coordinator::{ConsumerHeartbeat, ConsumerHeartbeatResult, GroupRequest, GroupResponse, Refusal};
use millrace_metadata::config::Difference;
use millrace_metadata::membership::Feature;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, TopicId, TopicPartition};

use super::groups::{self, string};
use super::{Api, Context, Step};
use crate::fidelity;
use crate::wire::{self, WireError};

/// The API `ConsumerGroupHeartbeat`.
pub(super) const API: Api = Api { key: ApiKey::ConsumerGroupHeartbeat, min: 0, advertised_min: 0, max: 1, handle };

const NOT_FINALIZED: &str = "The consumer protocol needs a finished upgrade of the cluster: run `millrace cluster \
                             finalize`, or set group.protocol=classic.";

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ConsumerGroupHeartbeatRequest = wire::decode(body, cx.version)?;
    if !cx.settings.serves_group_protocol("consumer") {
        return cx.reply(&refused(ErrorCode::UnsupportedVersion.into()));
    }
    if let Err(error) = groups::check_member(cx, &request.group_id, request.subscribed_topic_names.as_deref()) {
        return cx.reply(&refused(error.into()));
    }
    // A broker of the previous release would skip the group's records if it became the coordinator.
    if !cx.image().membership().supports(Feature::ConsumerProtocol) {
        return cx.reply(&refused(Refusal::new(ErrorCode::UnsupportedVersion, NOT_FINALIZED)));
    }
    fidelity::warn(cx.fidelity(), Difference::ConsumerRebalance, &request.group_id);
    let owned = request.topic_partitions.map(|topics| {
        let partitions = topics.into_iter().flat_map(|topic| {
            let id = TopicId(topic.topic_id);
            topic.partitions.into_iter().map(move |partition| TopicPartition { topic: id, partition })
        });
        partitions.collect()
    });
    let heartbeat = ConsumerHeartbeat {
        group: groups::text(&request.group_id),
        member_id: groups::text(&request.member_id),
        names_itself: cx.version >= 1,
        epoch: request.member_epoch,
        instance_id: groups::optional(request.instance_id.as_ref()),
        rack: groups::optional(request.rack_id.as_ref()),
        client_id: cx.client_id.into(),
        client_host: format!("/{}", cx.connection.origin.client_host).into(),
        principal: cx.viewer().map(|viewer| viewer.principal),
        rebalance_timeout: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
        topics: request.subscribed_topic_names.map(|names| names.iter().map(|name| groups::text(name)).collect()),
        pattern: groups::optional(request.subscribed_topic_regex.as_ref()),
        assignor: groups::optional(request.server_assignor.as_ref()),
        owned,
    };
    let heartbeat = GroupRequest::ConsumerHeartbeat(Box::new(heartbeat));
    groups::ask(cx, Operation::Read, &request.group_id, heartbeat, |version, answer| {
        let response = match answer {
            Ok(GroupResponse::ConsumerHeartbeat(result)) => result.map_or_else(refused, accepted),
            Ok(_) => refused(ErrorCode::UnknownServerError.into()),
            Err(error) => refused(error.into()),
        };
        wire::encode_body(&response, version)
    })
}

fn refused(refusal: Refusal) -> ConsumerGroupHeartbeatResponse {
    ConsumerGroupHeartbeatResponse::default()
        .with_error_code(refusal.error.code())
        .with_error_message(refusal.message.as_deref().map(string))
}

fn accepted(beat: ConsumerHeartbeatResult) -> ConsumerGroupHeartbeatResponse {
    let topic =
        |(id, partitions): (TopicId, _)| TopicPartitions::default().with_topic_id(id.0).with_partitions(partitions);
    let assignment =
        |topics: Vec<_>| Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect());
    ConsumerGroupHeartbeatResponse::default()
        .with_member_id(Some(string(&beat.member_id)))
        .with_member_epoch(beat.epoch)
        .with_heartbeat_interval_ms(i32::try_from(beat.interval.as_millis()).unwrap_or(i32::MAX))
        .with_assignment(beat.assignment.map(assignment))
}
