//! The rules of durability that tests break on purpose, to prove that they would notice.
//!
//! The attribute `#[mutation(...)]` on a function names the mutation that breaks the function's rule. The attribute has
//! an effect only in tests or with the feature `mutations`.

/// A deliberate bug that a test can switch on. Each variant describes the wrong behaviour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// A truncation is not flushed before the next append, so a crash can bring removed records back (rule W4).
    NoDurableTruncation,
    /// The replicas of a restored data directory are not marked as recovering (rule R22).
    RestoredReplicasCount,
    /// A journal that ends before its noted end counts as intact (rule W10).
    IgnoreJournalEnd,
    /// A salvaged write-ahead log keeps its outdated epochs, and ignores those of the batches (rule W10).
    TrustStaleEpochs,
    /// A restarted replica does not know that any of its records is committed (rule R23).
    ForgetCommitted,
    /// The file with the records that are set aside may lose its name in a power loss (rule R23).
    SetAsideNotDurable,
    /// A corrupt range is filled with batches of another epoch, or with a wrong checksum (rule W8).
    FillCorruptRangeWithAnyBatch,
    /// The batches that close a corrupt range are not flushed (rule W8).
    CorruptRangeNotFlushed,
    /// Readers get bytes that may come from the disk, without a check (rule W8).
    TrustReadBytes,
    /// Verified batches stay trusted although their pages may have come back from the disk (rule W8).
    TrustReloadedPages,
    /// Verified batches stay trusted although their file has changed, and never expire (rule W8).
    TrustChangedFile,
    /// A recovery takes the producer of a flushed batch from its header, without a check (rule W8).
    TrustFlushedProducer,
    /// A recovery takes the length of a segment's last flushed batch from its header, without a check (rule W8).
    TrustLastLength,
    /// A replay leaves out the intact batches of a corrupt record of the shared journal (rule F7).
    DropCorruptRecord,
    /// A start takes a batch that the shared journal has lost for a torn write, although later ones follow (rule F7).
    ForgetJournaledFlushes,
    /// A replay takes bytes from earlier use of the journal's file for a part of a torn record (rule F7).
    SalvageUnflushed,
    /// A start refuses a file of the shared journal whose header was being rewritten at a crash (rule F2).
    RefuseTornHeader,
    /// The only voter of a restored data directory goes on with its next epoch (rule R22).
    RepeatRestoredEpoch,
    /// Recovery does not finish a truncation that was begun.
    ForgetTruncation,
    /// A truncation lowers the log end offset and leaves the bytes after it.
    TruncateWithoutZeroing,
    /// Records that recovery finds in the page cache count as flushed without a flush.
    NoFdatasyncAfterScan,
    /// A recovery that drops an epoch does not write a `Truncated` record (rule W5).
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
    /// Recovery does not rewrite many unflushed records, although they may have been acknowledged as flushed.
    SkipLargeRewrite,
    /// Recovery does not check the bytes that it has rewritten, although the kernel may have dropped their pages.
    TrustRewrittenBytes,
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
    /// The write-ahead log keeps the leader epochs that a truncation has removed (rule W5).
    TruncVoidsNothing,
    /// A process uses its incarnation number, which counts the broker's starts, before that number is durable.
    IncarnationNotFlushed,
    /// A group counts as durable without a flush of the shared journal (rule F1).
    JournalNotFlushed,
    /// The shared journal takes entries before the name of its file is durable (rule F1).
    JournalNameNotSynced,
    /// The shared journal takes entries for a segment whose name is not durable (rule F1).
    JournalUnnamedSegment,
    /// An entry has only the last appends of a flush (rule F1).
    JournalPartOfFlush,
    /// Entries are dropped without a flush of their segments (rule F2).
    CheckpointWithoutFlush,
    /// A checkpoint empties a file of the journal in the page cache only (rule F2).
    JournalClearedInCache,
    /// A log is truncated while the shared journal has entries of it (rule F3).
    TruncateWithEntries,
    /// Compaction replaces segments while the shared journal has entries of them (rule F3).
    SwapWithEntries,
    /// A repair replaces a segment while the shared journal has entries of it (rule F3).
    RepairWithEntries,
    /// A log is opened while the shared journal has entries of its partition (rule F3).
    OpenWithEntries,
    /// The entries of a segment are dropped although its flush has failed (rule F4).
    DropFailedEntries,
    /// A checkpoint and a log's own flush do not tell each other of a failed write-back (rule F4).
    KeepFailureToItself,
    /// A start does not write the entries of the shared journal to their segments (rule F5).
    NoReplay,
    /// A start accepts a file of the shared journal that is left over from other data (rule F6).
    ReplayForeignFile,
    /// A flush leaves the write buffer in memory (rule F8).
    FlushWithoutBuffer,
    /// A log is released with its write buffer (rule F8).
    ReleaseWithBuffer,
    /// A sealed segment keeps its write buffer (rule F9).
    SealWithBuffer,
    /// A log keeps its write buffer when it begins to acknowledge from the page cache (rule F9).
    KeepBufferWithoutFlushes,
    /// The work that makes room or starts the broker gets nothing from the reserve (rule H1).
    ReserveServesNobody,
    /// The reserve does not survive a power loss (rule H2).
    ReserveNotFlushed,
    /// The reserve follows the size of the filesystem, although other programs use most of it (rule H2).
    ReserveFollowsSize,
    /// The reserve gives no space for a write into an allocated range (rule H1).
    ReserveServesNoWrite,
    /// Records may take the space that the reserve has released (rule H3).
    RecordsTakeReserve,
    /// The space for a new file is freed first, so that another program can take it (rule H4).
    FreeBeforeUse,
    /// The files of deleted segments are removed before their producers are saved (rule H6).
    RemoveBeforeSnapshot,
    /// The producer snapshot at the local start has no copy (rule B6).
    SingleStartSnapshot,
    /// A segment that has lost its deleted front lists no aborted transactions (rule H6).
    ShrinkForgetsAborted,
    /// A log is opened although the replay of its entries waits for space (rule H7).
    OpenBeforeReplay,
    /// A filler spans removed records of several leader epochs (compaction K2).
    FillerOverEpochs,
    /// New segments replace old ones before they are durable (compaction K11).
    SwapNotFlushed,
    /// Segments are replaced without the note that lets recovery finish the swap (compaction K11).
    NoSwapNote,
    /// A swap removes old files before the names of the new segments are durable.
    SwapInAnyOrder,
    /// A log that has lost its producer snapshots appends their retries (rule B6).
    AppendWithoutProducers,
    /// New segments replace old ones although the log was truncated in the meantime (compaction K11).
    SwapTooLate,
    /// New segments may take the disk space that appends need (compaction K12).
    SwapTakesAllSpace,
    /// Compaction relies on records above the last stable offset (compaction K1).
    CompactToLogEnd,
    /// Compaction relies on a transaction whose marker is not flushed (compaction K1).
    CompactByUnflushedMarker,
    /// Compaction does not verify the batches that it rewrites.
    CompactUnverified,
    /// Compaction may remove the last record of the log (compaction K5).
    CompactLastRecord,
    /// A consumer's read may return only batches without records (compaction K5).
    ServeFillersAlone,
    /// A consumer gets two batches without records in a row (compaction K5).
    ServeEmptyRuns,
    /// Compaction takes aborted records for committed ones (compaction K6).
    CompactByAborted,
    /// A transaction marker is removed while batches of its transaction are left (compaction K7).
    MarkerBeforeItsBatches,
    /// The first pass that reaches a tombstone or marker removes it (compaction K8).
    PurgeInOnePass,
    /// Compaction removes the headers of a known producer's last batches (compaction K10).
    ForgetRecentBatches,
    /// Compaction removes a known producer's last marker (compaction K10).
    ForgetLastMarker,
    /// Compaction merges segments that retention would delete at different times (compaction K15).
    MergeAcrossRetention,
    /// A transaction begins without a valid verification token, so its first batch can land behind its marker.
    NoVerificationToken,
    /// A repeated marker is appended again, and so can end the producer's next transaction.
    TakeMarkerTwice,
    /// Transactions T4: a coordinator that has lost records ends the open transaction by an earlier decision.
    TakeMarkerOfEarlierTransaction,
    /// A marker is appended although a later coordinator has written one for the same producer.
    TakeMarkerOfFormerCoordinator,
    /// With KIP-890, a marker ends a transaction of the marker's own producer epoch.
    TakeMarkerOfSameEpoch,
    /// The last stable offset passes a transaction as soon as its marker is appended, committed or not.
    StableAtAppendedMarker,
    /// The last stable offset passes a new batch of a transaction whose earlier batches are deleted (transactions T12).
    PassDeletedTransaction,
    /// A read lists only the aborted transactions whose markers are in the segment that it reads.
    AbortedOfOneSegment,
    /// Recovery does not find the aborted transactions of the segments that it scans.
    ForgetAbortedAtStart,
    /// A truncation keeps the aborted transactions whose markers it removes.
    KeepTruncatedAborts,
    /// A repair borrows the records of an aborted transaction that the log does not list as aborted.
    BorrowUnlistedAborts,
    /// Local retention deletes segments that are not in the store yet (rule B6).
    EvictAboveTiered,
    /// A replica begins at the tail without its leader's producers (rule B8).
    ResetWithoutProducers,
    /// Compaction takes records that are not in the store yet (rule B17).
    CompactAboveTiered,
    /// A log is opened again after a failed write or flush (rule R28).
    ReopenAfterFailedFlush,
    /// A log stays offline after a passing failure (rule R28).
    NeverReopen,
    /// A log that is opened again counts its unflushed records as flushed (rule R28).
    ReopenAsFlushed,
    /// A log that is opened again shrinks files that readers of the failed log have mapped (rule R28).
    ShrinkAfterReopening,
    /// Corrupt records of a sealed segment are given up although they may end a transaction (rule W8).
    GiveUpMarker,
    /// A start scans the whole active segment, although it has a recovery point (rule W13).
    IgnoreRecoveryPoint,
    /// A start takes a recovery point whose leader epochs are not those of the log (rule W13).
    TrustRecoveryPoint,
    /// A start takes a recovery point whose producer snapshot is missing or corrupt (rule W13).
    PointWithoutProducers,
    /// A start takes the producers from a snapshot that no recovery point vouches for (rule W13).
    TrustLoneSnapshot,
    /// A recovery point is written before its records are flushed (rule W13).
    PointBeforeFlush,
    /// A truncation leaves a recovery point above the new end of the log (rule W13).
    KeepTruncatedPoint,
    /// An idle log does not repeat a recovery point, or a return of space, that was skipped or has failed (rule W13).
    NoUpkeepRetry,
    /// An offline repair replaces a segment without a copy of it (rule W12).
    RepairWithoutOriginals,
    /// An offline repair leaves a transaction open whose marker may be lost (rule W12).
    RepairWithoutMarkers,
}

millrace_types::mutation_switch!(Mutation);
