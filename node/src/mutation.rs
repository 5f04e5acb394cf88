//! Deliberate bugs in the group coordinator and the metadata store. Tests switch them on to prove that they are caught.

/// A bug that a test can switch on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// A partition's intended voters are identified by each broker's original data directory instead of its current
    /// one.
    TargetOfFirstDirectories,
    /// Replicas are not notified when a broker registers a new data directory.
    RetargetNobody,
    /// A replica is told to retire as soon as a reassignment away from its broker starts, instead of when the
    /// reassignment completes.
    RetireBeforeDone,
    /// A replica is told only once to retire. To retire, it needs the leader to confirm its removal. If it cannot reach
    /// the leader at that moment, it may stay forever.
    RetireOnce,
    /// A metadata command is answered, and its image published, before its entry is durable.
    AnswerMetadataBeforeDurable,
    /// A group coordinator answers before its record is committed.
    AnswerGroupBeforeCommit,
    /// Compaction K18: a coordinator goes on loading although tombstones were removed from its log.
    LoadAcrossRemovals,
    /// Transactions T15: a transaction is aborted as hanging although a coordinator has not answered.
    AbortWithoutAllCoordinators,
    /// A producer's later batch is appended although its earlier one was refused.
    OvertakeRefusedBatch,
}

millrace_types::mutation_switch!(Mutation);
