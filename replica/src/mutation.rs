//! Rules of durability and of replication that a test can break on purpose, to prove that the tests notice.

/// A broken rule (consensus rules, 2.2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// Appended records are committed, flushed or not.
    CommitBeforeFlush,
    /// The epoch is published before it is durable.
    LeadBeforeDurable,
    /// Records are acknowledged from the page cache before the volatile flag is durable.
    CommitBeforeVolatile,
    /// A failed flush counts as done.
    TrustFailedFlush,
    /// A duplicate is acknowledged although the batch that it repeats is not committed.
    AcknowledgeDuplicateAtOnce,
    /// A log is truncated to its corruption before the write-ahead log records that the replica is recovering.
    TruncateBeforeRecovering,
    /// Sealed records are sent to a follower as they are read, whatever their checksums.
    ServeUnchecked,
    /// A leader with a corrupt log continues to lead, and a follower with one requests votes.
    LeadCorrupt,
    /// A replica with a corrupt log never requests votes, even if no other replica leads.
    NeverLeadCorrupt,
    /// A disk that hangs is not noticed.
    NeverStalled,
    /// A leader with a full disk continues to lead.
    LeadFull,
    /// A follower with a full disk fetches again and again.
    NoPause,
    /// A leader continues to lead although its lost records keep all others from being committed.
    LeadUncommittable,
    /// Corruption that a truncation of its segment has left in the log is forgotten.
    ForgetCorruptionAtTruncation,
    /// A follower reports a deletion before it is durable.
    DeleteBeforeDurable,
    /// A learner that is not in the target stays.
    KeepStrayLearner,
    /// A directory loses its vote before the one that replaces it has caught up.
    VacateEarly,
    /// A directory gets its vote before the one that it replaces has lost its own.
    GrowFirst,
    /// An unreachable voter loses its vote before another replica has one in its place.
    UnreachableFirst,
    /// A witness gets its vote before the one that it replaces has lost its own.
    TwoWitnesses,
    /// A witness that starts again has forgotten the end of the log.
    ForgetWitnessEnd,
    /// A witness sends messages before its hard state is durable.
    WitnessBeforeDurable,
    /// A witness treats a failed write as successful.
    WitnessTrustsFailedWrite,
    /// A witness stops before its hard state is durable.
    WitnessStopsAtOnce,
    /// The delays of all replicas of a partition are one sequence, begun at different places.
    DrawAlike,
    /// The data of a replica is removed although the newest configuration names it.
    RetireInside,
    /// A leader that is not in the target does not hand over to a replica that is.
    LeaveWithoutHandingOver,
}

millrace_types::mutation_switch!(Mutation);
