//! The result of a comparison of two schemas.
//!
//! A compatibility check asks whether one schema, the *reader*, can read all data written with another, the *writer*,
//! and lists up to 20 violations. The rules aim at the decisions of Confluent's registry.

use std::fmt;

use super::error::{SchemaError, shorten};

/// A comparison reports at most this many violations.
pub(super) const MAX_VIOLATIONS: usize = 20;

/// A reason why one schema, the reader, cannot read all data of another, the writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The place in the schemas.
    pub path: String,
    /// The difference at that place.
    pub cause: String,
}

impl Violation {
    pub(super) fn new(path: &str, cause: impl AsRef<str>) -> Self {
        Self { path: shorten(path), cause: shorten(cause.as_ref()) }
    }

    /// A comparison that reaches a limit refuses the schema.
    pub(super) fn undecided(limit: &SchemaError) -> Self {
        Self::new("/", format!("compatibility cannot be decided: {limit}"))
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path, self.cause)
    }
}

/// The first violations of a comparison, each once.
#[derive(Clone, Debug, Default)]
pub(super) struct Violations(pub(super) Vec<Violation>);

impl Violations {
    pub(super) fn add(&mut self, path: &str, cause: impl AsRef<str>) {
        self.extend([Violation::new(path, cause)]);
    }

    pub(super) fn extend(&mut self, more: impl IntoIterator<Item = Violation>) {
        for violation in more {
            if self.0.len() < MAX_VIOLATIONS && !self.0.contains(&violation) {
                self.0.push(violation);
            }
        }
    }
}
