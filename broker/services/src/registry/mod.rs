//! Runs the schema registry (`docs/internals/registry.md`).
//!
//! Every broker replays the topic `_schemas` into a core on a worker thread, and answers queries from it. The leader of
//! the topic's partition plans all changes.

mod decoder;
mod follow;
mod log;
mod query;
mod refusal;
mod worker;
mod write;

pub(crate) use decoder::Lookup;
pub use decoder::{Decoded, Decoder, add_decoded, schema_id};
pub(crate) use follow::run;
pub use query::{Form, admit, answer};
pub use refusal::Refusal;
pub use write::change;
pub(crate) use write::questions;
