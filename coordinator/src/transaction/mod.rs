//! The transaction coordinator as a deterministic state machine.

mod request;
mod response;
mod state;

pub use request::{AddPartitions, EndTransaction, InitProducer, NamedPartition, TransactionFilter, TransactionRequest};
pub use response::{DescribedTransaction, ListedTransaction, TransactionResponse};
pub use state::TransactionState;
