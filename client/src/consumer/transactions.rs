//! The consumer's part in consume-transform-produce transactions.

use millrace_types::ErrorCode;

use super::Consumer;
use crate::core::consumer::DeliveryId;
use crate::core::producer::{TransactionState, is_about_records};
use crate::error::{ClientError, Result};
use crate::model::{GroupOffsets, ProducerRecord};
use crate::producer::TransactionalProducer;

impl Consumer {
    /// Returns the offsets after all records that the application has taken, for
    /// [`TransactionalProducer::send_offsets`](crate::TransactionalProducer::send_offsets).
    ///
    /// # Errors
    /// The consumer has no group. The error [`is_abortable`](crate::ClientError::is_abortable) if the offsets would not
    /// cover all records since the last call: their partition was revoked, their topic was deleted, the consumer has
    /// been removed from its group, or a [`Received`](crate::Received) record is not done. Abort the transaction then,
    /// and call [`Consumer::rewind`].
    ///
    /// [`ClientError::Config`](crate::ClientError::Config) names a setting that breaks exactly-once: `auto_commit`,
    /// `ReadUncommitted` if the input has transactions, or `Latest` in a partition without a committed offset.
    pub fn group_offsets(&self) -> Result<GroupOffsets> {
        self.host.peek(|front, _| front.core.cover_by_transaction())
    }

    /// Moves all partitions back to the group's committed offsets, so that the records of an aborted transaction are
    /// read again. `offset_reset` applies to a partition without a committed offset, so it should be `Earliest`.
    pub fn rewind(&self) {
        self.host.with(|front, _| front.core.rewind());
    }
}

/// The end of a transaction after which the run can go on.
pub(super) enum Written {
    Committed,
    /// The same transaction may succeed later.
    Aborted,
    /// It is aborted, since one of its records can never be written.
    Refused(ClientError),
}

/// Writes `output` and the offsets behind `tickets` in one transaction, and returns when its outcome is known.
pub(super) async fn write_in_transaction(
    consumer: &Consumer,
    producer: &mut TransactionalProducer,
    tickets: &[DeliveryId],
    output: Vec<ProducerRecord>,
) -> Result<Written> {
    if matches!(producer.state(), TransactionState::Uninitialized | TransactionState::Initializing) {
        while is_pending(producer.init().await)? {}
    }
    producer.begin()?;
    let committed = async {
        for record in output {
            drop(producer.send(record).await?);
        }
        producer.send_offsets(consumer.host.peek(|front, _| front.core.offsets_after(tickets))?).await?;
        while is_pending(producer.commit().await)? {}
        Ok(())
    };
    let error: ClientError = match committed.await {
        Ok(()) => return Ok(Written::Committed),
        Err(error) => error,
    };
    while is_pending(producer.abort().await)? {}
    let is_invalid = matches!(error, ClientError::RecordTooLarge { .. } | ClientError::UnknownPartition { .. });
    if is_invalid || error.code().is_some_and(is_about_records) {
        return Ok(Written::Refused(error));
    }
    let is_fenced = error.code() == Some(ErrorCode::FencedInstanceId);
    if is_fenced || error.is_unauthorized() || !(error.is_abortable() || error.is_retriable()) {
        return Err(error);
    }
    tracing::warn!(%error, "a transaction is aborted, and its records are processed again");
    Ok(Written::Aborted)
}

/// Whether a step of a transaction has only timed out, and goes on in the background.
fn is_pending(outcome: Result<()>) -> Result<bool> {
    match outcome {
        Err(ClientError::Timeout { .. }) => Ok(true),
        outcome => outcome.map(|()| false),
    }
}
