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
}

millrace_types::mutation_switch!(Mutation);
