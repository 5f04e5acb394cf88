//! The choice of the protocol by which a consumer takes part in its group.

/// The protocol by which the members of a group share partitions (`group.protocol`). Members with both protocols can be
/// in one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// One member computes the assignment, and a rebalance waits for all members. Every broker supports it.
    #[default]
    Classic,
    /// The coordinator computes the assignment, and a rebalance affects only the members whose partitions move
    /// (KIP-848). It needs Millrace, or Apache Kafka 4.0 or later.
    ///
    /// The broker sets the session timeout and the heartbeat interval. The consumer's `assignors` are not used.
    Consumer {
        /// `group.remote.assignor`: `uniform` or `range`. `None` selects the broker's default.
        assignor: Option<String>,
    },
}

impl GroupProtocol {
    /// The protocol of KIP-848 with the broker's default assignor.
    #[must_use]
    pub const fn consumer() -> Self {
        Self::Consumer { assignor: None }
    }
}
