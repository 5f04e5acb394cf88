//! Rules of adoption that a test can break on purpose, to prove that the tests notice.

/// A rule that a test breaks on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// A new leader copies on without comparing its last batch with the source's (rule E8).
    TrustLastBatch,
    /// A compacted mirror passes a gap, however long it was behind (rule E8).
    IgnoreStaleGap,
    /// The offsets of groups are imported before the records of their time have arrived (rule E10).
    ImportBeforeRecords,
}

millrace_types::mutation_switch!(Mutation);
