//! Rules of durability and of replication that a test can break on purpose, to prove that the tests notice.

/// A rule that a test breaks on purpose (rule W7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// Appended records are committed, flushed or not.
    CommitBeforeFlush,
    /// A new leader announces itself to clients before its epoch is durable.
    LeadBeforeDurable,
    /// Records are acknowledged from the page cache before the write-ahead log durably records that this may happen
    /// (the volatile flag).
    CommitBeforeVolatile,
    /// A failed flush counts as done.
    TrustFailedFlush,
    /// A producer's retry of a batch is acknowledged although the original batch is not committed yet.
    AcknowledgeDuplicateAtOnce,
    /// A log is truncated at the corruption before the write-ahead log records that the replica is recovering.
    TruncateBeforeRecovering,
    /// A log is truncated at its corrupt range without a wait for the replicas that may supply the records (rule W8).
    TruncateAtCorruptRange,
    /// A replica with a corrupt range says that it lacks the records behind it (rule W8).
    DenyBehindCorruptRange,
    /// A replica gives its corrupt range up without serving the records behind it (rule W8).
    KeepBehindCorruptRange,
    /// Only committed records are served, so a corrupt range cannot be repaired without a leader (rule W8).
    ReadOnlyCommittedForRepair,
    /// A leader waits with a repair until the corrupt range is committed (rule W8).
    RepairOnlyCommitted,
    /// A replica whose last flushed batch was corrupt counts as if it had lost nothing after it (rule R11).
    TrustEndOfCorruptRange,
    /// Records from sealed segments are sent to a follower without verifying their checksums.
    ServeUnchecked,
    /// A replica with a corrupt log keeps leading, or still runs for leader.
    LeadCorrupt,
    /// A replica with a corrupt log never requests votes, even if no other replica leads.
    NeverLeadCorrupt,
    /// A disk that hangs is not noticed.
    NeverStalled,
    /// A flush counts as hanging although the whole process has stood still.
    BlameDiskForPause,
    /// A leader with a full disk continues to lead.
    LeadFull,
    /// A replica that has lost its producer snapshots leads at once.
    LeadWithoutProducers,
    /// A follower with a full disk always refetches after the initial backoff, instead of doubling it.
    NoPause,
    /// Retention and compaction keep their usual intervals on a full disk (rule H6).
    WaitOnFullDisk,
    /// A leader refuses DeleteRecords until full followers have reached its epoch (rule H8).
    DeleteOnlyInCommittedEpoch,
    /// A leader keeps leading although followers cannot fetch past its corrupt records, so nothing can be committed.
    LeadUncommittable,
    /// A truncation cancels the repair of a segment even if corrupt records remain below the truncation point.
    ForgetCorruptionAtTruncation,
    /// A follower reports a raised log start offset to the leader before that offset is durable.
    DeleteBeforeDurable,
    /// The last stable offset passes deleted batches of an open transaction before other replicas know of the deletion.
    StableBeforeDeletion,
    /// A new leader reports the start of an open transaction before a majority has told it of their deletions.
    StableBeforeMajority,
    /// A replica without a vote copies records although the disk has no room beside its reserve.
    CopyIntoReserve,
    /// A voter refuses records to keep the reserve of the disk.
    VoterKeepsReserve,
    /// A learner that is not in the target assignment is never removed.
    KeepStrayLearner,
    /// A voter is removed before its replacement has caught up.
    VacateEarly,
    /// The replica on a new data directory becomes a voter before the one on the replaced directory is removed.
    GrowFirst,
    /// A replaced voter is removed first although records then need fewer copies than `min.insync.replicas`.
    DipBelowMinimum,
    /// A move to the witness's broker lowers the copies that records need, once a lost replica has no vote.
    AcknowledgeAloneInMove,
    /// In a move to the witness's broker, the only voter acknowledges records from the page cache.
    CacheAloneInMove,
    /// A restored replica elects itself because it was the only voter when the copy was taken (rule R22).
    LeadByRestoredConfiguration,
    /// A truncation removes committed records without setting them aside (rule R23).
    DestroyCommitted,
    /// The only voter does not note its records as committed when a forced leader appears (rule R23).
    ForgetCommittedAlone,
    /// An unreachable voter is removed before its replacement is a voter.
    UnreachableFirst,
    /// A new witness is added before the old one is removed.
    TwoWitnesses,
    /// A witness (a voter that stores only epochs and offsets) forgets its log end offset when it restarts.
    ForgetWitnessEnd,
    /// A witness sends messages before its hard state is durable.
    WitnessBeforeDurable,
    /// A witness treats a failed write as successful.
    WitnessTrustsFailedWrite,
    /// A witness stops before its hard state is durable.
    WitnessStopsAtOnce,
    /// All replicas of a partition draw their random delays from the same sequence, at different starting points.
    DrawAlike,
    /// A replica's data is removed although the replica is still a member in the newest configuration.
    RetireInside,
    /// A leader that is not in the target assignment tries to remove itself without first transferring leadership.
    LeaveWithoutHandingOver,
    /// A follower whose log ends inside a filler of the leader is sent the whole filler.
    ServeWholeFiller,
    /// R25: the streams to a broker that stops reading take more than their part of the memory.
    StreamBeyondBudget,
    /// R8: a response that waits for the start of an epoch to be durable is dropped, and fetched again.
    DropWaitingResponse,
    /// A record waits for the answer to the running flush before its own is requested, and so misses a group.
    FlushOneAtATime,
    /// A delayed fetch response is sent although tombstones were removed while it waited.
    ServeAfterRemoval,
    /// A follower does not record how far the log was compacted from which it copies.
    ForgetSourceCompaction,
    /// A partial copy with an open transaction goes on from another source.
    ResumeInTransaction,
    /// A partial copy counts as clean as far as its first source, although a later source was less compacted.
    OverrateCleanPrefix,
    /// A corrupt range of a compacted log is borrowed alone, whatever tombstones either replica has removed.
    BorrowAnyRange,
    /// The repair of a compacted log mixes the records of replicas that have removed different tombstones.
    RepairFromAnySource,
    /// Borrowed records count as compacted.
    StayCleanAfterRepair,
    /// Compaction swaps segments before the WAL record about the removed records is durable (compaction K8).
    SwapBeforeItsRecord,
    /// The conditions of a retried batch are checked again (rule C2).
    CheckBeforeDuplicates,
    /// A read or a refusal is sent before the records that it rests on are committed (rule C3).
    AnswerUncommitted,
    /// A read or a refusal is sent without a probe (rule C4).
    AnswerUnconfirmed,
    /// A batch with a condition and acks=1 is acknowledged before it is committed.
    AcknowledgeConditionAlone,
    /// A leader uses its key index before that has reached the log end (rule C5).
    CheckBeforeLoaded,
    /// The key index has records of aborted transactions (rule C5).
    IndexAborted,
    /// The key index keeps records that were truncated (rule C6).
    KeepTruncatedKeys,
    /// The load of the key index goes on although unread tombstones were removed (rule C6).
    IndexAcrossRemovals,
    /// The time without a leader counts towards a lease (rule C7).
    KeepLeaseAfterElection,
    /// A lease ends after half of its time (rule C7).
    ExpireEarly,
    /// A renewal changes the token (rule C8).
    RenewWithNewToken,
    /// A load gives up at an earlier state of the log that exceeds the limit of keys (rule C6).
    LimitKeysOfHistory,
    /// Retention and DeleteRecords remove the keys of a store without tombstones (rule C9).
    RemoveKeysInSilence,
    /// Keys that were removed on a full disk never get their tombstones (rule C9).
    KeepRemovalsSecret,
    /// Retention and DeleteRecords remove the record of a held lock (rule C9).
    RemoveHeldLocks,
    /// Only its winner knows that an election of a store was unclean (rule C10).
    LoseTokensInSecret,
    /// A second restore of one copy gives the offsets of the first again (rule C10).
    RepeatSkippedOffsets,
    /// A lock of the lost cluster still holds after a restore (rule C11).
    KeepRestoredLease,
    /// A store gives the offsets of lost records to new ones (rule C10).
    RepeatLostOffsets,
    /// A record is appended although its lock has another token.
    IgnoreFence,
    /// A mirror takes batches that were fetched for another epoch or log end (rule E2).
    CopyAtAnyEnd,
    /// The broker's metadata decide whether a leader copies or takes writes (rule E11).
    PromoteByMetadata,
    /// A leader takes writes before a majority holds the cut (rule E11).
    WriteBeforeCutHeld,
    /// A leader copies before a majority holds its configuration (rule E11).
    CopyBeforeConfigurationHeld,
    /// Transactions that are open at the cut stay open (rule E11).
    PromoteOpenTransaction,
    /// A carried transaction is aborted at the cut (rule E17).
    AbortCarriedTransaction,
    /// A log is opened again while jobs of the failed log are under way (rule R28).
    ReopenDuringJobs,
    /// A replica that has lost acknowledged records at a reopening stays in its epoch (rule R28).
    KeepEpochAfterLoss,
    /// Corrupt records are given up as far as this replica lacks them, whatever the others have (rule W8).
    GiveUpPastOthers,
    /// Corrupt records are given up while a voter that may have them is unreachable (rule W8).
    GiveUpWithoutVoter,
    /// Retention deletes unfinished jobs (queues Q16).
    DeleteUnfinishedJobs,
}

millrace_types::mutation_switch!(Mutation);
