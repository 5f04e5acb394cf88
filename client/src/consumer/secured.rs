//! Creates consumers with TLS or a login. The functions without these are shorthands for the ones here.

use std::time::Duration;

use super::{Consumer, LatestValues};
use crate::config::{ConsumerConfig, GroupProtocol};
use crate::core::Random;
use crate::core::cluster::BootstrapGoal;
use crate::core::consumer::ConsumerCore;
use crate::error::Result;
use crate::finding::CONNECT_TIMEOUT;
use crate::net::seed;
use crate::security::Secured;

impl Secured<ConsumerConfig> {
    /// Creates a consumer like [`Consumer::connect`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect(self) -> Result<Consumer> {
        self.connect_within(CONNECT_TIMEOUT).await
    }

    /// Creates a consumer like [`Consumer::connect_within`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect_within(self, timeout: Duration) -> Result<Consumer> {
        let consumer = self.connect_lazy()?;
        consumer.host.find(BootstrapGoal::Broker, timeout).await?;
        Ok(consumer)
    }

    /// Creates a consumer like [`Consumer::connect_with`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect_with(self, protocol: GroupProtocol) -> Result<Consumer> {
        let consumer = self.connect_lazy_with(protocol)?;
        consumer.host.find(BootstrapGoal::Broker, CONNECT_TIMEOUT).await?;
        Ok(consumer)
    }

    /// Creates a consumer like [`Consumer::connect_lazy`].
    ///
    /// # Errors
    /// The configuration is invalid, or a file with certificates or a token cannot be used.
    pub fn connect_lazy(self) -> Result<Consumer> {
        let protocol = self.protocol.clone();
        self.connect_lazy_with(protocol)
    }

    /// Creates a consumer like [`Consumer::connect_lazy_with`].
    ///
    /// # Errors
    /// The configuration is invalid, or a file with certificates or a token cannot be used.
    pub fn connect_lazy_with(self, protocol: GroupProtocol) -> Result<Consumer> {
        Consumer::start(ConsumerCore::with_protocol(self.config.clone(), protocol, Random::new(seed()))?, &self)
    }

    /// Creates a reader like [`LatestValues::connect`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect_latest_values(self, topic: &str, max_bytes: usize) -> Result<LatestValues> {
        LatestValues::start(self, topic, max_bytes).await
    }
}
