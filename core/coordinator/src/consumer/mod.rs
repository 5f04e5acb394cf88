//! Groups that use the consumer protocol (KIP-848), in which the coordinator assigns the partitions.
//!
//! - `changes` writes and replays the records, and keeps the indexes over them.
//! - `heartbeat` answers `ConsumerGroupHeartbeat`, and `classic` the requests of members with the classic protocol.
//! - `membership` adds and removes members, and `patterns` resolves their regular expressions.
//! - `hidden` keeps topics from members that may not describe them.
//! - `target` decides who is meant to own each partition, and `reconcile` moves one member towards that target.
//! - `offsets` checks who may commit, and `view` describes the group.

mod assignor;
mod changes;
mod classic;
mod heartbeat;
mod hidden;
mod membership;
mod migration;
mod offsets;
mod patterns;
mod reconcile;
mod target;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::TopicPartition;

pub(crate) use changes::Change;
pub(crate) use heartbeat::{check_heartbeat, member_of};
pub(crate) use hidden::may_describe_classic;
pub(crate) use migration::named_topics;

use crate::incremental::{Deadlines, FIRST_EPOCH, Ledger};
use crate::record::{ConsumerKey, ConsumerMember, CurrentValue, EpochValue, Partitions, PatternValue, Subscription};

/// The protocol type of Kafka's consumers. The coordinator parses member metadata only for this type.
pub(crate) const CONSUMER: &str = "consumer";

/// The members and assignments of a group that uses the consumer protocol. Its offsets are stored outside.
///
/// Each kind of record has a field of its own, and replaying a record changes no other kind. The records may therefore
/// be replayed in any order that compaction leaves.
///
/// Invariants: `epoch >= target_epoch >= current[m].epoch` for each member `m`; `epoch = target_epoch` without members;
/// `members` and `current` have the same keys, which include those of `targets`.
#[derive(Debug)]
pub(crate) struct ConsumerGroup {
    id: Arc<str>,
    /// The group epoch, with the hash of the subscribed topics. It rises whenever a new assignment is needed.
    epoch: EpochValue,
    /// The group epoch for which `targets` was computed, with the time of that computation.
    target_epoch: EpochValue,
    members: BTreeMap<Arc<str>, ConsumerMember>,
    targets: BTreeMap<Arc<str>, Partitions>,
    current: BTreeMap<Arc<str>, CurrentValue>,
    patterns: BTreeMap<Arc<str>, PatternValue>,

    records: Ledger<ConsumerKey>,
    /// The member that owns each partition, or still has to give it up.
    owners: BTreeMap<TopicPartition, Arc<str>>,
    /// The member ids of static members by instance id.
    statics: BTreeMap<Arc<str>, Arc<str>>,
    /// The number of members with each subscription.
    subscriptions: BTreeMap<Subscription, usize>,
    /// The number of members that use the classic protocol.
    classic_members: usize,
    /// The number of classic members that support each protocol.
    supported: BTreeMap<Arc<str>, usize>,

    /// The version of the cluster metadata with which the subscribed topics were last compared.
    compared_version: Option<i64>,
    /// The group epoch whose assignment was too large for the shard's memory limit, and has been logged as such.
    refused_epoch: Option<i32>,
    searches: patterns::Searches,
    /// For each member with a pattern: the matches that it may not describe. It is empty while ACLs are off.
    hidden: BTreeMap<Arc<str>, hidden::HiddenTopics>,
    /// The epoch in the last accepted heartbeat of each member.
    heard: BTreeMap<Arc<str>, i32>,
    deadlines: Deadlines,
}

impl ConsumerGroup {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            records: Ledger::new(id.clone()),
            id,
            epoch: FIRST_EPOCH,
            target_epoch: FIRST_EPOCH,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            current: BTreeMap::new(),
            patterns: BTreeMap::new(),
            owners: BTreeMap::new(),
            statics: BTreeMap::new(),
            subscriptions: BTreeMap::new(),
            classic_members: 0,
            supported: BTreeMap::new(),
            compared_version: None,
            refused_epoch: None,
            searches: patterns::Searches::default(),
            hidden: BTreeMap::new(),
            heard: BTreeMap::new(),
            deadlines: Deadlines::new(),
        }
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }
}
