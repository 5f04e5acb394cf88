//! Rules of restore points that a test can break on purpose, to prove that the tests notice.

/// A rule that a test breaks on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// A point is measured while the markers of commits are written (rule B19).
    MeasureWithoutPause,
    /// A point does not wait for the markers that had begun before its pause (rule B19).
    MeasureAmongMarkers,
    /// The offsets of groups are read after the ends of the logs (rule B19).
    OffsetsAfterEnds,
    /// The schemas are measured before the records that use them (rule B19).
    SchemasBeforeRecords,
    /// A point pins no object, so it follows deletions (rule B20).
    DeleteUnreadInput,
    /// Clients append while the ends of the logs are measured (rule B19).
    MeasureWithoutHold,
    /// The folder of a deleted topic is emptied although a point has it (rule B23).
    PurgePinnedFolder,
    /// Later deletions displace a point whose expiry was printed (rule B23).
    ThinPromisedPoint,
    /// A cluster that has taken folders over ignores the points of their earlier cluster (rule B23).
    IgnoreInheritedPoints,
    /// A restore takes the topics of the newest backup, and not those of its point (rule B23).
    TopicsOfNewestBackup,
    /// A point leaves out the stores of keys and the schemas (rule B19).
    LeaveOutNumbers,
    /// A second restore from one store has the generation of the first (rule B21).
    RepeatGeneration,
    /// A cluster takes restore points while its restore has not ended (rule B21).
    MeasureDuringRestore,
}

millrace_types::mutation_switch!(Mutation);
