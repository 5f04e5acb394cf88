//! Runs the schema registry.
//!
//! Every broker replays the topic `_schemas` into a core on a worker thread, and answers queries from it. The leader of
//! the topic's partition plans all changes.

mod follow;
mod id_ranges;
mod log;
mod lookup;
mod memory;
pub mod pages;
mod query;
mod records;
mod refusal;
mod rights;
#[cfg(test)]
mod tests;
mod validate;
mod worker;
mod write;

pub(crate) use follow::run;
pub use query::{ResponseFormat, admit, answer, strategy_key};
pub(crate) use records::RecordSchemas;
#[cfg(feature = "interface")]
pub(crate) use records::{decoding, encoding, without_strategy};
pub use refusal::Refusal;
pub use validate::serve_validations;
pub use write::change;
pub(crate) use write::questions;
