//! Identifies the coordinators of a broker.

use millrace_coordinator::GroupRequest;
use millrace_coordinator::transaction::TransactionRequest;
use millrace_metadata::{CONSUMER_OFFSETS, Image, TRANSACTION_STATE};
use millrace_replica::Caller;
use millrace_types::TopicPartition;

/// A coordinator, named by its kind and by the partition that stores its state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CoordinatorId {
    /// The group coordinator of this partition of `__consumer_offsets`.
    Group(i32),
    /// The transaction coordinator of this partition of `__transaction_state`.
    Transaction(i32),
}

/// A request to a coordinator of either kind.
#[derive(Debug)]
pub enum CoordinatorRequest {
    /// A request to a group coordinator.
    Group(GroupRequest),
    /// A request to a transaction coordinator.
    Transaction(TransactionRequest),
}

impl CoordinatorId {
    /// Returns the coordinator that keeps its state in `partition`; `None` for a partition of any other topic.
    #[must_use]
    pub fn of(image: &Image, partition: TopicPartition) -> Option<Self> {
        match &*image.topic_by_id(partition.topic)?.name {
            CONSUMER_OFFSETS => Some(Self::Group(partition.partition)),
            TRANSACTION_STATE => Some(Self::Transaction(partition.partition)),
            _ => None,
        }
    }

    /// Returns the partition that stores the coordinator's state; `None` if its topic does not exist.
    #[must_use]
    pub fn partition(self, image: &Image) -> Option<TopicPartition> {
        let (name, number) = match self {
            Self::Group(number) => (CONSUMER_OFFSETS, number),
            Self::Transaction(number) => (TRANSACTION_STATE, number),
        };
        Some(TopicPartition::new(image.topic(name)?.id, number))
    }

    /// Returns the name under which the coordinator calls other cores.
    #[must_use]
    pub const fn caller(self) -> Caller {
        match self {
            Self::Group(number) => Caller::GroupCoordinator(number),
            Self::Transaction(number) => Caller::TransactionCoordinator(number),
        }
    }
}
