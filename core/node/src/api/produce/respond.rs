//! The result for one partition's records, and its entry in the response.

use bytes::Bytes;
use kafka_protocol::messages::ProduceResponse;
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse,
};
use kafka_protocol::protocol::StrBytes;
use millrace_protocol::BatchError;
use millrace_replica::PartitionAnswer;
use millrace_storage::AppendError;
use millrace_types::{ErrorCode, Offset, Timestamp, TopicPartition};

use crate::api::Context;
use crate::api::leaders::{LeaderEndpoint, Leaders};
use crate::call::Answer;
use crate::policy::Refusal;

/// First version with messages for errors (KIP-467).
const MESSAGES_FROM: i16 = 8;
/// First version with the current leader (KIP-951).
const LEADER_FROM: i16 = 10;
/// First version whose clients know `TRANSACTION_ABORTABLE`.
const ABORTABLE_FROM: i16 = 11;

/// The result for one partition's records.
#[derive(Debug)]
pub(super) struct PartitionResult {
    error: ErrorCode,
    base_offset: Offset,
    log_append_time: Timestamp,
    log_start: Offset,
    message: Option<String>,
    /// The indexes within the batch of the records that caused the error, each with a reason of its own if it has one.
    records: Vec<(i32, Option<StrBytes>)>,
    details: Option<Box<(i32, Bytes)>>,
    /// The partition, if the client may have to be redirected to its leader.
    partition: Option<TopicPartition>,
}

impl From<Refusal> for PartitionResult {
    fn from(Refusal { code, message, records, details }: Refusal) -> Self {
        Self { message, records, details: details.map(Box::new), ..Self::refused(code) }
    }
}

impl PartitionResult {
    /// The result when nothing was appended.
    pub(super) fn refused(error: ErrorCode) -> Self {
        Self {
            error,
            base_offset: -1,
            log_append_time: -1,
            log_start: -1,
            message: None,
            records: Vec::new(),
            details: None,
            partition: None,
        }
    }

    /// The result when nothing was appended, with a message for the client.
    pub(super) fn explained(error: ErrorCode, why: impl Into<String>) -> Self {
        Self { message: Some(why.into()), ..Self::refused(error) }
    }

    /// Sets the partition, so that its leader can be looked up if the error is `NOT_LEADER_OR_FOLLOWER`.
    pub(super) fn at(self, partition: TopicPartition) -> Self {
        Self { partition: Some(partition), ..self }
    }

    /// Converts a replica's answer.
    pub(super) fn of(answer: Answer) -> Self {
        match answer {
            Answer::Partition(PartitionAnswer::Produced { base_offset, log_append_time, log_start }) => {
                Self { base_offset, log_append_time, log_start, ..Self::refused(ErrorCode::None) }
            }
            Answer::Partition(PartitionAnswer::Refused { error, log_start }) => {
                let base = match &error {
                    AppendError::Batch(error) => Refusal::from(error).into(),
                    error => Self { message: Some(error.to_string()), ..Self::refused(error.error_code()) },
                };
                Self { log_start, ..base }
            }
            Answer::Partition(PartitionAnswer::Declined(refusal)) => Refusal::from(refusal).into(),
            Answer::Partition(PartitionAnswer::Failed(error)) | Answer::Gone(error) => Self::refused(error),
            Answer::Partition(_)
            | Answer::Group(_)
            | Answer::Transaction(_)
            | Answer::Metadata(_)
            | Answer::Elected(_)
            | Answer::Routed(_) => Self::refused(ErrorCode::UnknownServerError),
        }
    }

    pub(super) const fn error(&self) -> ErrorCode {
        self.error
    }

    pub(super) const fn is_error(&self) -> bool {
        !matches!(self.error, ErrorCode::None)
    }

    /// Returns the partition if the error is `NOT_LEADER_OR_FOLLOWER`, so that the caller can look up its leader.
    pub(super) fn led_elsewhere(&self) -> Option<TopicPartition> {
        self.partition.filter(|_| self.error == ErrorCode::NotLeaderOrFollower)
    }

    /// Builds the response entry for partition `number`. `current_leader` is left for `add_leader` to fill in.
    ///
    /// `named` counts the invalid records that the response names. Above [`BatchError::RECORDS_MAX`] an entry names only
    /// its first one, because a name takes many times the bytes of a small record.
    pub(super) fn response(self, version: i16, number: i32, named: &mut usize) -> PartitionProduceResponse {
        let error = match self.error {
            ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => ErrorCode::InvalidTxnState,
            error => error,
        };
        let mut response = PartitionProduceResponse::default()
            .with_index(number)
            .with_error_code(error.code())
            .with_base_offset(self.base_offset)
            .with_log_append_time_ms(self.log_append_time)
            .with_log_start_offset(self.log_start);
        if version >= MESSAGES_FROM {
            let message = self.message.map(StrBytes::from_string);
            for (record, reason) in self.records.into_iter().take(BatchError::RECORDS_MAX.saturating_sub(*named).max(1))
            {
                *named += 1;
                let blamed = BatchIndexAndErrorMessage::default().with_batch_index(record);
                response.record_errors.push(blamed.with_batch_index_error_message(reason.or_else(|| message.clone())));
            }
            response.error_message = message;
            response.unknown_tagged_fields.extend(self.details.map(|field| *field));
        }
        response
    }
}

/// Sets `current_leader` in a `NOT_LEADER_OR_FOLLOWER` entry, if the leader is known and the version has the field.
pub(super) fn add_leader(
    cx: &Context<'_>,
    partition: TopicPartition,
    leaders: &mut Leaders,
    response: &mut PartitionProduceResponse,
) {
    if cx.version >= LEADER_FROM
        && let Some((leader, epoch)) = leaders.current(cx, partition, ErrorCode::NotLeaderOrFollower, -1)
    {
        response.current_leader = LeaderIdAndEpoch::default().with_leader_id(leader.0.into()).with_leader_epoch(epoch);
    }
}

/// Adds the endpoints of the leaders.
pub(super) fn add_endpoints(cx: &Context<'_>, leaders: &Leaders, response: &mut ProduceResponse) {
    if cx.version >= LEADER_FROM {
        let node = |at: LeaderEndpoint| {
            let node = NodeEndpoint::default().with_node_id(at.id.0.into()).with_host(at.host);
            node.with_port(at.port).with_rack(at.rack)
        };
        response.node_endpoints = leaders.endpoints(cx).into_iter().map(node).collect();
    }
}
