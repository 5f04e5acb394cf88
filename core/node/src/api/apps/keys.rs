//! Reads by key, which a tagged field of `ListOffsets` carries to the leader of one partition.
//!
//! After its wait, a read checks the permission for the topic again. Like a waiting fetch, it ends with a close of its
//! connection when the client's password or certificate is no longer valid.

use std::task::Poll;

use bytes::Bytes;
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use millrace_protocol::conditional::{Query, Refusal, TAG};
use millrace_replica::{PartitionAnswer, PartitionOp};
use millrace_storage::{CORRUPTION_ADVICE, name_corruption};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use crate::api::access::Resource;
use crate::api::list_offsets::DEFAULT_TIMEOUT_MS;
use crate::api::{Context, Event, Overlap, Progress, Step, Waiting, lookup};
use crate::call::Answer;
use crate::deadline;
use crate::wire::{self, WireError};

/// A read that waits for its replica. The response names the request's first partition.
struct PendingRead(ListOffsetsResponse);

pub(super) fn read(cx: &mut Context<'_>, request: &ListOffsetsRequest, query: &[u8]) -> Result<Step, WireError> {
    let topics = request.topics.iter().take(1).map(|topic| {
        let indexes = topic.partitions.iter().take(1).map(|partition| partition.partition_index);
        let partitions = indexes.map(|index| ListOffsetsPartitionResponse::default().with_partition_index(index));
        ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(partitions.collect())
    });
    let mut reading = PendingRead(ListOffsetsResponse::default().with_topics(topics.collect()));
    match ask(cx, request, query) {
        Ok(()) => Ok(Step::Wait(Box::new(reading))),
        Err(answer) => reading.reply(cx, answer),
    }
}

fn ask(cx: &mut Context<'_>, request: &ListOffsetsRequest, query: &[u8]) -> Result<(), PartitionAnswer> {
    let invalid = PartitionAnswer::Failed(ErrorCode::InvalidRequest);
    let ([topic], Some(query)) = (&request.topics[..], Query::decode(query)) else { return Err(invalid) };
    let [wanted] = &topic.partitions[..] else { return Err(invalid) };
    let image = cx.image();
    let topic = cx.topic_for(Operation::Read, &image, &topic.name).map_err(PartitionAnswer::Failed)?;
    if !topic.policy.has_conditions {
        return Err(PartitionAnswer::Declined(Refusal::NotEnabled));
    }
    let view = lookup::hosted(cx.directory, topic, wanted.partition_index).map_err(PartitionAnswer::Failed)?;
    let deadline = deadline::after_ms(cx.now, DEFAULT_TIMEOUT_MS);
    cx.call_partition(view.partition, PartitionOp::ReadKeys { query, deadline });
    Ok(())
}

impl PendingRead {
    /// Names the corrupt records of the partition, if it has any.
    fn corruption(&self, cx: &Context<'_>) -> Option<String> {
        let image = cx.image();
        let asked = self.0.topics.first()?;
        let topic = image.topic(&asked.name)?;
        let partition = asked.partitions.first()?.partition_index;
        let offsets = lookup::hosted(cx.directory, topic, partition).ok()?.log.corrupt_offsets()?;
        Some(format!("{}. {CORRUPTION_ADVICE}", name_corruption(&topic.name, partition, &offsets)))
    }

    fn reply(&mut self, cx: &mut Context<'_>, answer: PartitionAnswer) -> Result<Step, WireError> {
        let (error, field) = match answer {
            PartitionAnswer::Page(page) => (ErrorCode::None, page),
            PartitionAnswer::Declined(refusal) => (refusal.error_code(), refusal.to_string().into()),
            PartitionAnswer::Failed(error) => (error, Bytes::new()),
            _ => (ErrorCode::UnknownServerError, Bytes::new()),
        };
        let corruption = (error == ErrorCode::KafkaStorageError).then(|| self.corruption(cx)).flatten();
        let field = corruption.map_or(field, Bytes::from);
        cx.connection.throttle.count_read(&cx.shared.quotas, cx.now.instant, field.len());
        for one in self.0.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            one.error_code = error.code();
        }
        self.0.unknown_tagged_fields.insert(TAG, field);
        wire::encode_body(&self.0, cx.version).map(Step::Reply)
    }
}

impl Waiting for PendingRead {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        let Event::Answer { answer, .. } = event else { return Ok(Poll::Pending) };
        let answer = match answer {
            Answer::Partition(answer) => answer,
            Answer::Gone(error) => PartitionAnswer::Failed(error),
            _ => PartitionAnswer::Failed(ErrorCode::UnknownServerError),
        };
        let refusal =
            self.0.topics.first().and_then(|topic| cx.confirm(Operation::Read, Resource::Topic(&topic.name)).err());
        self.reply(cx, refusal.map_or(answer, PartitionAnswer::Failed)).map(Poll::Ready)
    }

    /// The replica gets the calls of a connection in their order, so a later write cannot change this read.
    fn overlap(&self) -> Overlap {
        Overlap::All
    }
}
