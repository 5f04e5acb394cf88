//! Deliberate bugs in the coordinators of groups and transactions. Tests switch them on to prove that they are caught.

/// A bug that a test can switch on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// Groups A3: a member gets a partition that another member has not given up yet.
    GiveUnreleasedPartition,
    /// Groups A4: a heartbeat that does not list the member's partitions counts as giving them up.
    SilenceReleasesPartitions,
    /// Groups A4: a member that has missed the response with its new epoch is fenced.
    FenceAfterLostResponse,
    /// Groups A4: a heartbeat with the previous epoch counts, although the member has used the current one since.
    AcceptLateHeartbeat,
    /// Groups A5: a member may commit with an old epoch for a partition that it has lost since.
    CommitByFormerOwner,
    /// Groups A7: a second process takes over the instance id of a static member that has not left.
    ReplaceLiveStaticMember,
    /// Streams A11: a member gets an active task that another member has not given up yet.
    GiveUnreleasedTask,
    /// Streams A12: a member gets a task that another thread of its process has not given up yet.
    TwoCopiesInProcess,
    /// Streams A13: a commit with an earlier epoch is refused, although the member has kept the task.
    CommitOnlyInOwnEpoch,
    /// Streams A13: a member may commit with an earlier epoch for a task that it has lost, or had not got yet.
    IgnoreTaskEpoch,
    /// Streams A14: a new coordinator shows a running group as not ready.
    ForgetValidation,
    /// Streams A16: a classic group with members becomes a streams group.
    ConvertGroupWithMembers,
    /// A new topic gets the offsets of an earlier one of its name, whose deletion the coordinator has missed.
    KeepOffsetsOfReplacedTopic,
    /// A coordinator whose metadata still has a deleted topic deletes the offsets of its successor.
    ReplaceTopicByOldMetadata,
    /// Transactions T13: an offset of a transaction overwrites a plain commit whose record comes later in the log.
    StagedOffsetWinsByMarker,
    /// Transactions T13: a marker also ends the offsets that were queued behind it.
    MarkerEndsLaterOffsets,
    /// Transactions T4: a group coordinator applies a repeated marker, although its partition has not appended it.
    ApplyRepeatedMarker,
    /// Transactions T13: expiry and deletion remove an offset that an open transaction is about to commit.
    DeleteStagedOffset,
    /// Transactions T2: markers are sent before the record that decides the outcome is committed.
    MarkersBeforeDecision,
    /// Transactions T2: a transaction is complete as soon as its first marker is committed.
    CompleteBeforeMarkers,
    /// Transactions T3: a marker that has failed is not sent again.
    GiveUpMarkers,
    /// Transactions T5: the coordinator aborts a transaction without raising the producer's epoch.
    AbortWithoutFencing,
    /// Transactions T7: a client gets the highest epoch, which leaves none to fence it with.
    HandOutHighestEpoch,
    /// Transactions T9: a delayed request is served although its producer has used a newer connection since.
    ServeOlderConnections,
    /// Transactions T14: each new coordinator gives an open transaction its whole timeout again.
    RestartTimeoutAtLoad,
    /// Transactions T15: a coordinator takes a transaction that has lost its marker for the ongoing one.
    OverlookLostMarker,
    /// Transactions T4: after skipped epochs, the marker of an earlier decision looks like that of a new one.
    RepeatDecisionAfterLeap,
    /// Share groups D1: acknowledgements and locks are not written to the log.
    KeepDeliveryInMemory,
    /// Share groups D2: a member may acknowledge a record that is not locked for it.
    AcknowledgeWithoutLock,
    /// Share groups D3: records are acquired from an offer that begins after undelivered ones.
    TakeOfferBehindPosition,
    /// Share groups D4: a record is delivered again although it has reached the delivery limit.
    DeliverWithoutLimit,
    /// Share groups D5: a coordinator whose metadata is behind drops the state of a topic that it does not know yet.
    ForgetUnknownShareTopic,
    /// Share groups D6: a consumer group is created with the id of a share group.
    TwoGroupsWithOneId,
    /// Share groups D7: a record at its last delivery comes together with other records.
    DeliverSuspectsTogether,
    /// Share groups D8: a group keeps its position although the new leader's log has other records below it.
    KeepPositionAfterLoss,
    /// Share groups D8: two epochs of one number count as the same, whatever their nonces.
    TrustReusedEpoch,
    /// Share groups D9: a deposed leader acquires and acknowledges records.
    ServeDeposedLeader,
    /// Share groups D10: `share.auto.offset.reset` also applies to a partition that was added to the topic later.
    SkipAddedPartition,
    /// Share groups D11: a repeated call is refused because its releases have taken effect already.
    RefuseRepeatedRelease,
    /// Share groups D11: records whose answer was lost stay locked, and their delivery counts.
    CountLostDelivery,
    /// Share groups D12: the end of a connection also releases the locks that its member has taken over another one.
    CloseReleasesAllLocks,
    /// Queues Q1: a job that is given up is finished without its dead letter.
    DropDeadJob,
    /// Queues Q1: a job is finished although the append of its dead letter has failed.
    TrustFailedDeadLetter,
    /// Queues Q20: a dead letter is written to a topic whose deletion has passed the guard.
    WriteDeadLetterDuringDeletion,
    /// Queues Q3: a released job is delivered again at once.
    RetryAtOnce,
    /// Queues Q4: a delayed job is delivered together with the first due one of its page.
    DeliverWholePage,
    /// Queues Q4: delayed jobs are not written to the log.
    KeepDelayedInMemory,
    /// Queues Q5: a job is free although an earlier one of its key is in flight.
    OvertakeKey,
    /// Queues Q5: a job is free although an earlier one of its key is delayed.
    OvertakeDelayed,
    /// Queues Q5: a new coordinator delivers before it has learned the keys of the jobs in flight.
    ForgetKeys,
    /// Queues Q6: a coordinator whose metadata is behind drops the order and the dead letters of a group.
    TrustOldSettings,
    /// Queues Q7: a job of an ordered group is delivered again while a worker that is out of reach may still run it.
    OvertakeLostWorker,
    /// Queues Q8: a worker gets all that it asks for.
    IgnorePace,
    /// Queues Q9: a worker gets only some of the partitions.
    DealOutQueue,
    /// Queues Q10: a lock expires although its worker sends heartbeats.
    ExpireLiveLock,
    /// Queues Q11: heartbeats keep the lock of a session that has ended.
    ProlongForgottenLock,
    /// Queues Q12: an acceptance is refused after the end of its lock, although nobody else has got the job.
    RefuseLateAcceptance,
    /// Queues Q12: a late acceptance finishes a job that another worker has got.
    AcceptContestedJob,
    /// Queues Q13: jobs that wait keep their places in flight.
    KeepWaitingInFlight,
    /// Queues Q14: due retries always go before new jobs.
    RetriesGoFirst,
    /// Queues Q8: a stuck worker keeps its buffer while others idle.
    KeepStuckBuffer,
    /// Queues Q18: a job that a broker has acquired for an HTTP worker counts as delivered at once.
    CountUnconfirmedJob,
    /// Security S12: a member that subscribes by pattern receives a topic that it may not describe.
    AssignHiddenTopic,
    /// Security S12: the assignor runs before the hidden matches of a new pattern are known.
    AssignBeforeHiding,
    /// Security S12: the coordinator assigns the topics of classic members without a check of their names.
    TrustClassicSubscription,
    /// Adoption E10: an imported offset replaces any other, even one that was committed here.
    ImportOverCommit,
    /// Adoption E10: a new coordinator takes an import from before the check of a promotion.
    ImportBelowFloor,
    /// Adoption E10: only the metadata hold the import floor.
    ForgetImportFloor,
    /// Queues Q19: an import takes only the start offset.
    CarryOnlyStart,
    /// Queues Q19: an import writes its state before its pages, however many they are.
    CarryPagesUnguarded,
}

millrace_types::mutation_switch!(Mutation);
