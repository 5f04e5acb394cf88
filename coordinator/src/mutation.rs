//! Deliberate bugs in the coordinators of groups and transactions. Tests switch them on to prove that they are caught.

/// A bug that a test can switch on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// Transactions T13: an offset of a transaction overwrites a plain commit whose record comes later in the log.
    StagedOffsetWinsByMarker,
    /// Transactions T13: a marker also ends the offsets that were queued behind it.
    MarkerEndsLaterOffsets,
    /// Transactions T4: a group coordinator applies a repeated marker, although its partition has not appended it.
    ApplyRepeatedMarker,
    /// Transactions T13: expiry and deletion remove an offset that an open transaction is about to commit.
    DeleteStagedOffset,
}

millrace_types::mutation_switch!(Mutation);
