//! `DeleteRecords` (key 21): advances the log start offset of partitions.

use std::collections::BTreeMap;
use std::ops::Range;
use std::task::Poll;

use bytes::Bytes;
use kafka_protocol::messages::delete_records_request::DeleteRecordsPartition;
use kafka_protocol::messages::delete_records_response::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
use kafka_protocol::messages::{ApiKey, DeleteRecordsRequest, DeleteRecordsResponse};
use millrace_metadata::{Image, ItemError, kinds};
use millrace_replica::{PartitionAnswer, PartitionOp};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant, Offset, TopicPartition};

use super::apps::guard::{self, Ends};
use super::{Api, Context, Event, Progress, Step, Waiting, lookup};
use crate::call::Answer;
use crate::deadline;
use crate::policy::Policy;
use crate::wire::{self, WireError};

/// The API `DeleteRecords`.
pub(super) const API: Api = Api { key: ApiKey::DeleteRecords, min: 0, advertised_min: 0, max: 2, handle };

/// The deletions that the guard has refused, by partition and offset.
type Refused = BTreeMap<(TopicPartition, Offset), ItemError>;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DeleteRecordsRequest = wire::decode(body, cx.version)?;
    let (guard, ends) = guard::of_record_deletions(cx, &request);
    guard.check(cx, move |cx, refused| delete(cx, request, &refused, &ends))
}

fn delete(
    cx: &mut Context<'_>,
    request: DeleteRecordsRequest,
    refused: &Refused,
    ends: &Ends,
) -> Result<Step, WireError> {
    let image = cx.image();
    let deadline = deadline::after_ms(cx.now, request.timeout_ms);
    let mut waiting =
        PendingDelete { response: DeleteRecordsResponse::default(), slots: Vec::new(), first: 0, left: 0 };
    for (at, topic) in request.topics.into_iter().enumerate() {
        let mut results = Vec::with_capacity(topic.partitions.len());
        for (index, wanted) in topic.partitions.iter().enumerate() {
            let mut result = result(wanted.partition_index, ErrorCode::None);
            match begin(cx, &image, &topic.name, wanted, deadline, refused, ends) {
                Ok(token) => waiting.expect(token, (at, index)),
                Err(error) => result.error_code = error.code(),
            }
            results.push(result);
        }
        let topic = DeleteRecordsTopicResult::default().with_name(topic.name).with_partitions(results);
        waiting.response.topics.push(topic);
    }
    if waiting.left == 0 { cx.reply(&waiting.response) } else { Ok(Step::Wait(Box::new(waiting))) }
}

/// Sends the deletion to the partition's replica; returns the token of the call.
fn begin(
    cx: &mut Context<'_>,
    image: &Image,
    topic: &str,
    wanted: &DeleteRecordsPartition,
    deadline: Instant,
    refused: &Refused,
    ends: &Ends,
) -> Result<u64, ErrorCode> {
    let topic = cx.topic_for(Operation::Delete, image, topic)?;
    let view = lookup::hosted(cx.directory, topic, wanted.partition_index);
    let passes_corruption = view.as_ref().is_ok_and(|view| gives_up_corruption(&view.log.quarantined(), wanted.offset));
    let allowed = kinds::check(image, topic, kinds::Request::DeleteRecords { passes_corruption }).map_err(|no| no.code);
    if topic.internal {
        allowed?;
    }
    let view = view?;
    lookup::led(&view, -1)?;
    if !Policy::new(image, topic).is_deletable_on_leader(&view) {
        allowed?;
    }
    if wanted.offset < -1 {
        return Err(ErrorCode::OffsetOutOfRange);
    }
    let partition = TopicPartition::new(topic.id, wanted.partition_index);
    if !passes_corruption && let Some(error) = refused.get(&(partition, wanted.offset)) {
        return Err(error.code);
    }
    let before = match ends.get(&partition).copied() {
        Some(end) if wanted.offset == -1 => end.ok_or(ErrorCode::NotLeaderOrFollower)?,
        _ => wanted.offset,
    };
    Ok(cx.call_partition(partition, PartitionOp::DeleteRecords { before, deadline }))
}

/// Whether a deletion of the records below `before` ends within one of the `corrupt` ranges. This is the only
/// way to give up records that no replica can repair, so every cleanup policy allows it.
fn gives_up_corruption(corrupt: &[Range<Offset>], before: Offset) -> bool {
    corrupt.iter().any(|range| (range.start + 1..=range.end).contains(&before))
}

fn result(partition: i32, error: ErrorCode) -> DeleteRecordsPartitionResult {
    DeleteRecordsPartitionResult::default()
        .with_partition_index(partition)
        .with_low_watermark(-1)
        .with_error_code(error.code())
}

/// A request that waits for the answers of its partitions.
struct PendingDelete {
    response: DeleteRecordsResponse,
    /// Where each answer goes in `response`. Entry `n` is the topic index and partition index for the call with the
    /// token `first + n`.
    slots: Vec<(usize, usize)>,
    first: u64,
    left: usize,
}

impl PendingDelete {
    fn expect(&mut self, token: u64, slot: (usize, usize)) {
        if self.slots.is_empty() {
            self.first = token;
        }
        debug_assert_eq!(token, self.first + self.slots.len() as u64, "the tokens of one step have no gap");
        self.slots.push(slot);
        self.left += 1;
    }

    fn slot(&mut self, token: u64) -> Option<&mut DeleteRecordsPartitionResult> {
        let call = usize::try_from(token.checked_sub(self.first)?).ok()?;
        let (topic, partition) = *self.slots.get(call)?;
        self.response.topics.get_mut(topic)?.partitions.get_mut(partition)
    }
}

impl Waiting for PendingDelete {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        let Event::Answer { token, answer } = event else { return Ok(Poll::Pending) };
        let Some(result) = self.slot(token) else {
            return Ok(Poll::Pending);
        };
        match answer {
            Answer::Partition(PartitionAnswer::Deleted { low_watermark }) => result.low_watermark = low_watermark,
            Answer::Partition(PartitionAnswer::Failed(error)) | Answer::Gone(error) => {
                result.error_code = error.code();
            }
            Answer::Partition(_)
            | Answer::Group(_)
            | Answer::Transaction(_)
            | Answer::Metadata(_)
            | Answer::Elected(_)
            | Answer::Routed(_) => {
                result.error_code = ErrorCode::UnknownServerError.code();
            }
        }
        self.left -= 1;
        if self.left > 0 {
            return Ok(Poll::Pending);
        }
        cx.reply(&self.response).map(Poll::Ready)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_a_deletion_that_ends_in_corrupt_records_gives_them_up() {
        let allowed = |before| super::gives_up_corruption(&[10..20, 40..50], before);
        assert_eq!([-1, 10, 11, 20, 21, 50, 51].map(allowed), [false, false, true, true, false, true, false]);
    }
}
