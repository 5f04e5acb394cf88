//! The responses of a transaction coordinator.

use std::sync::Arc;

use millrace_types::{ErrorCode, LeaderEpoch, Producer, ProducerId, Timestamp, TransactionOutcome};

use super::request::NamedPartition;
use super::state::TransactionState;

/// The response to a [`TransactionRequest`](super::TransactionRequest).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionResponse {
    /// The producer id and epoch that the client uses from now on.
    Producer(Producer),
    /// The partitions are in the open transaction.
    Done,
    /// The transaction has ended with this outcome, and the partition has lost its marker.
    Ended(TransactionOutcome),
    /// The state of one transactional id.
    Described(Box<DescribedTransaction>),
    /// The transactional ids that passed the filter, in ascending order.
    Listed(Vec<ListedTransaction>),
    /// The state of the markers, for a restore point.
    Paused {
        /// The leader epoch of the coordinator.
        epoch: LeaderEpoch,
        /// Changes whenever the markers of a transaction begin.
        stamp: (u64, u64),
        /// The partitions that lack the marker of a commit whose markers have begun.
        missing: Vec<NamedPartition>,
    },
    /// The result for each id of an import.
    Imported(Vec<IdImport>),
    /// The request was not served, because the client has used a newer connection since. The caller closes the
    /// connection of the request.
    Superseded,
    /// The request failed.
    Failed(ErrorCode),
}

/// The state of one transactional id, for `DescribeTransactions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedTransaction {
    /// The state of the latest transaction.
    pub state: TransactionState,
    /// The current producer id and epoch.
    pub producer: Producer,
    /// How long a transaction may stay open, in milliseconds.
    pub timeout_ms: i32,
    /// When the latest transaction began; `-1` if there was none.
    pub started: Timestamp,
    /// The partitions that still need a marker, by the name of their topic.
    pub topics: Vec<(Arc<str>, Vec<i32>)>,
}

/// One transactional id, for `ListTransactions`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedTransaction {
    /// The transactional id.
    pub id: Arc<str>,
    /// The current producer id.
    pub producer: ProducerId,
    /// The state of the latest transaction.
    pub state: TransactionState,
}

/// The result of importing one id, with its byte in the answer to a routed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdImport {
    /// The coordinator has done as asked.
    Done = 0,
    /// A client has used the id here, so it stays as it is.
    Used = 1,
    /// The id does not fit.
    NoRoom = 2,
}
