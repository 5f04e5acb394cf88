//! The three schema formats: parsing, identity, compatibility, and decoding of records to JSON.
//!
//! A panic or a stack overflow ends the broker, so each step has a limit for size, depth and work.
//! `docs/internals/schema_formats.md` has the rules and the limits.

mod avro;
mod error;
mod input;
mod json;
mod json_text;
mod limits;
mod logical;
mod output;
mod protobuf;
mod schema;
mod source;
#[cfg(test)]
mod tests;
mod violation;

pub use error::SchemaError;
pub use json_text::json_values;
pub use limits::{MAX_REFERENCES, MAX_SCHEMA_BYTES, MAX_TOTAL_BYTES};
pub use schema::{Format, Schema};
pub use source::Source;
pub use violation::Violation;
