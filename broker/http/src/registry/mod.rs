//! The host of the schema registry, and its routes (`docs/internals/registry.md`).
//!
//! Every broker replays the topic `_schemas` into a core on a worker thread, and answers queries from it. The leader of
//! the topic's partition plans all changes.

mod asked;
mod decoder;
mod dialect;
mod follow;
mod host;
mod log;
mod query;
mod refusal;
mod routes;
mod write;

pub(crate) use decoder::Lookup;
pub use decoder::{Decoded, Decoder, add_decoded, schema_id};
pub(crate) use dialect::{AtRoot, translate};
pub(crate) use follow::run;
pub(crate) use host::Host;
pub(crate) use routes::routes;
pub(crate) use write::questions;
