//! The three schema formats: parsing, identity, compatibility, and records from and to JSON.
//!
//! A panic or a stack overflow ends the broker, so each step has a limit for size, depth and work.
//!
//! The limits are:
//!
//! - A schema: 1 MiB; with its references 4 MiB and 100 references; 1,024 bytes in a name.
//! - Avro, JSON Schema: 120 levels of JSON; 50,000 types or subschemas; 150,000 JSON values with the references.
//! - Protobuf: 31 levels of messages; 20,000 definitions and options, of which enum defaults and those in very long
//!   scopes count several times; 250,000 tokens; 512 bytes in a full name; 12 levels in an option.
//! - A comparison: 2,000,000 steps, and 200 levels of changed JSON subschemas; beyond them the schema is refused.
//! - A decoded record: 100 levels; 256 KiB plus 256 times the record's size, at most 16 MiB; 1,024 bytes in a decimal.
//! - A new record: 100 levels; 16 MiB; 150,000 JSON values; 2,000,000 steps.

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
pub use json_text::without_comments;
pub use library::{SchemaCache, SchemaText};
pub use limits::{MAX_REFERENCES, MAX_SCHEMA_BYTES, MAX_TOTAL_BYTES};
pub use schema::{Format, Schema, Source, Strictness};
pub use violation::Violation;
