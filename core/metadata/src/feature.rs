//! The features that wait for a finalized upgrade, each with the feature level that brings it.
//!
//! Code tests for a feature by name, as in `supports(Feature::RestorePoints)`.
//!
//! A broker finalizes the upgrade when all brokers have had the new level for `cluster.finalize.delay.ms`, and it has
//! itself been running for that long. A new cluster is finalized in its first entry, or with a cluster file once its
//! founders have registered. `millrace-bench membership --story upgrade --previous FILE` upgrades and downgrades real
//! brokers under load.

/// Declares [`Feature`] from one table, so that no feature lacks a level or is missing from [`Feature::ALL`].
macro_rules! features {
    ($($(#[$doc:meta])+ $name:ident = $level:literal,)+) => {
        /// A behaviour that brokers use only when all of them have it.
        ///
        /// A gate asks [`crate::membership::Membership::supports`] for its own feature. So it stays open when a later release
        /// raises the level, and the cluster waits for that finalization.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])+ $name,)+
        }

        impl Feature {
            /// All features, in the order of their levels.
            pub const ALL: &[Self] = &[$(Self::$name,)+];

            /// The lowest feature level that has this feature.
            #[must_use]
            pub const fn level(self) -> u16 {
                match self {
                    $(Self::$name => $level,)+
                }
            }
        }
    };
}

// The rows of a released level never change. A new feature goes at the end, with the level after the last released one,
// and, if users notice it, into the table of `docs/operating/upgrading.md`.
features! {
    /// The metadata holds the peer addresses, brokers join and leave, and the acceptors change.
    DynamicMembership = 1,
    /// Drains, decommissions, replacements, rebalances and healing.
    Operations = 1,
    /// Brokers exchange their liveness and their addresses in datagrams.
    Gossip = 1,
    /// A broker relays the requests of its HTTP API to the peer port of another.
    RelayedRequests = 1,
    /// The internal topics get more replicas as the cluster grows.
    InternalTopicGrowth = 1,
    /// Compacted topics.
    Compaction = 1,
    /// Transactions.
    Transactions = 1,
    /// Groups with the consumer protocol (KIP-848).
    ConsumerProtocol = 1,
    /// Share groups (KIP-932).
    ShareGroups = 1,
    /// Users, ACLs and quotas.
    Security = 1,

    /// One flush of a shared journal makes the appends of many partitions durable.
    SharedJournal = 2,
    /// Tiered storage.
    TieredStorage = 2,
    /// Conditional appends.
    ConditionalAppends = 2,
    /// A group coordinator confirms that it still leads before it returns offsets.
    LeadershipProbes = 2,
    /// Links to a Kafka cluster, and mirrors of its topics.
    Adoption = 2,
    /// A broker reports its health to the others.
    HealthReports = 2,

    /// Restore points, and the generation of a restored cluster.
    RestorePoints = 3,
    /// New topics get the defaults that most brokers have registered.
    SharedDefaults = 3,
    /// In a new cluster, unset replication factors follow the number of brokers.
    ReplicationBySize = 3,
    /// The throttled rates of reassignments.
    ThrottledRates = 3,
    /// Leaders validate records against their schemas.
    SchemaValidation = 3,
    /// Delayed, ordered and dead-letter records of share groups.
    Queues = 3,
    /// A link leaves out the topics that match a pattern.
    LinkExclusions = 3,
    /// The metadata holds the offsets that the source deleted before a mirror copied them.
    MirrorGaps = 3,
    /// The metadata holds the writes that the source accepted after a promotion.
    StrayWrites = 3,
    /// The metadata holds the time at which the groups' offsets were last imported.
    OffsetImportTime = 3,
    /// A promotion claims its fences, so that no other broker lifts them.
    FenceClaims = 3,
    /// A fence includes an ACL that shows whether the link's user is a super user.
    FenceProbes = 3,

    /// The metadata holds the safety switches, such as ACLs and the schema registry.
    ClusterSwitches = 4,
    /// The finalization records that a cluster is new, so that its replication factors follow its size.
    RecordedSizing = 4,
    /// `broker.lost.timeout` changes while the brokers run, and a finalization can leave lost brokers out.
    LostBrokers = 4,
    /// Transaction coordinators remember their markers, so that a partition can restore a lost one.
    MarkerHistory = 4,
    /// Group coordinators store the id of each topic for which they have offsets.
    OffsetTopicIds = 4,
    /// Replicas tell each other of their next intact batch, so that corrupt records can be given up.
    GivingUpRecords = 4,
    /// Restore points pin their objects, a restore copies them, and one setting backs up all topics.
    Undo = 4,
    /// A user is deleted when the JAAS settings of no broker list it.
    JaasUsers = 4,
    /// ACLs match the groups of a token, and ranges of addresses.
    AclGroups = 4,
    /// `topic.rules` changes while the brokers run, and restores and administrators pass limits of new topics.
    TopicRules = 4,
    /// Queues know their topics, keep unfinished jobs, and store waiting ones apart from those in flight.
    SlowJobs = 4,
    /// One record stands for many transactional ids of a series.
    FoldedIds = 4,
    /// A key-value store begins above the tokens of a deleted one of its name.
    DeletedStores = 4,
    /// Topics list their derived settings. Also the keys and values of Kafka that earlier releases refuse.
    DerivedSettings = 4,
    /// Data brokers hold witnesses by default, and partitions that lack a witness get one.
    AutomaticWitnesses = 4,
    /// The metadata holds the stage of each topic's return to its source.
    ReturnStages = 4,
    /// The metadata holds the epoch below which an import adds no offset to a group.
    ImportFloor = 4,
    /// A promotion carries the source's transactional ids and open transactions.
    CarriedTransactions = 4,
    /// The metadata holds the ranges of the ids that schemas have had.
    SchemaIdRanges = 4,
    /// Another broker takes over the work of an executor whose clock is wrong.
    ClockVerdicts = 4,

    /// The keys of topics and groups that Kafka 4.4 has, and earlier releases refuse. Also changes at run time of
    /// the broker keys that earlier releases read only at their start.
    Kafka44Keys = 5,

    /// Streams groups (KIP-1071).
    StreamsGroups = 5,

    /// `leader.preferred.racks` and the `auto.rebalance.` keys as settings of the cluster. With one of them set, an
    /// earlier release would refuse every change of those settings.
    PlacementKeys = 5,
}

/// The feature level of this release, which is that of the table's last row. Release 0.1.0 reports no level, which
/// reads as 0.
///
/// No gate may compare with this level, since the next release raises it.
pub const FEATURE_LEVEL: u16 = Feature::ALL[Feature::ALL.len() - 1].level();

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::Membership;

    /// The features that each release has added, from 0.1.0 on.
    const RELEASED: [&str; 5] = [
        "",
        "DynamicMembership Operations Gossip RelayedRequests InternalTopicGrowth Compaction Transactions \
         ConsumerProtocol ShareGroups Security",
        "SharedJournal TieredStorage ConditionalAppends LeadershipProbes Adoption HealthReports",
        "RestorePoints SharedDefaults ReplicationBySize ThrottledRates SchemaValidation Queues LinkExclusions \
         MirrorGaps StrayWrites OffsetImportTime FenceClaims FenceProbes",
        "ClusterSwitches RecordedSizing LostBrokers MarkerHistory OffsetTopicIds GivingUpRecords Undo JaasUsers \
         AclGroups TopicRules SlowJobs FoldedIds DeletedStores DerivedSettings AutomaticWitnesses ReturnStages \
         ImportFloor CarriedTransactions SchemaIdRanges ClockVerdicts",
    ];

    #[test]
    fn a_released_level_supports_exactly_the_features_of_its_release_and_the_earlier_ones() {
        let mut expected = Vec::new();
        for (feature_level, added) in (0..).zip(RELEASED) {
            expected.extend(added.split_whitespace());
            let membership = Membership { feature_level, ..Membership::default() };
            let supported = Feature::ALL.iter().filter(|feature| membership.supports(**feature));
            let names: Vec<_> = supported.map(|feature| format!("{feature:?}")).collect();
            assert_eq!(names, expected, "level {feature_level}");
        }
    }

    #[test]
    fn the_levels_rise_in_steps_of_one_to_that_of_this_release() {
        let mut levels: Vec<u16> = Feature::ALL.iter().map(|feature| feature.level()).collect();
        levels.dedup();
        assert_eq!(levels, (1..=FEATURE_LEVEL).collect::<Vec<_>>());
    }
}
