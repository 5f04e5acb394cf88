//! Creates producers with TLS or a login. The functions without these are shorthands for the ones here.

use std::time::Duration;

use super::{Producer, TransactionalProducer};
use crate::config::{Partitioner, ProducerConfig, TransactionConfig};
use crate::core::Random;
use crate::core::cluster::BootstrapGoal;
use crate::core::producer::ProducerCore;
use crate::error::Result;
use crate::finding::CONNECT_TIMEOUT;
use crate::net::seed;
use crate::security::Secured;

impl ProducerConfig {
    /// Adds a partitioner to this configuration. The result has the functions that connect.
    #[must_use]
    pub fn partitioner(self, partitioner: Partitioner) -> Secured<Self> {
        Secured::plain(self).partitioner(partitioner)
    }
}

impl Secured<ProducerConfig> {
    /// Sets the way in which records without a partition get one.
    #[must_use]
    pub fn partitioner(self, partitioner: Partitioner) -> Self {
        Self { partitioner, ..self }
    }

    /// Creates a producer like [`Producer::connect`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect(self) -> Result<Producer> {
        self.connect_within(CONNECT_TIMEOUT).await
    }

    /// Creates a producer like [`Producer::connect_within`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect_within(self, timeout: Duration) -> Result<Producer> {
        let producer = self.connect_lazy()?;
        producer.host.find(BootstrapGoal::Broker, timeout).await?;
        Ok(producer)
    }

    /// Creates a producer like [`Producer::connect_lazy`].
    ///
    /// # Errors
    /// The configuration is invalid, or a file with certificates or a token cannot be used.
    pub fn connect_lazy(self) -> Result<Producer> {
        Producer::start(ProducerCore::new(self.config.fitted(), Random::new(seed()))?, &self)
    }

    /// Creates a producer like [`TransactionalProducer::connect`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect_transactional(self, transactions: TransactionConfig) -> Result<TransactionalProducer> {
        let transactional = self.connect_lazy_transactional(transactions)?;
        transactional.producer.host.find(BootstrapGoal::Broker, CONNECT_TIMEOUT).await?;
        transactional.init().await?;
        Ok(transactional)
    }

    /// Creates a producer like [`TransactionalProducer::connect_lazy`].
    ///
    /// # Errors
    /// The configuration is invalid, or a file with certificates or a token cannot be used.
    pub fn connect_lazy_transactional(self, transactions: TransactionConfig) -> Result<TransactionalProducer> {
        let core = ProducerCore::transactional(self.config.fitted(), transactions, Random::new(seed()))?;
        let api_timeout = self.config.client.api_timeout;
        let producer = Producer::start(core, &self)?;
        producer.host.peek(|front, _| front.unseen.leave_to_commits());
        Ok(TransactionalProducer { producer, api_timeout, is_closing: false })
    }
}
