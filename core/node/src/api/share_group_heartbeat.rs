//! `ShareGroupHeartbeat` (key 76): a member joins a share group, receives its partitions, and leaves (KIP-932).

use bytes::Bytes;
use kafka_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use kafka_protocol::messages::{ApiKey, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use millrace_coordinator::{
    ConsumerHeartbeatResult, GroupRequest, GroupResponse, Refusal, ShareHeartbeat, ShareRequest, ShareResponse,
};
use millrace_protocol::LOCK_LIMIT_TAG;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, TopicId};

use super::groups::{self, string};
use super::{Api, Context, Step, share};
use crate::policy::GroupPolicy;
use crate::wire::{self, WireError};

/// The API `ShareGroupHeartbeat`.
pub(super) const API: Api = Api { key: ApiKey::ShareGroupHeartbeat, min: 1, advertised_min: 1, max: 1, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ShareGroupHeartbeatRequest = wire::decode(body, cx.version)?;
    if let Err(error) = groups::check_member(cx, &request.group_id, request.subscribed_topic_names.as_deref()) {
        return cx.reply(&refused(error.into()));
    }
    if let Err(refusal) = share::check_supported(cx) {
        return cx.reply(&refused(refusal));
    }
    let heartbeat = ShareHeartbeat {
        group: groups::text(&request.group_id),
        member_id: groups::text(&request.member_id),
        epoch: request.member_epoch,
        rack: groups::optional(request.rack_id.as_ref()),
        client_id: cx.client_id.into(),
        client_host: format!("/{}", cx.connection.origin.client_host).into(),
        topics: request.subscribed_topic_names.map(|names| names.iter().map(|name| groups::text(name)).collect()),
    };
    let limit = GroupPolicy::of(&cx.directory.image(), &heartbeat.group).lock_limit_ms;
    let heartbeat = GroupRequest::Share(ShareRequest::Heartbeat(heartbeat));
    groups::ask(cx, Operation::Read, &request.group_id, heartbeat, move |version, answer| {
        let mut response = match answer {
            Ok(GroupResponse::Share(ShareResponse::Heartbeat(result))) => result.map_or_else(refused, accepted),
            Ok(_) => refused(ErrorCode::UnknownServerError.into()),
            Err(error) => refused(error.into()),
        };
        if response.error_code == 0
            && let Some(millis) = limit
        {
            response.unknown_tagged_fields.insert(LOCK_LIMIT_TAG, Bytes::copy_from_slice(&millis.to_be_bytes()));
        }
        wire::encode_body(&response, version)
    })
}

fn refused(refusal: Refusal) -> ShareGroupHeartbeatResponse {
    let (code, message) = share::offsets::explain(refusal);
    ShareGroupHeartbeatResponse::default().with_error_code(code).with_error_message(message)
}

fn accepted(beat: ConsumerHeartbeatResult) -> ShareGroupHeartbeatResponse {
    let topic =
        |(id, partitions): (TopicId, _)| TopicPartitions::default().with_topic_id(id.0).with_partitions(partitions);
    let assignment =
        |topics: Vec<_>| Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect());
    ShareGroupHeartbeatResponse::default()
        .with_member_id(Some(string(&beat.member_id)))
        .with_member_epoch(beat.epoch)
        .with_heartbeat_interval_ms(i32::try_from(beat.interval.as_millis()).unwrap_or(i32::MAX))
        .with_assignment(beat.assignment.map(assignment))
}
