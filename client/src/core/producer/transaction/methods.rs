//! The methods by which an application controls transactions. Each only starts its work. The producer emits
//! [`ProducerEvent::Changed`](crate::core::producer::ProducerEvent::Changed) when the state has changed.

use millrace_types::{TransactionFlow, TransactionOutcome};

use super::{Progress, TransactionState, Transactions};
use crate::config::{ProducerConfig, TransactionConfig};
use crate::core::Random;
use crate::core::producer::ProducerCore;
use crate::error::{ClientError, Result};
use crate::model::GroupOffsets;

/// Maximum number of `send_offsets` calls that wait for the group coordinator.
const PENDING_OFFSETS_MAX: usize = 64;

impl ProducerCore {
    /// Creates a producer that writes only in transactions. Call [`Self::init_transactions`] next.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn transactional(config: ProducerConfig, transactions: TransactionConfig, random: Random) -> Result<Self> {
        transactions.validate(&config)?;
        Ok(Self::new(config, random)?.with_transactions(Transactions::new(transactions)))
    }

    /// The state of the producer's transactions. A producer without a transactional id stays `Uninitialized`.
    #[must_use]
    pub fn transaction_state(&self) -> TransactionState {
        match (&self.fatal, &self.transactions) {
            (Some(error), _) => TransactionState::Failed(error.clone()),
            (None, Some(transactions)) => transactions.state.clone(),
            (None, None) => TransactionState::Uninitialized,
        }
    }

    /// Whether the producer uses version 2 of the transaction protocol (KIP-890). It chooses the version when it
    /// receives its producer id.
    #[must_use]
    pub fn uses_transactions_v2(&self) -> bool {
        self.transactions.as_ref().is_some_and(|transactions| transactions.flow == TransactionFlow::V2)
    }

    /// The producer id and epoch with which the next batch is written, once they are known.
    #[must_use]
    pub fn producer_id_and_epoch(&self) -> Option<(i64, i16)> {
        self.identities.stamp().flatten().map(|identity| (identity.id, identity.epoch))
    }

    /// Starts to request the producer id, which fences earlier producers with the same transactional id. The state
    /// becomes `Ready` when that is done. Further calls do nothing.
    ///
    /// # Errors
    /// The producer has no transactional id, or has failed.
    pub fn init_transactions(&mut self) -> Result<()> {
        let transactions = self.usable_transactions()?;
        if transactions.state == TransactionState::Uninitialized {
            transactions.state = TransactionState::Initializing;
        }
        Ok(())
    }

    /// Opens a transaction. The brokers learn of it with its first record or offset.
    ///
    /// # Errors
    /// The state is not `Ready`.
    pub fn begin_transaction(&mut self) -> Result<()> {
        let transactions = self.usable_transactions()?;
        if transactions.state != TransactionState::Ready {
            return Err(transactions.refusal());
        }
        transactions.state = TransactionState::Open;
        transactions.progress = Progress::default();
        transactions.ended = None;
        Ok(())
    }

    /// Adds a consumer's offsets to the open transaction. The group's committed offsets change when the transaction
    /// commits. [`Self::commit_transaction`] may follow at once, since it waits for the offsets.
    ///
    /// # Errors
    /// No transaction is open, or too many earlier offsets still wait for the group coordinator.
    pub fn send_offsets(&mut self, offsets: GroupOffsets) -> Result<()> {
        let transactions = self.usable_transactions()?;
        transactions.check_open()?;
        if transactions.progress.offsets.len() >= PENDING_OFFSETS_MAX {
            return Err(ClientError::State { reason: "too many offsets wait for the group coordinator" });
        }
        if !offsets.offsets.is_empty() {
            transactions.progress.offsets.push_back(offsets);
        }
        Ok(())
    }

    /// Whether the group coordinator has yet to accept offsets from [`Self::send_offsets`].
    #[must_use]
    pub fn has_pending_offsets(&self) -> bool {
        self.transactions
            .as_ref()
            .is_some_and(|it| !it.progress.offsets.is_empty() || !it.progress.unchecked.is_empty())
    }

    /// Starts to commit the open transaction. The state becomes `Ready` when it is committed, or else `MustAbort` or
    /// `Failed`. Further calls for the same transaction do nothing.
    ///
    /// # Errors
    /// No transaction is open, or it must be aborted.
    pub fn commit_transaction(&mut self) -> Result<()> {
        let transactions = self.usable_transactions()?;
        match transactions.state {
            TransactionState::Open | TransactionState::Committing => transactions.state = TransactionState::Committing,
            TransactionState::Ready if transactions.ended == Some(TransactionOutcome::Commit) => {}
            _ => return Err(transactions.refusal()),
        }
        self.stop_lingering();
        Ok(())
    }

    /// Starts to abort the open transaction. Records that were not sent yet fail. The state becomes `Ready` when the
    /// transaction is aborted, or else `Failed`. Further calls for the same transaction do nothing.
    ///
    /// # Errors
    /// No transaction is open, or its commit has begun.
    pub fn abort_transaction(&mut self) -> Result<()> {
        let transactions = self.usable_transactions()?;
        match transactions.state {
            TransactionState::Open | TransactionState::MustAbort(_) | TransactionState::Aborting => {
                transactions.state = TransactionState::Aborting;
            }
            TransactionState::Ready if transactions.ended == Some(TransactionOutcome::Abort) => {}
            _ => return Err(transactions.refusal()),
        }
        Ok(())
    }

    /// Why the pending request to a coordinator has not succeeded so far, if known.
    #[must_use]
    pub fn transaction_obstacle(&self) -> Option<ClientError> {
        let call = self.transactions.as_ref().and_then(|transactions| transactions.call.as_ref());
        let refusal = call.and_then(|(call, _)| self.calls.last_error(*call));
        let of_batch = || self.active().into_iter().find_map(|index| self.accumulator.peek(index)?.last_error());
        refusal.or_else(|| self.obstacle()).or_else(|| self.cluster.problem()).or_else(of_batch)
    }

    fn usable_transactions(&mut self) -> Result<&mut Transactions> {
        if let Some(error) = &self.fatal {
            return Err(error.clone());
        }
        self.transactions.as_mut().ok_or(ClientError::State { reason: "the producer has no transactional id" })
    }
}

impl Transactions {
    /// Fails unless a transaction is open and accepts records and offsets.
    pub(in crate::core::producer) fn check_open(&self) -> Result<()> {
        if self.state == TransactionState::Open { Ok(()) } else { Err(self.refusal()) }
    }

    /// The error for a call that the current state does not allow.
    fn refusal(&self) -> ClientError {
        let reason = match &self.state {
            TransactionState::MustAbort(error) | TransactionState::Failed(error) => return error.clone(),
            TransactionState::Uninitialized | TransactionState::Initializing => "transactions are not initialized yet",
            TransactionState::Ready if self.ended == Some(TransactionOutcome::Commit) => {
                "no transaction is open; the last one was committed"
            }
            TransactionState::Ready => "no transaction is open",
            TransactionState::Open => "a transaction is already open",
            TransactionState::Committing => "the transaction is being committed; commit again to wait for the outcome",
            TransactionState::Aborting => "the transaction is being aborted; abort again to wait for that",
        };
        ClientError::State { reason }
    }
}
