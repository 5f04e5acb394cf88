//! Rules of sessions that a test can break on purpose, to prove that the tests would notice.

/// A way to break one of the rules in `docs/peer_protocol.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mutation {
    /// A hello (a connection's first frame) from an old process of a peer is accepted, although a newer one is known.
    AcceptStale,
    /// A hello is accepted although it does not list the sender's last known process start, so a copied or restored
    /// disk goes unnoticed.
    IgnoreHistory,
    /// A restored copy of a data directory ends the session of its running original.
    CopyDisplacesOriginal,
    /// A hello is accepted although its data directory lacks WAL heartbeats that the receiver has heard.
    IgnoreWalHeartbeats,
    /// A session begins before the peer's incarnation and nonce are stored durably.
    UpBeforeDurable,
    /// A connection from an older attempt may replace the connection from a newer attempt.
    AcceptOldConnection,
    /// Replicas are not notified when messages are lost with a connection.
    ForgetQueued,
    /// Votes and acknowledgements share connections with records.
    ShareControl,
    /// A repeated fetch gets a second response while the first is in flight.
    AnswerTwice,
    /// A connection stays open although it has received nothing for the session timeout.
    KeepSilent,
    /// Only complete frames reset the session timeout, so a frame that arrives slowly can end the session.
    IgnorePartialFrames,
    /// A broker whose own event loop lags does not extend the session timeout.
    IgnoreLag,
    /// The time for which a broker has stood still counts as its peers' silence.
    CountOwnStall,
    /// A session ends as soon as its peer is silent, so that every short stall deposes leaders.
    DeposeWhenSilent,
    /// R29: replicas learn of a stall only after the sessions have run again.
    AwaitSessionsAfterStall,
    /// R29: a leader that hears no majority answers acks=1 until its sessions end.
    IgnoreIsolation,
    /// All partitions that have lost their leader ask for votes at once.
    CampaignAtOnce,
    /// Send queues are unbounded.
    QueueWithoutBound,
    /// Send queues are bounded by the number of messages instead of their memory.
    BoundByNumber,
    /// The connection for followers that are far behind (the catch-up channel) has no rate limit.
    IgnoreQuota,
    /// N12: a connection stays a shortcut after its end.
    KeepClosedShortcut,
    /// N12: replicas learn of a session's end before its shortcuts are gone.
    DeliverAfterSessionEnd,
    /// N12: a frame takes a shortcut to a replica that is removed, or knows no session yet.
    DeliverToUninformed,
    /// N12: a connection becomes a shortcut while messages are queued for it.
    OvertakeQueued,
    /// V5: no disk makes a broker degraded.
    IgnoreSlowDisk,
    /// V5: no link makes a broker degraded.
    IgnoreLinks,
    /// V5: a delay of one second counts as a steady fault.
    JudgeOneStall,
    /// V5: a link that is cut for 2 s, or a clock that differs for as long, leads to a verdict.
    JudgeShortCut,
    /// V5: the delays just after a stall count as further events.
    CountAftermath,
    /// V5: a broker takes its own standstill for a delay of its disk and links.
    MeasureOwnStall,
    /// V5: the wait behind a large record counts as a fault.
    BlameLargeRecord,
    /// V7: a drain that an operator has ended comes straight back.
    DrainAgain,
    /// V9: timestamps must fit the cluster's earlier time although this machine's clock has only just jumped.
    RefuseAfterSleep,
    /// V10: a single broker holds deletions back after a proven sleep.
    DoubtSleep,
    /// V7: all degraded brokers are drained at once.
    DrainAll,
    /// V9: cores get the machine's clock, whatever it shows.
    TrustOwnClock,
    /// Membership U2: a message for a subsystem that is new in this release is sent to a broker of the previous one.
    SendUnknownSubsystem,
    /// Membership P6: a broker is replaced as lost although the cause looks like a network partition: gossip still
    /// reaches it, or a whole rack or a third of the brokers is unreachable.
    HealInCut,
    /// Membership P6: a broker is replaced as lost on one broker's view alone. The rule requires that a majority has
    /// been unable to reach it for the whole timeout.
    HealOnOwnView,
    /// Membership P11: an automatic rebalance begins and goes on whatever else happens in the cluster.
    RebalanceInTurmoil,
    /// Membership P4: the moves of partitions without a majority in sync take all places of a broker.
    MoveWithoutMajority,
    /// Membership P11: an automatic rebalance begins soon after an operator has cancelled one.
    ForgetCancel,
    /// Membership P11: the pause between automatic rebalances does not grow.
    RebalanceWithoutPause,
    /// Membership P12: a leader in a preferred rack hands over to a broker outside these racks.
    LeaveRacks,
    /// Membership G4: only the first key of the ring is accepted.
    OneKey,
    /// Membership G9: a datagram is accepted although it was written for an earlier process of the receiver.
    AnyEcho,
    /// Membership G9: a datagram is accepted although its serial number has been accepted before.
    SerialTwice,
    /// Membership J5: a broker whose seeds lead only to itself founds a cluster.
    FoundAsOwnSeed,
    /// Membership J5: brokers found a cluster although one seed address leads each of them to a different broker.
    FoundByAnyName,
    /// Membership J6: a cluster is founded when a majority of the seeds has answered, instead of all.
    FoundWithMostSeeds,
    /// Membership J6: a broker keeps the earlier answers of its seeds when it chooses another founder.
    KeepAnswers,
    /// Membership J6: a broker without a cluster joins the cluster of any member that contacts it.
    JoinUnnamed,
    /// Membership J7: the broker with the lowest directory id founds a cluster before all others have chosen it.
    FoundUnnamed,
    /// Membership J9: a broker gives up a cluster that has topics.
    YieldWithTopics,
    /// Membership J10: a discovery request needs no proof of the cluster key.
    DiscoveryWithoutKey,
    /// Membership G7: a request from outside any session may change the address of a broker that is still reachable.
    MoveReachable,
    /// Transactions T3: a topic counts as deleted as soon as it is missing in this broker's metadata, which may be
    /// behind.
    DeletedWithoutRefresh,
    /// Transactions T4: a broker accepts a routed call that was meant for another leader epoch.
    CallOfAnyEpoch,
    /// A routed call is answered in a later session than the one in which it arrived.
    AnswerInNextSession,
    /// Security S23: a broker that requires TLS accepts a plain connection from another broker.
    PlainDespiteRequire,
    /// Security S23: the certificate of one broker is accepted for any broker id and any cluster.
    CertificateOfAnyBroker,
    /// Security S23: the peer port serves any Kafka request, including those that read records or change the cluster.
    RelayAnyRequest,
    /// Security S24: a new peer connection is closed when too many others stall in their handshake.
    DisplaceNewest,
}

impl Mutation {
    /// The mutations of session rules. The seeded simulations and scripted scenarios of two brokers must detect them.
    pub const ALL: &'static [Self] = &[
        Self::AcceptStale,
        Self::IgnoreHistory,
        Self::UpBeforeDurable,
        Self::AcceptOldConnection,
        Self::ForgetQueued,
        Self::ShareControl,
        Self::AnswerTwice,
        Self::KeepSilent,
        Self::IgnorePartialFrames,
        Self::IgnoreLag,
        Self::CountOwnStall,
        Self::DeposeWhenSilent,
        Self::AwaitSessionsAfterStall,
        Self::IgnoreIsolation,
        Self::CampaignAtOnce,
        Self::QueueWithoutBound,
        Self::BoundByNumber,
        Self::IgnoreQuota,
        Self::KeepClosedShortcut,
        Self::DeliverAfterSessionEnd,
        Self::DeliverToUninformed,
        Self::OvertakeQueued,
    ];
}

millrace_types::mutation_switch!(Mutation);
