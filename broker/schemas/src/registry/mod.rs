//! The schema registry as a state machine, with Confluent's semantics and records (`docs/operating/schemas.md`).
//!
//! The state changes only by [`Registry::replay`] of committed records. [`Registry::plan`] turns a change into records,
//! which are valid only at the offset that it names. The log refuses them anywhere else, so two writers can never both
//! build on the same state.

mod access;
mod catalog;
mod compatibility;
mod context;
mod delete;
mod error;
mod machine;
mod model;
mod parsed;
mod read;
mod record;
mod register;
mod request;
mod settings;
#[cfg(test)]
mod tests;

pub use access::{Access, topic_of};
pub use error::{Code, RegistryError};
pub use machine::{Page, Plan, Position, Registry};
pub use model::{Id, Level, Mode, Reference, Selector, format_of, schema_id, subject};
pub use record::Record;
pub use request::{Change, Deleted, Draft, Query};
