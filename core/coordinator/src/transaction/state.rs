//! The states of a transactional id.

use millrace_types::TransactionOutcome;

/// The state of the latest transaction of a transactional id.
///
/// ```text
/// Empty -> Ongoing -> Prepare -> Complete -> Ongoing or Empty
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionState {
    /// The producer has not begun a transaction since `InitProducerId`.
    Empty,
    /// A transaction is open.
    Ongoing,
    /// The outcome is decided, and some partitions may lack their marker.
    Prepare(TransactionOutcome),
    /// Every partition has committed its marker.
    Complete(TransactionOutcome),
}

impl TransactionState {
    /// All states, in the order of their numbers in Kafka's records.
    pub(super) const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::Prepare(TransactionOutcome::Commit),
        Self::Prepare(TransactionOutcome::Abort),
        Self::Complete(TransactionOutcome::Commit),
        Self::Complete(TransactionOutcome::Abort),
    ];

    /// Returns the name of the state in Kafka's protocol.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::Prepare(TransactionOutcome::Commit) => "PrepareCommit",
            Self::Prepare(TransactionOutcome::Abort) => "PrepareAbort",
            Self::Complete(TransactionOutcome::Commit) => "CompleteCommit",
            Self::Complete(TransactionOutcome::Abort) => "CompleteAbort",
        }
    }

    /// Whether no transaction is open or lacks markers.
    #[must_use]
    pub const fn is_idle(self) -> bool {
        matches!(self, Self::Empty | Self::Complete(_))
    }

    /// Returns the state that has this name in Kafka's protocol.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Whether Kafka has a state of this name. That includes two transient states that this coordinator does not need.
    #[must_use]
    pub fn is_known(name: &str) -> bool {
        Self::named(name).is_some() || matches!(name, "Dead" | "PrepareEpochFence")
    }
}
