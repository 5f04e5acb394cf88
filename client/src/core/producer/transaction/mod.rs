//! Transactions (KIP-98), in both versions of the protocol.
//!
//! In version 1 the producer adds each partition and group to the transaction before it writes to them. In version 2
//! (KIP-890) the brokers do that, and each transaction ends with a new producer epoch.
//!
//! ```text
//! Uninitialized -- init --> Initializing --> Ready -- begin --> Open -- commit --> Committing --> Ready
//!                                                                |  '-- error --> MustAbort <-- error --'
//!                                                                '-- abort --> Aborting <-- abort --'
//! ```
//!
//! `Aborting` leads to `Ready`, and a fatal error leads from any state to `Failed`.

mod methods;
mod requests;
mod responses;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_types::{Instant, TransactionFlow, TransactionOutcome};
use uuid::Uuid;

use super::accumulator::QueueIndex;
use crate::config::TransactionConfig;
use crate::core::call::CallId;
use crate::error::ClientError;
use crate::model::GroupOffsets;

/// The state of a transactional producer.
///
/// The producer leaves `Initializing`, `Committing` and `Aborting` by itself. It retries the requests of these states
/// without a time limit, because only the coordinator's response tells how a transaction has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionState {
    /// The producer has not asked for its producer id yet.
    Uninitialized,
    /// The producer waits for its producer id. The coordinator first ends any transaction of the previous producer.
    Initializing,
    /// No transaction is open. The last transaction, if any, has ended as the application requested.
    Ready,
    /// A transaction is open, and accepts records and offsets.
    Open,
    /// The producer sends the remaining records and offsets of the transaction, and then commits it.
    Committing,
    /// The producer waits for the requests in flight, and then aborts the transaction.
    Aborting,
    /// A part of the transaction has failed with this error. The application has to abort the transaction.
    MustAbort(ClientError),
    /// The producer cannot be used any more. If it was committing, the transaction may have ended either way.
    Failed(ClientError),
}

/// The purpose of a request to a transaction coordinator or group coordinator.
#[derive(Debug)]
enum Step {
    Init,
    AddPartitions(Vec<QueueIndex>),
    AddGroup(String),
    CommitOffsets,
    /// TxnOffsetCommit names topics, so their ids are compared after it.
    CheckTopics,
    End(TransactionOutcome),
}

/// The progress of one transaction.
#[derive(Debug, Default)]
struct Progress {
    /// About the time at which the coordinator has opened the transaction.
    opened: Option<Instant>,
    /// The partitions that the coordinator has added to the transaction. Only version 1 of the protocol needs them.
    partitions: BTreeSet<QueueIndex>,
    /// The groups that the coordinator has added to the transaction. Only version 1 of the protocol needs them.
    groups: BTreeSet<String>,
    /// Offsets that the group coordinator has not accepted yet, oldest first.
    offsets: VecDeque<GroupOffsets>,
    /// The ids of the topics of accepted offsets, until a broker has confirmed them.
    unchecked: BTreeMap<Arc<str>, Uuid>,
    /// Whether the producer has sent a request that may have opened the transaction at the coordinator.
    may_be_open: bool,
    /// Whether a response has shown that the coordinator knows the transaction.
    is_confirmed: bool,
    /// Whether the producer has given up a request that it had sent. The request may still arrive, and only a new
    /// producer epoch keeps it out of the next transaction.
    needs_new_epoch: bool,
}

/// The part of a producer's state that concerns transactions.
#[derive(Debug)]
pub(super) struct Transactions {
    pub(super) id: Arc<str>,
    config: TransactionConfig,
    flow: TransactionFlow,
    state: TransactionState,
    progress: Progress,
    /// The pending request. There is one at most, so that EndTxn cannot overtake another request of its transaction.
    call: Option<(CallId, Step)>,
    /// The outcome of the last transaction, until the next one begins.
    ended: Option<TransactionOutcome>,
}

impl Transactions {
    pub(super) fn new(config: TransactionConfig) -> Self {
        Self {
            id: Arc::from(config.id.as_str()),
            config,
            flow: TransactionFlow::V1,
            state: TransactionState::Uninitialized,
            progress: Progress::default(),
            call: None,
            ended: None,
        }
    }

    /// Whether the batches of the partition at `queue_index` may be sent now.
    pub(super) fn may_write(&self, queue_index: QueueIndex) -> bool {
        self.is_writing() && (self.flow == TransactionFlow::V2 || self.progress.partitions.contains(&queue_index))
    }

    fn is_writing(&self) -> bool {
        matches!(self.state, TransactionState::Open | TransactionState::Committing)
    }

    /// Records that a Produce request of the transaction was sent.
    pub(super) fn batch_sent(&mut self) {
        self.progress.may_be_open = true;
    }

    /// Records that a leader has acknowledged a batch of the transaction.
    pub(super) fn batch_written(&mut self) {
        self.progress.is_confirmed = true;
    }

    /// Records that a batch or another request of the transaction has failed, so that it can no longer be committed.
    /// Returns the error for the application.
    pub(super) fn part_failed(&mut self, cause: ClientError, was_sent: bool) -> ClientError {
        self.progress.needs_new_epoch |= was_sent;
        let error = if cause.is_abortable() { cause } else { ClientError::MustAbort { cause: Box::new(cause) } };
        if self.is_writing() {
            self.state = TransactionState::MustAbort(error.clone());
        }
        error
    }
}
