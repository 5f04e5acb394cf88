//! The rules of durability that tests break on purpose, to prove that they would notice.
//!
//! The attribute `#[mutation(...)]` on a function names the mutation that breaks the function's rule. The attribute has
//! an effect only in tests or with the feature `mutations`.

/// A deliberate bug that a test can switch on. Each variant describes the wrong behaviour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// A truncation is not flushed before the next append, so a crash can bring removed records back (rule T1).
    NoDurableTruncation,
    /// Recovery does not finish a truncation that was begun.
    ForgetTruncation,
    /// A truncation lowers the log end offset and leaves the bytes after it.
    TruncateWithoutZeroing,
    /// Records that recovery finds in the page cache count as flushed without a flush.
    NoFdatasyncAfterScan,
    /// A recovery that drops an epoch does not write a `Truncated` record (rule T2).
    NoTruncRecord,
    /// A recovery accepts a leader epoch that is lower than the previous one.
    AcceptDecreasingEpoch,
    /// Recovery does not compare a batch's leader epoch with the epochs in the write-ahead log.
    AcceptAnyEpoch,
    /// A recovery accepts batches with a wrong checksum.
    SkipChecksum,
    /// A recovery does not check that offsets have no gap.
    SkipOffsetCheck,
    /// A failed flush does not poison the log: it is retried.
    RetryFailedFlush,
    /// Recovery trusts the page cache after a failed flush.
    TrustSuspect,
    /// Recovery truncates a log after a failed flush, but does not report that acknowledged records may be lost.
    TrustFlushedNote,
    /// The first flush of a new segment does not sync its directory entry.
    NoDirectorySync,
    /// Producer snapshots above a truncation are kept.
    KeepSnapshotsAboveTruncation,
    /// Recovery ends the log at a corrupt sealed segment, although it knows the segment's offsets and could keep it for
    /// repair.
    TruncateAtCorruptSegment,
    /// A repair accepts any records from another replica.
    TakeAnyRepair,
    /// A repaired file replaces the corrupt one before it is durable.
    RepairNotFlushed,
    /// A repaired file replaces the corrupt one although the segment was truncated or deleted in the meantime.
    RepairTooLate,
    /// Recovery of a journal does not erase the intact records that follow a torn one.
    JournalTailNotZeroed,
    /// Corruption of a journal is treated as a torn tail.
    TruncateCorruptJournal,
    /// A journal switches to a new snapshot file without flushing it.
    SnapshotNotFlushed,
    /// A journal switches to a new snapshot file without syncing the directory.
    SnapshotNameNotSynced,
    /// The write-ahead log keeps the leader epochs that a truncation has removed (rule T2).
    TruncVoidsNothing,
    /// A process uses its incarnation number, which counts the broker's starts, before that number is durable.
    IncarnationNotFlushed,
}

millrace_types::mutation_switch!(Mutation);
