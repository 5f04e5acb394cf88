//! The transaction coordinator as a deterministic state machine: a request in; records, responses and markers out.
//!
//! One [`TransactionShard`] holds the transactional ids of one partition of `__transaction_state`. Its host has the
//! duties that the crate's documentation lists, and two more:
//!
//! 1. Report committed records to [`TransactionShard::on_committed`]. A transaction's markers are released only then.
//! 2. Send each marker of [`TransactionShard::next_marker`] to the leader of its partition, and report the result to
//!    [`TransactionShard::on_marker`] exactly once. The shard repeats a marker that has failed.

mod config;
mod history;
mod import;
mod markers;
mod record;
mod request;
mod response;
mod series;
mod shard;
mod state;
mod stored;
#[cfg(test)]
mod tests;

pub use config::{Owners, ProducerIdSource, Promotions, Standing, TransactionConfig, TransactionPools};
pub use markers::MarkerToSend;
pub use request::{
    AddPartitions, EndTransaction, ImportedId, InitProducer, NamedPartition, TransactionFilter, TransactionImport,
    TransactionRequest,
};
pub use response::{DescribedTransaction, IdImport, ListedTransaction, TransactionResponse};
pub use series::series_of;
pub use shard::{TransactionCounts, TransactionShard};
pub use state::TransactionState;

/// The records and replies that follow from one event.
type Out = crate::Outcome<TransactionResponse>;
