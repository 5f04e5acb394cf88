//! The rules of this crate that a test can break on purpose, to prove that the tests would notice.

/// A broken rule. M1 to M18 are the rules of `docs/design/metadata.md#the-metadata-log`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// M2: a slot is decided by an outdated set of acceptors, the one from before the previous entry.
    AcceptorsOfEarlierState,
    /// M15: an acceptor on a restored data directory counts for a majority.
    CountRestoredAcceptor,
    /// M17: a broker whose metadata have lost the other brokers founds the cluster again, or registers alone.
    DecideWithoutForgottenBrokers,
    /// M19: a copy counts as a move although its original has started again.
    OldCopyHasMoved,
    /// M15: restored acceptors decide without hearing how far the other brokers are.
    RestoredHearsNobody,
    /// M3: a promise is sent before it is durable.
    PromiseBeforeDurable,
    /// M3: an acceptance is sent before it is durable.
    AcceptBeforeDurable,
    /// M3: an acceptor accepts a ballot below the one that it has promised.
    AcceptBelowPromise,
    /// M4: the proposer adopts the accepted entry of the lowest ballot, not of the highest.
    AdoptAnyAccepted,
    /// M4: the proposer adopts no accepted entry.
    AdoptNothing,
    /// M5: a restarted broker skips the prepare phase because its previous process proposed the last entry.
    OwnerWithoutIncarnation,
    /// M5: a broker with a wiped disk skips the prepare phase because a process on its old disk proposed the last
    /// entry.
    OwnerWithoutDirectory,
    /// M6: an acceptor's promised and accepted ballots are cleared before the chosen entry is durable.
    ForgetCellEarly,
    /// M7: a broker with a wiped disk counts as the acceptor that it was before.
    CountWipedAcceptor,
    /// M8: a majority of the acceptors, rather than all of them, is enough to found a cluster.
    FoundByMajority,
    /// M9: a command that changes nothing is answered without asking the acceptors whether the metadata is current (the
    /// read barrier). The answer may be stale.
    AnswerWithoutBarrier,
    /// M9: acceptors answer a read barrier as if they had accepted nothing.
    BarrierIgnoresAccepted,
    /// M10: a broker answers a command before the entry is durable there.
    AnswerBeforeDurable,
    /// M11: commands are planned again although the entry that holds them was chosen.
    ForgetOwnProposal,
    /// M11: forwarded commands are committed even if their sender's own proposal of them might have been chosen.
    ForwardChosen,
    /// M11: a forwarded request that arrives twice is carried out twice.
    ForwardTwice,
    /// M11: the answer to a forwarded request is sent to a later process of the broker.
    AnswerLaterProcess,
    /// M12: the only acceptor sends an entry to others before it is durable.
    ShareBeforeDurable,
    /// M13: a broker registers a new directory while the process with the old one is reachable.
    RegisterOverLiving,
    /// M16: the log is forced although a majority of the acceptors is reachable.
    ForceBesideMajority,
    /// M16: the log is forced by an order that leaves a survivor out.
    ForceWithoutSurvivor,
    /// M16: a forced log continues from the asked broker's history, although a survivor has a longer one.
    ForceShortHistory,
    /// M16: a forced log drops an entry that a survivor has accepted.
    ForceDropsAccepted,
    /// M16: a forced log continues with the next epoch.
    ForceWithoutLeap,
    /// M16: a forced log gives out the numbers of starts and of ranges of producer ids again.
    ForceRepeatsNumbers,
    /// M16: a broker that only lost entries knew counts its starts from one again.
    NewcomerRepeatsStarts,
    /// M18: a broker that knows of a later generation still votes in its own.
    VoteInGivenUpHistory,
    /// Placement: a witness-only broker gets replicas.
    ReplicaOnWitness,
    /// Placement: an unreachable broker gets replicas although there are enough others.
    ReplicaOnUnreachable,
    /// Placement: a partition with an odd number of replicas gets a witness (a tie-breaking voter without records).
    WitnessBesideOdd,
    /// Placement: a partition with an even number of replicas gets no witness.
    NoWitness,
    /// Placement: the witness is on a broker that has a replica.
    WitnessOnReplica,
    /// Placement: a broker with data holds witnesses, whatever `witness.placement` is.
    WitnessOnAnyBroker,
    /// Membership J17: a partition gets a missing witness while it moves.
    WitnessDuringMove,
    /// Placement: witness-only brokers are not preferred for witnesses.
    PassOverDedicated,
    /// Placement: the witness is in the rack of a replica although there is another rack.
    WitnessInAnyRack,
    /// Placement: all witnesses are on the first broker that can hold them.
    WitnessOnFirst,
    /// Reassignment: a late report that an earlier target was reached is taken to complete the current reassignment.
    BelieveLateTarget,
    /// Membership J3: a data directory that asks to join a second time gets a second broker id.
    AdmitTwice,
    /// Membership J4: the id of a reachable broker is given to another directory.
    AdmitOverLiving,
    /// Membership J8: a new cluster opens before a majority of its founders has joined.
    OpenWithoutMajority,
    /// Membership J8: a new cluster opens with fewer acceptors than suit the number of its founders.
    OpenWithFewAcceptors,
    /// Membership J15: the internal topics keep their replicas when the cluster grows.
    KeepInternalReplicas,
    /// Membership J12: the acceptors change although most of the new ones are unreachable.
    AcceptorsUnheard,
    /// Membership J14: answers to commands wait for brokers that are still fetching the log.
    WaitForNewcomers,
    /// Membership U2: a command of this release is forwarded to a broker that may not know it.
    ForwardUnknownCommand,
    /// Membership U4: an upgrade is finalized although a broker runs the previous release.
    FinalizeEarly,
    /// Membership P2: a move begins although its partition has changed since the plan.
    MoveUnguarded,
    /// Membership P4: a broker takes part in any number of moves at once.
    MoveWithoutLimit,
    /// Membership P4: a move that does not advance keeps other moves from beginning.
    StuckMoveKeepsPlace,
    /// Membership P5: a heal is refused as a whole if too few brokers remain for one partition.
    HealAllOrNothing,
    /// Membership P7: placement ignores the racks of a partition's other replicas.
    LoseRack,
    /// Membership P7: placement takes all disks to have one size.
    IgnoreDiskSizes,
    /// Membership P11: any plan with a move is worth an automatic rebalance.
    RebalanceForLittle,
    /// Membership P11: an automatic rebalance follows the write rates of the moment.
    ChaseWriteRates,
    /// I26: a broker is removed although it is still assigned to a partition or is an acceptor.
    RemoveNamed,
    /// I26: the directory of a removed broker registers again.
    RegisterRemoved,
    /// Membership G2: gossip does not contact a broker that it lists as down, even when a session shows that the broker
    /// is back.
    NoWakeBySession,
    /// Membership G2: a broker ignores that the sender of a datagram lists it as a suspect or as down.
    IgnoreVerdict,
    /// Membership G6: gossip prefers the older of two processes of a broker.
    OldestStartWins,
    /// Membership G6: gossip keeps the report that arrives last, even if it already has a newer one.
    LastReportWins,
    /// Membership G8: gossip ignores requests to ping a broker on behalf of another broker.
    NoIndirectProbe,
    /// Gossip: a broker that was paused counts the pause towards its probe timeouts, and suspects live brokers.
    CountOwnPause,
    /// Gossip: brokers that the metadata log has removed are listed and probed.
    GossipOfRemoved,
    /// Security S10: an ACL that allows wins over one that denies.
    AllowOverDeny,
    /// Security S10: `allow.everyone.if.no.acl.found` also opens a resource that has ACLs for other principals.
    EveryoneDespiteAcls,
    /// Security S10: of the prefixed ACLs that match a name, only those with the longest prefix apply.
    LongestPrefixOnly,
    /// Security S11: an ACL that denies READ also denies DESCRIBE.
    ImpliedDeny,
    /// Security S11: IP addresses are compared as they are spelled, so `::ffff:10.0.0.1` differs from `10.0.0.1`.
    HostAsSpelled,
    /// Membership U5: users, ACLs or quotas are written to the log while a broker may be unable to read them.
    SecurityBeforeFinalize,
    /// Security: the users of `initial.users.file` are created although the cluster has users.
    InitialUsersAgain,
    /// Security S26: a broker obeys its own configuration, although the cluster has a safer value.
    IgnoreClusterSwitches,
    /// Security S26: a majority makes a safety switch less safe, although a broker still names the old value.
    LoosenAgainstDissent,
    /// Security S26: a super user that only this broker's configuration names counts from every address.
    OwnSuperUsersFromAnywhere,
    /// Tiered storage B15: a topic that is tiered again gets the folder that is being purged.
    ReuseFolder,
    /// Tiered storage B21: a topic that a restored cluster creates counts its epochs and tokens from zero.
    RepeatNumbersOfLostTopic,
    /// Tiered storage B21: the registry gives the ids of a deleted or put-back `_schemas` again.
    RepeatIdsOfLostSchemas,
    /// Conditional appends C10: a new store gives the tokens of a deleted one again.
    RepeatTokensOfDeletedStore,
    /// Queues Q15: a change that drops jobs or breaks their order needs no force.
    UnguardedQueues,
    /// Adoption E9: a change of a topic's settings drops the derived ones, such as the retention of its source.
    ForgetDerivedSettings,
}

impl Mutation {
    /// The rules of the log, which the simulated clusters of `core/metadata/tests/cluster/` break.
    pub const LOG: &'static [Self] = &[
        Self::AcceptorsOfEarlierState,
        Self::PromiseBeforeDurable,
        Self::AcceptBeforeDurable,
        Self::AcceptBelowPromise,
        Self::AdoptAnyAccepted,
        Self::AdoptNothing,
        Self::OwnerWithoutIncarnation,
        Self::OwnerWithoutDirectory,
        Self::ForgetCellEarly,
        Self::CountWipedAcceptor,
        Self::FoundByMajority,
        Self::AnswerWithoutBarrier,
        Self::BarrierIgnoresAccepted,
        Self::AnswerBeforeDurable,
        Self::ForgetOwnProposal,
        Self::ForwardChosen,
        Self::ForwardTwice,
        Self::AnswerLaterProcess,
        Self::ShareBeforeDurable,
        Self::RegisterOverLiving,
    ];
}

millrace_types::mutation_switch!(Mutation);
