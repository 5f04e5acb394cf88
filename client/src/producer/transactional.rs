//! The transactional producer on tokio.

use std::time::Duration;

use super::{Delivery, Producer};
use crate::config::{ProducerConfig, TransactionConfig};
use crate::core::producer::{ProducerCore, TransactionState};
use crate::error::{ClientError, Result};
use crate::model::{GroupOffsets, ProducerRecord};
use crate::security::Secured;

/// Writes records and consumer offsets in transactions. Consumers with
/// [`Isolation::ReadCommitted`](crate::Isolation::ReadCommitted) see all records of a transaction or none. It needs
/// Millrace, or Apache Kafka 2.5 or later.
///
/// An error of any method tells the application how to continue:
/// - [`ClientError::is_abortable`]: call [`Self::abort`], and repeat the work in a new transaction.
/// - [`ClientError::is_retriable`]: call the same method again. The producer has kept trying in the meantime.
/// - [`ClientError::is_fatal`]: drop the producer. Usually a newer producer with the same id has fenced it.
///
/// All methods are cancel-safe. A cancelled `send` has added no record, and the work of the others continues. If the
/// producer is dropped, it closes in the background, so that its open transaction does not hold up readers.
#[derive(Debug)]
pub struct TransactionalProducer {
    pub(super) producer: Producer,
    pub(super) api_timeout: Duration,
    pub(super) is_closing: bool,
}

impl Drop for TransactionalProducer {
    fn drop(&mut self) {
        if !self.is_closing {
            drop(self.begin_closing());
        }
    }
}

impl TransactionalProducer {
    /// Creates a producer, waits up to 2.5 seconds until it has reached the cluster, and calls [`Self::init`]. Must be
    /// called inside a tokio runtime.
    ///
    /// # Errors
    /// The errors of [`Producer::connect`] and [`Self::init`].
    pub async fn connect(config: ProducerConfig, transactions: TransactionConfig) -> Result<Self> {
        Secured::plain(config).connect_transactional(transactions).await
    }

    /// Creates a producer that connects in the background. Call [`Self::init`] before the first transaction.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn connect_lazy(config: ProducerConfig, transactions: TransactionConfig) -> Result<Self> {
        Secured::plain(config).connect_lazy_transactional(transactions)
    }

    /// Fences earlier producers with the same transactional id, and waits until their last transaction has ended.
    ///
    /// # Errors
    /// The coordinator has refused the id or the timeout, or has not responded within `api_timeout`.
    pub async fn init(&self) -> Result<()> {
        self.start(ProducerCore::init_transactions)?;
        self.wait("initializing transactions", |state, _| *state == TransactionState::Initializing).await
    }

    /// Opens a transaction.
    ///
    /// # Errors
    /// The producer is not initialized, or the previous transaction has not ended.
    pub fn begin(&mut self) -> Result<()> {
        self.start(ProducerCore::begin_transaction)?;
        // The end of the previous transaction has accounted for its records.
        let _former = self.producer.host.peek(|front, _| front.unseen.take());
        Ok(())
    }

    /// Adds `record` to the open transaction, like [`Producer::send`]. The [`Delivery`] may be dropped, as in
    /// `drop(producer.send(record).await?)`: if it fails, [`Self::commit`] fails too.
    ///
    /// # Errors
    /// No transaction is open, the transaction must be aborted, or one of the errors of [`Producer::send`]. The record
    /// is then not part of the transaction.
    pub async fn send(&self, record: ProducerRecord) -> Result<Delivery> {
        self.producer.send(record).await
    }

    /// Adds the offsets from [`Consumer::group_offsets`](crate::Consumer::group_offsets) to the open transaction, and
    /// waits until the group coordinator has accepted them. They are committed together with the records.
    ///
    /// # Errors
    /// No transaction is open, or the transaction must be aborted, for example because the consumer has lost its
    /// partitions.
    pub async fn send_offsets(&self, offsets: GroupOffsets) -> Result<()> {
        self.start(|core| core.send_offsets(offsets))?;
        self.wait("sending offsets", |_, core| core.has_pending_offsets()).await
    }

    /// Sends the buffered records, and commits the transaction.
    ///
    /// # Errors
    /// After an abortable error the transaction is not committed. After a timeout the outcome is not known yet, and
    /// only another `commit` is allowed. After a fatal error the transaction may have ended either way.
    pub async fn commit(&mut self) -> Result<()> {
        self.start(ProducerCore::commit_transaction)?;
        self.wait("committing the transaction", |state, _| *state == TransactionState::Committing).await
    }

    /// Aborts the transaction. The deliveries of records that were not sent yet fail.
    ///
    /// # Errors
    /// No transaction is open, its commit has begun, the producer is fenced, or `api_timeout` has passed.
    pub async fn abort(&mut self) -> Result<()> {
        self.start(ProducerCore::abort_transaction)?;
        self.wait("aborting the transaction", |state, _| *state == TransactionState::Aborting).await
    }

    /// Sends all buffered records, and waits until each is acknowledged or has failed. The transaction stays open.
    ///
    /// # Errors
    /// The error of [`Producer::flush`].
    pub async fn flush(&self) -> Result<()> {
        self.producer.flush().await
    }

    /// The current state of the producer.
    #[must_use]
    pub fn state(&self) -> TransactionState {
        self.producer.host.peek(|front, _| front.core.transaction_state())
    }

    /// Aborts an open transaction, or waits for a commit that has begun, and closes the connections.
    ///
    /// # Errors
    /// The transaction could not be ended. The producer is closed nevertheless.
    pub async fn close(mut self) -> Result<()> {
        self.begin_closing().await
    }

    fn begin_closing(&mut self) -> impl Future<Output = Result<()>> + use<> {
        self.is_closing = true;
        let mut this = Self { producer: self.producer.clone(), api_timeout: self.api_timeout, is_closing: true };
        self.producer.host.spawn(async move {
            let committed = if this.state() == TransactionState::Committing { this.commit().await } else { Ok(()) };
            let aborted = match this.state() {
                TransactionState::Open | TransactionState::MustAbort(_) | TransactionState::Aborting => {
                    this.abort().await
                }
                _ => Ok(()),
            };
            this.producer.shut();
            let _aborted = this.producer.host.peek(|front, _| front.unseen.take());
            committed.and(aborted)
        })
    }

    fn start(&self, action: impl FnOnce(&mut ProducerCore) -> Result<()>) -> Result<()> {
        self.producer.host.with(|front, _| action(&mut front.core))
    }

    /// Waits up to `api_timeout` until `is_busy` is false or the transaction has failed.
    async fn wait(&self, what: &'static str, is_busy: fn(&TransactionState, &ProducerCore) -> bool) -> Result<()> {
        let outcome = |core: &ProducerCore| match core.transaction_state() {
            TransactionState::MustAbort(error) | TransactionState::Failed(error) => Some(Err(error)),
            state => (!is_busy(&state, core)).then_some(Ok(())),
        };
        let finished = async {
            loop {
                let changed = self.producer.changed.notified();
                tokio::pin!(changed);
                // Register for notifications before looking at the state, so that no change in between is missed.
                changed.as_mut().enable();
                if let Some(outcome) = self.producer.host.peek(|front, _| outcome(&front.core)) {
                    return outcome;
                }
                changed.await;
            }
        };
        tokio::time::timeout(self.api_timeout, finished).await.unwrap_or_else(|_| {
            Err(ClientError::timeout(what, self.producer.host.peek(|front, _| front.core.transaction_obstacle())))
        })
    }
}
