//! Settings of a transactional producer.

use std::time::Duration;

use super::ProducerConfig;
use crate::error::{ClientError, Result};

/// Settings that a transactional producer needs in addition to its [`ProducerConfig`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TransactionConfig {
    /// `transactional.id`: a name that stays the same when the application restarts. A new producer with this id fences
    /// the previous one and aborts its open transaction.
    pub id: String,
    /// `transaction.timeout.ms`: time after which the coordinator aborts a transaction that is still open.
    pub timeout: Duration,
    /// Whether to use version 1 of the transaction protocol even if the cluster offers version 2 (KIP-890). By default
    /// the cluster's finalized feature `transaction.version` decides.
    pub force_v1: bool,
}

impl TransactionConfig {
    /// The default settings for the transactional id `id`.
    #[must_use]
    pub fn new(id: impl Into<String>) -> Self {
        Self { id: id.into(), timeout: Duration::from_secs(60), force_v1: false }
    }

    /// Checks the settings, and that `producer` allows transactions.
    ///
    /// # Errors
    /// [`ClientError::Config`], with the name of the invalid setting.
    pub fn validate(&self, producer: &ProducerConfig) -> Result<()> {
        if self.id.is_empty() || i16::try_from(self.id.len()).is_err() {
            return Err(ClientError::config("the transactional id must have 1 to 32767 bytes"));
        }
        if !i32::try_from(self.timeout.as_millis()).is_ok_and(|millis| millis > 0) {
            return Err(ClientError::config("the transaction timeout must be from 1 to 2147483647 milliseconds"));
        }
        if !producer.idempotence {
            return Err(ClientError::config("transactions need idempotence"));
        }
        Ok(())
    }
}
