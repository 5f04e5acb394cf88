//! Rules of the registry's service that a test can break on purpose, to prove that the simulator notices.

/// A rule that a test breaks on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// A broker lists versions without reading the log first.
    ListFromOldState,
    /// The leader appends a change behind records that its plan has not seen.
    AppendBehindUnseenChange,
    /// A broker takes the end of the log from a leader that may have a successor.
    TrustDeposedLeader,
}

millrace_types::mutation_switch!(Mutation);
