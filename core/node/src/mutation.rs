//! Deliberate bugs in the group coordinator and the metadata core. Tests switch them on to prove that they are caught.

/// A bug that a test can switch on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// A partition's intended voters are identified by each broker's original data directory instead of its current
    /// one.
    TargetOfFirstDirectories,
    /// A restored broker votes as an intact one in a partition that it got after the copy was taken (rule R22).
    TrustForgottenPartition,
    /// The logs of a topic are deleted because the metadata lack it (rule W11).
    DeleteUnknownTopic,
    /// A broker whose journal has lost records starts as an intact one (rule W10).
    SalvageAsIntact,
    /// A broker that is cut off keeps the clients that wait for leaders (rule V8).
    KeepClientsWhenCutOff,
    /// An answer to acks=1 from before a long stall is sent after it (rule R29).
    SendAnswerFromBeforeStall,
    /// The only replica of a tiered partition begins empty after the loss of its disk (tiered storage B22).
    BeginEmptyAlone,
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
    /// W8: a coordinator loads batches without verifying them.
    LoadUnverified,
    /// C4: a coordinator gives a consumer its offsets without asking whether it still leads.
    FetchFromDeposedCoordinator,
    /// Transactions T16: a coordinator sends a final refusal without asking whether it still leads.
    RefuseAsDeposedCoordinator,
    /// Transactions T15: a transaction is aborted as hanging although a coordinator has not answered.
    AbortWithoutAllCoordinators,
    /// Transactions T15: a batch joins the transaction of an earlier leader without a question to its coordinator.
    JoinInheritedTransaction,
    /// Transactions T15: a marker also ends an earlier transaction, whose own marker is lost.
    TakeMarkerBehindLostOne,
    /// Transactions T15: a lost commit marker is replaced by an abort.
    AbortLostCommit,
    /// A producer's later batch is appended although its earlier one was refused.
    OvertakeRefusedBatch,
    /// Security S2: requests are served although the client has not logged in.
    ServeWithoutLogin,
    /// Security S4: a broker that has not loaded its users refuses a password, instead of closing the connection.
    RefuseBeforeReady,
    /// Security S6: a client may ask to act as another user.
    AnyAuthorizationId,
    /// Security S6: the last SCRAM message need not repeat the header of the first.
    AnyScramHeader,
    /// Security S6: the last SCRAM message may have any nonce.
    AnyScramNonce,
    /// Security S6: every SCRAM proof is accepted.
    AnyScramProof,
    /// Security S6: all logins of a connection have the same SCRAM nonce.
    RepeatScramNonce,
    /// Security S7: an unknown user is refused at the first SCRAM message.
    RefuseUnknownUserEarly,
    /// Security S7: all unknown users get the same salt.
    OneDecoyForAll,
    /// A credential or a token may name the user ANONYMOUS, or no user.
    LogInAsAnonymous,
    /// Security S8: a token of any issuer is accepted.
    AnyTokenIssuer,
    /// Security S8: a token for any audience is accepted.
    AnyTokenAudience,
    /// Security S8: a token is accepted after its expiry.
    AcceptExpiredToken,
    /// Security S8: a token is accepted before the time in its claim `nbf`.
    AcceptEarlyToken,
    /// Security S9: a session lasts longer than its token.
    OutliveToken,
    /// Security S9: requests are served after the session has expired.
    KeepExpiredSession,
    /// Security S9: a session goes on although its credential was changed or removed.
    KeepSessionOfOldCredential,
    /// Security S9: a re-authentication may change the user or the mechanism.
    RenewAsOtherUser,
    /// Security S12: every operation is allowed although ACLs are on.
    AllowEverything,
    /// Security S14: a connection keeps its ACL decisions although the ACLs or its principal have changed.
    KeepOldDecisions,
    /// Security S14: a fetch session does not check its idle partitions again after the ACLs have changed.
    TrustIdlePartitions,
    /// Security S12: cached responses and fetch sessions are shared between principals.
    ShareAcrossPrincipals,
    /// Security S14: a request takes its topics from a newer metadata image than its ACLs.
    TopicsNewerThanAcls,
    /// Conditional appends C1: a leader whose metadata may be outdated ignores the conditions of a batch.
    IgnoreConditionsWhileCutOff,
    /// Conditional appends C1: switching conditions on succeeds while a replica's broker lacks the setting.
    ConfirmConditionsEarly,
    /// Security S16: a connection over its quota goes on reading requests.
    NeverMute,
    /// Security S16: a fetch that has waited as it was told can again get no records.
    FetchWithoutTurns,
    /// Security S15: bytes are forgotten with their sample, although the client has not waited for them.
    ForgetQuotaDebt,
    /// Security S15: a greedy client repeats its first burst in every window.
    BurstEveryWindow,
    /// Security S15: each client id of a user gets the whole quota of that user.
    RatePerClientId,
    /// Security S15: every client id that a client invents gets a rate of its own.
    UnboundedRates,
    /// Security S15: topics are created and deleted although `controller_mutation_rate` is exceeded.
    IgnoreMutationQuota,
    /// Adoption E4: a leader epoch of the source ends where the mirror's log begins.
    ForeignEpochEndsAtStart,
    /// Adoption E6: all clusters hand out the same producer ids.
    SameProducerIds,
    /// Adoption E7: the search for hanging transactions examines mirrors.
    AbortMirroredTransaction,
    /// Queues Q2: dead letters are written although the ACLs deny that to the user who has configured them.
    WriteDeadLettersForAnybody,
    /// Queues Q4: a fetch returns batches of a scheduled topic that are not due.
    FetchBeforeDue,
    /// Queues Q4: a scheduled topic trusts the greatest timestamp in the header of a compressed batch.
    TrustDueTimeOfHeader,
    /// A compressed batch is stored without a look at its records.
    TrustCompressedHeader,
    /// Queues Q17: every share group gets the jobs that one queue has sent again.
    RedriveToAllGroups,
    /// Streams A17: a member's heartbeat creates internal topics that its client may not create.
    CreateTopicsForAnyMember,
}

millrace_types::mutation_switch!(Mutation);
