//! Collects the result of each partition, and builds the response.

use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{ProduceResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use millrace_protocol::BatchError;
use millrace_replica::PartitionAnswer;
use millrace_storage::AppendError;
use millrace_types::{ErrorCode, Offset, Timestamp, TopicPartition};
use uuid::Uuid;

use crate::api::leaders::{LeaderEndpoint, Leaders};
use crate::api::{Context, Step};
use crate::call::Answer;
use crate::policy::Refusal;
use crate::wire::WireError;

/// First version with messages for errors (KIP-467).
const MESSAGES_FROM: i16 = 8;
/// First version with the current leader (KIP-951).
const LEADER_FROM: i16 = 10;
/// First version whose clients know `TRANSACTION_ABORTABLE`.
const ABORTABLE_FROM: i16 = 11;

/// Stands for an offset, a time or an epoch that is not known.
const UNKNOWN: i8 = -1;

/// The result for one partition's records.
#[derive(Debug)]
pub(super) enum PartitionResult {
    Appended { base_offset: Offset, log_append_time: Timestamp, log_start: Offset },
    Refused { refusal: Refusal, log_start: Offset },
}

impl PartitionResult {
    pub(super) const fn error(&self) -> ErrorCode {
        match self {
            Self::Appended { .. } => ErrorCode::None,
            Self::Refused { refusal, .. } => refusal.code,
        }
    }

    /// Converts a replica's answer.
    pub(super) fn of(answer: Answer) -> Self {
        match answer {
            Answer::Partition(PartitionAnswer::Produced { base_offset, log_append_time, log_start }) => {
                Self::Appended { base_offset, log_append_time, log_start }
            }
            Answer::Partition(PartitionAnswer::Refused { error, log_start }) => {
                let refusal = match &error {
                    AppendError::Batch(error) => error.into(),
                    error => Refusal::explained(error.error_code(), error.to_string()),
                };
                Self::Refused { refusal, log_start }
            }
            Answer::Partition(PartitionAnswer::Declined(cause)) => Refusal::from(cause).into(),
            Answer::Partition(PartitionAnswer::Failed(error)) | Answer::Gone(error) => error.into(),
            Answer::Partition(_)
            | Answer::Group(_)
            | Answer::Transaction(_)
            | Answer::Metadata(_)
            | Answer::Elected(_)
            | Answer::Routed(_) => ErrorCode::UnknownServerError.into(),
        }
    }
}

impl From<Refusal> for PartitionResult {
    fn from(refusal: Refusal) -> Self {
        Self::Refused { refusal, log_start: UNKNOWN.into() }
    }
}

impl From<ErrorCode> for PartitionResult {
    fn from(error: ErrorCode) -> Self {
        Refusal::from(error).into()
    }
}

/// The place of a partition's entry: `responses[topic].partition_responses[partition]`.
#[derive(Debug, Clone, Copy)]
pub(super) struct EntryId {
    topic: usize,
    partition: usize,
}

/// A response while its results come in. It lists the topics and partitions in the order of the request.
#[derive(Default)]
pub(super) struct ResponseDraft {
    response: ProduceResponse,
    /// The number of entries without a result.
    missing: usize,
    has_error: bool,
    /// The number of invalid records that the entries name.
    named_records: usize,
    /// The partitions whose entries should name their leaders, because this broker does not lead them.
    led_elsewhere: Vec<(TopicPartition, EntryId)>,
}

impl ResponseDraft {
    /// Adds a topic, with the name or id from the request. Partitions added afterwards belong to it.
    pub(super) fn add_topic(&mut self, name: TopicName, id: Uuid, partitions: usize) {
        let topic = TopicProduceResponse::default().with_name(name).with_topic_id(id);
        self.response.responses.push(topic.with_partition_responses(Vec::with_capacity(partitions)));
    }

    /// Adds an entry without a result to the last topic.
    pub(super) fn add_partition(&mut self, number: i32) -> EntryId {
        assert!(!self.response.responses.is_empty(), "a topic is added before its partitions");
        let topic = self.response.responses.len() - 1;
        let entries = &mut self.response.responses[topic].partition_responses;
        entries.push(PartitionProduceResponse::default().with_index(number));
        self.missing += 1;
        EntryId { topic, partition: entries.len() - 1 }
    }

    /// Gives an entry its result.
    pub(super) fn fill(&mut self, version: i16, id: EntryId, result: PartitionResult) {
        assert!(self.missing > 0, "each entry gets one result");
        self.missing -= 1;
        self.has_error |= result.error() != ErrorCode::None;
        self.write(version, id, result);
    }

    /// Makes an entry name the leader of `partition`, if one is known when the response is built.
    pub(super) fn redirect(&mut self, id: EntryId, partition: TopicPartition) {
        self.led_elsewhere.push((partition, id));
    }

    /// Returns the base offset that an entry acknowledges, unless it has an error.
    pub(super) fn acknowledged(&self, id: EntryId) -> Option<Offset> {
        let entry = &self.response.responses[id.topic].partition_responses[id.partition];
        (entry.error_code == ErrorCode::None.code()).then_some(entry.base_offset)
    }

    /// Replaces the acknowledgement in an entry by `error`.
    pub(super) fn withdraw(&mut self, version: i16, id: EntryId, error: ErrorCode) {
        self.write(version, id, error.into());
    }

    /// Whether every entry has its result.
    pub(super) const fn is_complete(&self) -> bool {
        self.missing == 0
    }

    pub(super) const fn has_error(&self) -> bool {
        self.has_error
    }

    pub(super) fn led_elsewhere(&self) -> Vec<TopicPartition> {
        self.led_elsewhere.iter().map(|(partition, _)| *partition).collect()
    }

    /// Names the leaders that are known by now, and encodes the response.
    pub(super) fn finish(&mut self, cx: &Context<'_>) -> Result<Step, WireError> {
        assert!(self.is_complete(), "a response waits for all its results");
        if cx.version >= LEADER_FROM && !self.led_elsewhere.is_empty() {
            self.name_leaders(cx);
        }
        cx.reply(&self.response)
    }

    fn name_leaders(&mut self, cx: &Context<'_>) {
        let mut leaders = Leaders::default();
        for (partition, id) in std::mem::take(&mut self.led_elsewhere) {
            let current = leaders.current(cx, partition, ErrorCode::NotLeaderOrFollower, UNKNOWN.into());
            if let Some((leader, epoch)) = current {
                self.response.responses[id.topic].partition_responses[id.partition].current_leader =
                    LeaderIdAndEpoch::default().with_leader_id(leader.0.into()).with_leader_epoch(epoch);
            }
        }
        let node = |endpoint: LeaderEndpoint| {
            let node = NodeEndpoint::default().with_node_id(endpoint.id.0.into()).with_host(endpoint.host);
            node.with_port(endpoint.port).with_rack(endpoint.rack)
        };
        self.response.node_endpoints = leaders.endpoints(cx).into_iter().map(node).collect();
    }

    fn write(&mut self, version: i16, id: EntryId, result: PartitionResult) {
        let entry = &mut self.response.responses[id.topic].partition_responses[id.partition];
        match result {
            PartitionResult::Appended { base_offset, log_append_time, log_start } => {
                entry.base_offset = base_offset;
                entry.log_append_time_ms = log_append_time;
                entry.log_start_offset = log_start;
            }
            PartitionResult::Refused { refusal, log_start } => {
                entry.error_code = known_code(refusal.code, version).code();
                entry.base_offset = UNKNOWN.into();
                entry.log_append_time_ms = UNKNOWN.into();
                entry.log_start_offset = log_start;
                if version >= MESSAGES_FROM {
                    explain(entry, refusal, &mut self.named_records);
                }
            }
        }
    }
}

/// Returns the code by which a client of this `version` knows `error`.
const fn known_code(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => ErrorCode::InvalidTxnState,
        error => error,
    }
}

/// Writes the reasons of `refusal` into `entry`.
///
/// Once a response has `named` [`BatchError::RECORDS_MAX`] invalid records, each further entry names only its first
/// one, because a name takes many times the bytes of a small record.
fn explain(entry: &mut PartitionProduceResponse, refusal: Refusal, named: &mut usize) {
    let message = refusal.message.map(StrBytes::from_string);
    let room = BatchError::RECORDS_MAX.saturating_sub(*named).max(1);
    for (record, reason) in refusal.records.into_iter().take(room) {
        let blamed = BatchIndexAndErrorMessage::default().with_batch_index(record);
        entry.record_errors.push(blamed.with_batch_index_error_message(reason.or_else(|| message.clone())));
        *named += 1;
    }
    entry.error_message = message;
    entry.unknown_tagged_fields.extend(refusal.details);
}
