//! Completes the batches that a coordinator appends to its log.

use millrace_protocol::{BatchBuilder, BatchError, BatchLimits, RecordError, ValidBatches};
use millrace_replica::MAX_BATCH;
use millrace_types::Now;

/// The reason why a batch could not be built.
#[derive(Debug, thiserror::Error)]
pub(super) enum AppendFault {
    #[error(transparent)]
    Build(#[from] RecordError),
    #[error(transparent)]
    Check(#[from] BatchError),
}

/// Builds and checks a batch of the coordinator.
pub(super) fn finish(batch: BatchBuilder, now: Now) -> Result<ValidBatches, AppendFault> {
    // Limit the batch to `MAX_BATCH`, not to the topic's `max.message.bytes`. The shard checked that setting when it
    // accepted the records. If the setting has been lowered since, a second check would fail the append.
    let limits =
        BatchLimits { max_message_bytes: MAX_BATCH, require_key: true, allow_control: true, ..BatchLimits::default() };
    Ok(ValidBatches::check(batch.build()?, &limits, now.wall)?)
}
