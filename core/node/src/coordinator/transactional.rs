//! Turns the transactional writes of a shard into calls to its partition, and reads their answers.

use std::collections::VecDeque;

use millrace_coordinator::{TransactionalWrite, WriteResult};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_replica::{Acks, PartitionAnswer, PartitionOp};
use millrace_storage::AppendError;
use millrace_types::{ErrorCode, Instant, NO_SEQUENCE, Now};

use super::batch::{AppendFault, finish};
use crate::call::Answer;

/// The maximum number of transactional writes that a coordinator has in flight.
const MAX_IN_FLIGHT: usize = 128;

/// The transactional writes that were sent to the partition, and whose results the shard has not got yet.
///
/// The shard needs the results in the order of the writes, but a refusal overtakes the writes that wait for a flush.
#[derive(Debug, Default)]
pub(super) struct Writes {
    /// The tokens of the calls, oldest first, each with its result once that has arrived.
    sent: VecDeque<(u64, Option<Result<WriteResult, ErrorCode>>)>,
}

impl Writes {
    pub(super) fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Whether another write may be sent. None may follow a failed one, because the shard is about to be dropped.
    pub(super) fn has_capacity(&self) -> bool {
        self.sent.len() < MAX_IN_FLIGHT && !self.sent.iter().any(|(_, result)| matches!(result, Some(Err(_))))
    }

    pub(super) fn push(&mut self, token: u64) {
        self.sent.push_back((token, None));
    }

    pub(super) fn contains(&self, token: u64) -> bool {
        self.sent.iter().any(|(sent, _)| *sent == token)
    }

    /// Stores the result of a write. An error means that the end of the log is unknown.
    pub(super) fn set_result(&mut self, token: u64, result: Result<WriteResult, ErrorCode>) {
        if let Some((_, slot)) = self.sent.iter_mut().find(|(sent, _)| *sent == token) {
            *slot = Some(result);
        }
    }

    /// Removes the oldest write and returns its result, if that has arrived.
    ///
    /// An error is returned only when every write has a result. The coordinator then loads its log again, and no batch
    /// may be appended during the load.
    pub(super) fn pop_result(&mut self) -> Option<Result<WriteResult, ErrorCode>> {
        let result = self.sent.front()?.1?;
        if result.is_err() && self.sent.iter().any(|(_, result)| result.is_none()) {
            return None;
        }
        self.sent.pop_front();
        Some(result)
    }
}

/// Returns the call that appends `write`.
pub(super) fn operation(write: TransactionalWrite, now: Now, deadline: Instant) -> Result<PartitionOp, AppendFault> {
    match write {
        TransactionalWrite::Marker(marker, token) => Ok(PartitionOp::WriteMarker { marker, token, deadline }),
        TransactionalWrite::Offsets { producer, verified, records } => {
            // The batch needs no sequence number, because a coordinator never sends a batch twice.
            let batch = BatchBuilder::new(now.wall, Codec::None).producer(producer.id, producer.epoch, NO_SEQUENCE);
            let batch =
                records.iter().fold(batch, |batch, record| batch.push(Some(&record.key), record.value.as_deref()));
            let batches = finish(batch.transactional(), now)?;
            Ok(PartitionOp::Produce { batches, token: Some(verified), at: None, acks: Acks::All, deadline })
        }
    }
}

/// Reads the partition's answer to a transactional write. Returns `None` if the append has failed in a way that leaves
/// the end of the log unknown.
///
/// A refusal by the rules of transactions is no such failure. Otherwise one fenced producer could make the coordinator
/// load its log again and again.
pub(super) fn result(answer: &Answer) -> Option<WriteResult> {
    let Answer::Partition(answer) = answer else { return None };
    match answer {
        PartitionAnswer::Produced { .. } => Some(WriteResult::Committed),
        PartitionAnswer::MarkerCommitted { offset, span } => {
            Some(WriteResult::Marked { span: **span, is_repeated: offset.is_none() })
        }
        PartitionAnswer::Refused { error, .. } => match error {
            AppendError::Unverified(_) | AppendError::TooManyTransactions(_) => {
                Some(WriteResult::Refused(ErrorCode::ConcurrentTransactions))
            }
            AppendError::InvalidProducerEpoch { .. }
            | AppendError::EarlierTransactionOpen(_)
            | AppendError::CoordinatorFenced { .. } => Some(WriteResult::Refused(error.error_code())),
            _ => None,
        },
        _ => None,
    }
}
