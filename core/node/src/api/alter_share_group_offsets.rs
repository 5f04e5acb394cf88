//! `AlterShareGroupOffsets` (key 91): sets where a share group without members continues, and forgets its records in
//! flight.

use bytes::Bytes;
use kafka_protocol::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as Partition, AlterShareGroupOffsetsResponseTopic as Topic,
};
use kafka_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, ApiKey, TopicName};
use millrace_coordinator::{ShareOffset, ShareRequest, ShareTopic, StartOffsets};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, TopicPartition};

use super::apps::{carried, guard};
use super::groups::{self, string};
use super::share::offsets::{self, Offsets, Topics, explain};
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `AlterShareGroupOffsets`.
pub(super) const API: Api = Api { key: ApiKey::AlterShareGroupOffsets, min: 0, advertised_min: 0, max: 0, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: AlterShareGroupOffsetsRequest = wire::decode(body, cx.version)?;
    if request.unknown_tagged_fields.contains_key(&millrace_protocol::CARRY_TAG) {
        return carried::resume(cx, &request);
    }
    guard::of_start_offsets(cx, &request).check(cx, move |cx, refused| match guard::first(&refused) {
        Some(refusal) => cx.reply(&respond(Err(refusal), Vec::new())),
        None => change(cx, &request),
    })
}

fn change(cx: &mut Context<'_>, request: &AlterShareGroupOffsetsRequest) -> Result<Step, WireError> {
    let image = cx.image();
    let topics = request.topics.iter().map(|topic| {
        // With the epoch, the group notices if the log loses the offset before the first fetch.
        let id = image.topic(&topic.topic_name).map(|topic| topic.id);
        let epoch = |number| Some(cx.directory.leader(&TopicPartition::new(id?, number))?.epoch);
        let offsets = topic.partitions.iter().map(|partition| {
            (partition.partition_index, partition.start_offset, epoch(partition.partition_index).unwrap_or(0))
        });
        (groups::text(&topic.topic_name), offsets.collect())
    });
    let topics = topics.collect();
    let alter = |topics| ShareRequest::AlterOffsets(groups::text(&request.group_id), topics);
    offsets::change(cx, Operation::Read, &request.group_id, topics, alter, respond)
}

fn respond(result: Offsets, refused: Topics<StartOffsets>) -> AlterShareGroupOffsetsResponse {
    let error = ErrorCode::TopicAuthorizationFailed;
    let refused = refused.into_iter().map(|(name, offsets)| {
        let offset = |(partition, _, _)| ShareOffset::none(partition, error);
        ShareTopic { name, id: None, partitions: offsets.into_iter().map(offset).collect() }
    });
    let partition = |offset: ShareOffset| {
        let (code, message) = explain(offset.error);
        Partition::default().with_partition_index(offset.partition).with_error_code(code).with_error_message(message)
    };
    let topic = |topic: ShareTopic| {
        Topic::default()
            .with_topic_name(TopicName(string(&topic.name)))
            .with_topic_id(topic.id.map(|id| id.0).unwrap_or_default())
            .with_partitions(topic.partitions.into_iter().map(partition).collect())
    };
    let mut response = AlterShareGroupOffsetsResponse::default();
    match result {
        Ok(topics) => response.responses = topics.into_iter().chain(refused).map(topic).collect(),
        Err(refusal) => (response.error_code, response.error_message) = explain(refusal),
    }
    response
}
