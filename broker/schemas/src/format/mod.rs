//! The three schema formats: parsing, identity, compatibility, and records from and to JSON.
//!
//! A panic or a stack overflow ends the broker, so each step has a limit for size, depth and work.
//! `docs/internals/schema_formats.md` has the rules and the limits.

mod avro;
mod datum;
mod encoder;
mod error;
mod identity;
mod input;
mod json;
mod json_text;
mod library;
mod limits;
mod logical;
mod output;
mod protobuf;
mod schema;
#[cfg(test)]
mod tests;
mod violation;

pub use encoder::Encoder;
pub use error::SchemaError;
pub use identity::Identity;
pub use json_text::{json_values, without_comments};
pub use library::{SchemaCache, SchemaText};
pub use limits::{MAX_REFERENCES, MAX_SCHEMA_BYTES, MAX_TOTAL_BYTES};
pub use schema::{Format, Schema, Source, Strictness};
pub use violation::Violation;
