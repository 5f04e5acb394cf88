//! Schemas in Avro, Protobuf and JSON Schema, and the registry that stores them.

#![forbid(unsafe_code)]
pub mod format;
pub mod registry;
