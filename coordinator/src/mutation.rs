//! Deliberate bugs in the coordinators of groups and transactions. Tests switch them on to prove that they are caught.

/// A bug that a test can switch on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {}

millrace_types::mutation_switch!(Mutation);
