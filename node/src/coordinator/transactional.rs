//! Turns the transactional writes of a shard into calls to its partition, and reads their answers.

use millrace_coordinator::{TransactionalWrite, Verified, Written};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_replica::{Acks, PartitionAnswer, PartitionOp};
use millrace_storage::{AppendError, VerificationToken};
use millrace_types::{ErrorCode, Instant, NO_SEQUENCE, Now};

use super::serve::{AppendFault, finish};
use crate::call::Answer;

/// Returns the call that appends `write`.
pub(super) fn operation(write: TransactionalWrite, now: Now, deadline: Instant) -> Result<PartitionOp, AppendFault> {
    match write {
        TransactionalWrite::Marker(marker, None) => Ok(PartitionOp::WriteMarker { marker, deadline }),
        TransactionalWrite::Marker(marker, Some(verified)) => {
            Ok(PartitionOp::WriteVerifiedMarker { marker, token: token(verified), deadline })
        }
        TransactionalWrite::Offsets { producer, verified, records } => {
            // The batch needs no sequence number, because a coordinator never sends a batch twice.
            let batch = BatchBuilder::new(now.wall, Codec::None).producer(producer.id, producer.epoch, NO_SEQUENCE);
            let batch =
                records.iter().fold(batch, |batch, record| batch.push(Some(&record.key), record.value.as_deref()));
            let batches = finish(batch.transactional(), now)?;
            Ok(PartitionOp::ProduceVerified { batches, token: token(verified), acks: Acks::All, deadline })
        }
    }
}

const fn token(Verified { leader_epoch, log_end, flow }: Verified) -> VerificationToken {
    VerificationToken { leader_epoch, log_end, flow }
}

/// Reads the partition's answer to a transactional write. Returns `None` if the append has failed in a way that leaves
/// the end of the log unknown.
///
/// A refusal by the rules of transactions is no such failure. Otherwise one fenced producer could make the coordinator
/// load its log again and again.
pub(super) fn result(answer: &Answer) -> Option<Written> {
    let Answer::Partition(answer) = answer else { return None };
    match answer {
        PartitionAnswer::Produced { .. } | PartitionAnswer::MarkerCommitted { offset: Some(_) } => {
            Some(Written::Committed)
        }
        PartitionAnswer::MarkerCommitted { offset: None } => Some(Written::Repeated),
        PartitionAnswer::Refused { error, .. } => match error {
            AppendError::Unverified(_) | AppendError::TooManyTransactions(_) => {
                Some(Written::Refused(ErrorCode::ConcurrentTransactions))
            }
            AppendError::InvalidProducerEpoch { .. }
            | AppendError::EarlierTransactionOpen(_)
            | AppendError::CoordinatorFenced { .. } => Some(Written::Refused(error.error_code())),
            _ => None,
        },
        _ => None,
    }
}
