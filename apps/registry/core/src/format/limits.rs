//! The limits that the formats share. The depths fit a stack of 2 MiB in an unoptimized build.

use super::error::SchemaError;

/// The size of one schema's text.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;
/// The size of a schema together with all that it refers to.
pub const MAX_TOTAL_BYTES: usize = 4 << 20;
/// The number of schemas that one schema refers to, directly or through others.
pub const MAX_REFERENCES: usize = 100;

pub(super) const SCHEMA_BYTES: Limit = Limit(MAX_SCHEMA_BYTES, "bytes in a schema");
pub(super) const TOTAL_BYTES: Limit = Limit(MAX_TOTAL_BYTES, "bytes in a schema with its references");
pub(super) const REFERENCES: Limit = Limit(MAX_REFERENCES, "references");
pub(super) const JSON_DEPTH: Limit = Limit(120, "levels of nested JSON");
pub(super) const JSON_VALUES: Limit = Limit(150_000, "JSON values in a schema with its references");
/// A namespace is copied into each name within it, so long names would multiply the size of a schema.
pub(super) const NAME_BYTES: Limit = Limit(1024, "bytes in a name");
pub(super) const DEFINITIONS: Limit = Limit(50_000, "definitions in a schema with its references");
pub(super) const STEPS: Limit = Limit(2_000_000, "steps");
pub(super) const RECORD_DEPTH: Limit = Limit(100, "levels of nesting in a record");
pub(super) const RECORD_VALUES: Limit = Limit(150_000, "JSON values in a record");
pub(super) const ENCODED_BYTES: Limit = Limit(16 << 20, "bytes in a record with a schema");
pub(super) const DECODED_BYTES: Limit = Limit(16 << 20, "bytes in a decoded record");

/// The largest accepted amount, and its unit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit(pub(super) usize, pub(super) &'static str);

impl Limit {
    pub(super) fn check(self, amount: usize) -> Result<(), SchemaError> {
        if amount <= self.0 { Ok(()) } else { Err(SchemaError::Limit { limit: self.0, unit: self.1 }) }
    }
}

/// A running total under a limit.
#[derive(Debug)]
pub(super) struct Budget {
    limit: Limit,
    spent: usize,
}

impl Budget {
    pub(super) fn new(limit: Limit) -> Self {
        Self { limit, spent: 0 }
    }

    pub(super) fn spend(&mut self, amount: usize) -> Result<(), SchemaError> {
        self.spent = self.spent.saturating_add(amount);
        self.limit.check(self.spent)
    }
}
