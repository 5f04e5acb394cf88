//! `OffsetForLeaderEpoch` (key 23): returns the end offset of a leader epoch, which consumers use to detect log
//! truncation (KIP-101, KIP-320).

use bytes::Bytes;
use kafka_protocol::messages::offset_for_leader_epoch_request::OffsetForLeaderPartition;
use kafka_protocol::messages::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use kafka_protocol::messages::{ApiKey, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse};
use millrace_metadata::Image;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, LeaderEpoch, Offset};

use super::access::Resource;
use super::{Api, Context, Step, lookup};
use crate::policy::Policy;
use crate::wire::{self, WireError};

/// The API `OffsetForLeaderEpoch`.
pub(super) const API: Api = Api { key: ApiKey::OffsetForLeaderEpoch, min: 2, advertised_min: 2, max: 4, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: OffsetForLeaderEpochRequest = wire::decode(body, cx.version)?;
    let image = cx.image();
    let is_broker = cx.allows(Operation::ClusterAction, Resource::Cluster);
    let topics = request.topics.into_iter().map(|topic| {
        let resource = Resource::Topic(&topic.topic);
        let allowed = if is_broker { cx.injected(resource) } else { cx.require(Operation::Describe, resource) };
        let partitions = topic.partitions.iter().map(|wanted| {
            let response = EpochEndOffset::default().with_partition(wanted.partition);
            match allowed.and_then(|()| end_of(cx, &image, &topic.topic, wanted)) {
                Ok((epoch, end)) => response.with_leader_epoch(epoch).with_end_offset(end),
                Err(error) => response.with_error_code(error.code()).with_leader_epoch(-1).with_end_offset(-1),
            }
        });
        let partitions = partitions.collect();
        OffsetForLeaderTopicResult::default().with_topic(topic.topic).with_partitions(partitions)
    });
    let topics = topics.collect();
    cx.reply(&OffsetForLeaderEpochResponse::default().with_topics(topics))
}

/// Returns the answer for one partition; see [`lookup::epoch_end`].
fn end_of(
    cx: &Context<'_>,
    image: &Image,
    topic: &str,
    wanted: &OffsetForLeaderPartition,
) -> Result<(LeaderEpoch, Offset), ErrorCode> {
    let topic = lookup::topic_by_name(image, topic)?;
    let view = lookup::hosted(cx.directory, topic, wanted.partition)?;
    lookup::led(&view, wanted.current_leader_epoch)?;
    if let Some(end) = Policy::new(image, topic).foreign_end(&view, wanted.leader_epoch)? {
        return Ok((wanted.leader_epoch, end));
    }
    let (epoch, end) = lookup::epoch_end(&view, wanted.leader_epoch);
    if view.hides(end) { Err(ErrorCode::KafkaStorageError) } else { Ok((epoch, end)) }
}
