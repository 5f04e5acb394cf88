//! The requests to a transaction coordinator.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_pools::Owner;
use millrace_types::{InheritedTransaction, Producer, ProducerId, TransactionFlow, TransactionOutcome};

use super::response::DescribedTransaction;

/// The name of a topic and the number of one of its partitions. Kafka's records of transactions have no topic ids.
pub type NamedPartition = (Arc<str>, i32);

/// A request to the coordinator of one partition of `__transaction_state`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TransactionRequest {
    /// Gives the transactional id a new epoch, which fences its previous producer. The answer is `Producer`.
    Init(InitProducer),
    /// Adds partitions to the open transaction, and begins one if none is open. The answer is `Done`.
    Add(AddPartitions),
    /// Checks that the open transaction has these partitions, and changes nothing. The answer is `Done`, or
    /// `TRANSACTION_ABORTABLE` if a partition is missing.
    Verify(AddPartitions),
    /// As `Verify`, or in the new flow as `Add`, for a partition in which the producer has an open transaction. It
    /// fails with `CONCURRENT_TRANSACTIONS` if that transaction has lost its marker.
    Continue(AddPartitions, InheritedTransaction),
    /// Commits or aborts the open transaction. The answer is `Producer`.
    End(EndTransaction),
    /// Asks whether a transaction of this producer id still needs a marker in this partition. The answer is `Done`
    /// if one does, and `TRANSACTIONAL_ID_NOT_FOUND` otherwise. It is `Ended` if the transaction has lost its marker,
    /// and its outcome is known.
    Find {
        /// The producer id.
        producer: ProducerId,
        /// The partition in which the producer has written.
        partition: NamedPartition,
        /// The transaction, if it began under an earlier leader.
        inherited: Option<InheritedTransaction>,
    },
    /// Describes one transactional id. The answer is `Described`.
    Describe(Arc<str>),
    /// Lists the transactional ids that pass a filter. The answer is `Listed`.
    List(Arc<TransactionFilter>),
    /// Begins the markers of no transaction for this time, unless a pause is under way. Zero ends the pause. The answer
    /// is `Paused`.
    Pause(Duration),
    /// Stores ids of an adoption's source. The answer is `Imported`.
    Import(TransactionImport),
}

/// Transactional ids of an adoption's source (adoption E17).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionImport {
    /// Our metadata epoch before the ids were read.
    pub read: u64,
    /// A number in `1..2^20` that tells this cluster's markers from those of others.
    pub cluster: i32,
    /// Whether no topic of the link is promoted yet, so that none of the source's producers has moved here.
    pub is_first: bool,
    /// The ids.
    pub ids: Vec<ImportedId>,
}

/// One id of a [`TransactionImport`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportedId {
    /// The transactional id.
    pub id: Arc<str>,
    /// Its state at the source.
    pub state: DescribedTransaction,
    /// Whether its producer may continue here. Otherwise only an outdated state of the id is deleted.
    pub is_carried: bool,
}

/// The fields of `InitProducerId`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitProducer {
    /// The transactional id.
    pub id: Arc<str>,
    /// How long a transaction may stay open, in milliseconds.
    pub timeout_ms: i32,
    /// The producer id and epoch that the client has used until now (KIP-360); `None` for a new client.
    pub current: Option<Producer>,
    /// The user or the address of the client.
    pub client: Owner,
}

/// The partitions that a producer is about to write to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AddPartitions {
    /// The transactional id.
    pub id: Arc<str>,
    /// The producer.
    pub producer: Producer,
    /// The partitions. For a commit of offsets, this is the group's partition of `__consumer_offsets`.
    pub partitions: Vec<NamedPartition>,
    /// The protocol version of the client.
    pub flow: TransactionFlow,
    /// The serial number of the client's connection, which is higher for a newer one. It is `None` if a broker asks.
    pub connection: Option<u64>,
}

/// The fields of `EndTxn`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndTransaction {
    /// The transactional id.
    pub id: Arc<str>,
    /// The producer.
    pub producer: Producer,
    /// Commit or abort.
    pub outcome: TransactionOutcome,
    /// The protocol version of the client.
    pub flow: TransactionFlow,
    /// The serial number of the client's connection, which is higher for a newer one.
    pub connection: u64,
}

/// The conditions of `ListTransactions`. A transactional id is listed if it meets all of them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TransactionFilter {
    /// The names of the states to list; empty for all states.
    pub states: BTreeSet<String>,
    /// The producer ids to list; empty for all producers.
    pub producers: BTreeSet<ProducerId>,
    /// Lists only the ids whose latest transaction began more than this long ago (KIP-994).
    pub older_than: Option<Duration>,
}
