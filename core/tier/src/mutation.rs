//! Rules of tiered storage that a test can break on purpose, to prove that the tests notice.

/// A rule that a test breaks on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// A leader reads the manifest without putting its claim first (rule B5).
    NoClaim,
    /// A manifest counts as confirmed although a later leader has claimed the partition (rule B5).
    NoConfirm,
    /// A sweep also deletes the names above its manifest (rule B14).
    SweepLaterNames,
    /// Expired objects are deleted before the log start offset and the manifest have passed them (rule B14).
    DeleteBeforeManifest,
    /// Records above the last stable offset are uploaded (rule B3).
    UploadUnstable,
    /// A footer lists only the aborted transactions whose marker is in its object (rule B4).
    AbortedByMarkerOnly,
    /// Retention counts the records that are in both tiers twice (rule B14).
    CountTwice,
    /// A leader keeps the objects with records that its log has given up (rule B7).
    KeepDivergedManifest,
    /// A listing counts although it lacks the object that was just put (rule B5).
    TrustListing,
    /// A sweep deletes the objects that may have records which the log lacks (rule B7).
    SweepUnexplained,
    /// A sweep deletes the manifest and the objects of a restore point (rule B20).
    SweepAnchored,
    /// A sweep deletes a merged object that an earlier restore point lists (rule B24).
    SweepMerged,
    /// A restore point takes a copy that was compacted with later records (rule B20).
    AnchorLaterCompaction,
    /// A broker's attempts release the anchors that another broker is about to publish (rule B20).
    ReleaseOthersAnchors,
    /// A restore commits the transactions that were open at its point (rule B21).
    CommitUndecided,
    /// The leader of a restored log keeps the footers with the old cluster's outcomes (rule B21).
    KeepUndecidedFooters,
}

millrace_types::mutation_switch!(Mutation);
