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
    /// A mirror passes records that the source has deleted, without a note (rule E3).
    ForgetGap,
    /// A mirror takes the settings of a topic that may only share its name (rule E9).
    SettingsOfAnyTopic,
    /// `status --wait` trusts the offsets that are here already (rule E13).
    WaitWithoutImport,
    /// `verify` passes although the source has records that were not compared (rule E13).
    VerifyOnlyCopied,
    /// A fence denies writes without asking whether that locks out the readers (rule E12).
    FenceWithoutProof,
    /// A command lifts a fence that another broker holds (rule E12).
    LiftAnyFence,
    /// Two tasks of one broker use a fence at the same time (rule E12).
    ShareFence,
    /// The ACL of a fence is copied if the fence has come and gone during the read (rule E12).
    CopyPassingFence,
    /// `return` leaves the fence at the source (rule E15).
    ReturnKeepsFence,
    /// `end` does not look for stray writes (rule E13).
    EndWithoutLook,
    /// A queue does not get the source's settings (rule E18).
    QueueWithoutSettings,
    /// A queue that the source has deleted keeps its settings (rule E18).
    KeepDeletedQueue,
    /// A mirror deletes records as soon as the source has (rule E3).
    DeleteWithSource,
    /// Offsets are imported although a stopped mirror may lack the output for them (rule E10).
    ImportPastStop,
    /// A failed `return` leaves the source without its fence (rule E15).
    FailedReturnLiftsFence,
    /// The metadata do not tell a failed `return` from a finished one (rule E15).
    ReturnWithoutStages,
    /// A killed `return` leaves the source without its fence (rule E15).
    KilledReturnLiftsFence,
    /// A `return` over a new link takes no notice of compacted offsets (rule E15).
    ReturnWithoutTombstones,
    /// A checked promotion keeps the records that the source has deleted (rule E3).
    PromoteDeletedRecords,
    /// `return` leaves out the records that a carried transaction has below the cut (rule E17).
    ReturnOnlyAboveCut,
    /// A streams group's source topic is promoted without the group's internal topics (rule E19).
    PromoteWithoutChangelog,
}

millrace_types::mutation_switch!(Mutation);
