//! The schema registry as a state machine, with Confluent's semantics and records (`docs/guides/schemas.md`).
//!
//! The state changes only by [`Registry::replay`] of committed records. [`View::plan`] turns a change into records,
//! which are valid only at the offset that it names. The log refuses them anywhere else, so two writers can never both
//! build on the same state.
//!
//! The simulator registers and reads schemas with `--services`. `tests/races.rs` lets three registry cores make all
//! kinds of concurrent changes on a model of the log, with faults, and `losses.rs` beside it mixes losses with imports.
//! `testing/checks/schemas.py` runs concurrent writers against real brokers.

mod access;
mod asking;
mod catalog;
mod compatibility;
mod contract;
mod delete;
mod error;
mod last_values;
mod leap;
mod machine;
mod model;
mod names;
mod parsed;
mod read;
mod record;
mod records;
mod register;
mod request;
mod sameness;
mod settings;
mod survey;
#[cfg(test)]
mod tests;
mod view;

pub use access::{Access, topic_of};
pub use contract::require_no_write_rules;
pub use error::{Code, RegistryError};
pub use machine::{Page, Registry};
pub use model::{Id, Level, Mode, Reference, Selector, format_of};
pub use names::{qualify, scope, split, subject};
pub use record::{Position, Record};
pub use records::Choice;
pub use request::{Change, DeletedFilter, Draft, Listing, Query, ResponseOptions, SchemaSelector, TextFormat};
pub use settings::{Settings, read_settings};
pub use view::{Plan, View};
