//! Creates consumers with a chosen group protocol, and subscribes to patterns.

use std::sync::{Arc, PoisonError};

use super::{Consumer, RebalanceListener};
use crate::config::{ConsumerConfig, GroupProtocol};
use crate::error::Result;
use crate::security::Secured;

impl Consumer {
    /// Creates a consumer like [`Consumer::connect`], which uses `protocol` in its group.
    ///
    /// # Errors
    /// The same errors as [`Consumer::connect`]. If the cluster lacks the protocol, a poll returns that error.
    pub async fn connect_with(config: ConsumerConfig, protocol: GroupProtocol) -> Result<Self> {
        Secured::plain(config).connect_with(protocol).await
    }

    /// Creates a consumer like [`Consumer::connect_lazy`], which uses `protocol` in its group.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn connect_lazy_with(config: ConsumerConfig, protocol: GroupProtocol) -> Result<Self> {
        Secured::plain(config).connect_lazy_with(protocol)
    }

    /// Subscribes to all present and future topics whose whole name matches `pattern`, such as `orders-.*`. This
    /// replaces an earlier subscription. The broker evaluates the pattern as an RE2 regular expression, and a poll
    /// returns its error if the pattern is invalid.
    ///
    /// # Errors
    /// The consumer does not use [`GroupProtocol::Consumer`], has manually assigned partitions, or `pattern` is empty.
    pub fn subscribe_pattern(&self, pattern: &str) -> Result<()> {
        self.host.with(|front, now| front.select(|core| core.subscribe_pattern(now, pattern)))
    }

    /// Subscribes to a pattern like [`Consumer::subscribe_pattern`], with a listener for changes of the assignment.
    ///
    /// # Errors
    /// The same errors as [`Consumer::subscribe_pattern`].
    pub fn subscribe_pattern_with(&self, pattern: &str, listener: Arc<dyn RebalanceListener>) -> Result<()> {
        *self.listener.lock().unwrap_or_else(PoisonError::into_inner) = Some(listener);
        self.subscribe_pattern(pattern)
    }
}
