//! Streams groups (KIP-1071), in which the coordinator assigns the tasks of a Kafka Streams application.
//!
//! - `topology` checks the application's structure, and `layout` derives its tasks and internal topics.
//! - `heartbeat` answers `StreamsGroupHeartbeat`, and `membership` adds and removes members.
//! - `target` decides who is meant to run each task, with the `assignor`, and `reconcile` moves one member there.
//! - `record` has the format of the records, and `changes` writes and replays them.
//! - `offsets` checks who may commit, and `view` describes the group and its endpoints.

mod assignor;
mod changes;
mod heartbeat;
mod layout;
mod membership;
mod offsets;
mod reconcile;
mod record;
mod target;
mod topology;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_types::Instant;

pub(crate) use changes::Change;
pub(crate) use heartbeat::check_heartbeat;
pub(crate) use record::StreamsKey;

use self::layout::Layout;
use self::record::GroupEpoch;
use crate::config::StreamsSettings;
use crate::current::Current;
use crate::incremental::{Deadlines, FIRST_EPOCH, Ledger};
use crate::record::EpochValue;
use crate::streams::{StreamsMember, Task, Topology};
use crate::work::GroupContext;

/// The protocol type with which streams groups are listed.
pub(crate) const STREAMS: &str = "streams";

/// The topology, members and assignments of a streams group. Its offsets are stored outside.
///
/// Each kind of record has a field of its own, so the records may be replayed in any order that compaction leaves.
///
/// Invariants: `epoch >= target_epoch >= current[m].epoch` for each member `m`; `epoch = target_epoch` without members;
/// `members` and `current` have the same keys, which include those of `targets`; a group with members has a topology;
/// `holders = {(t, m) : t ∈ current[m].owned()}`.
#[derive(Debug)]
pub(crate) struct StreamsGroup {
    id: Arc<str>,
    /// The group epoch, with the inputs of the assignor that are not members.
    epoch: GroupEpoch,
    /// The group epoch for which `targets` was computed, with the time of that computation.
    target_epoch: EpochValue,
    topology: Option<Topology>,
    members: BTreeMap<Arc<str>, StreamsMember>,
    targets: BTreeMap<Arc<str>, BTreeSet<Task>>,
    current: BTreeMap<Arc<str>, Current<Task>>,

    records: Ledger<StreamsKey>,
    /// The result of [`Topology::memory`].
    topology_memory: usize,
    /// Each task with the members that run it, or still have to give it up.
    holders: BTreeSet<(Task, Arc<str>)>,
    /// The member ids of static members by instance id.
    statics: BTreeMap<Arc<str>, Arc<str>>,

    /// The topology's tasks and internal topics; `None` until the first heartbeat after a load.
    layout: Option<Layout>,
    /// The version of the cluster metadata with which `layout` was last compared.
    compared_version: Option<i64>,
    /// The group epoch whose assignment was too large, and has been logged as such.
    refused_epoch: Option<i32>,
    /// The end of the initial delay, in which a previously empty group waits for more members.
    delayed_until: Option<Instant>,
    /// The member that has asked all members to shut down. The request ends when the group is empty.
    shutdown_by: Option<Arc<str>>,
    /// Changes whenever the partitions behind the members' endpoints do.
    endpoint_epoch: i32,
    /// The epoch in the last accepted heartbeat of each member.
    heard: BTreeMap<Arc<str>, i32>,
    deadlines: Deadlines,
}

impl StreamsGroup {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            records: Ledger::new(id.clone()),
            id,
            epoch: GroupEpoch::FIRST,
            target_epoch: FIRST_EPOCH,
            topology: None,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            current: BTreeMap::new(),
            topology_memory: 0,
            holders: BTreeSet::new(),
            statics: BTreeMap::new(),
            layout: None,
            compared_version: None,
            refused_epoch: None,
            delayed_until: None,
            shutdown_by: None,
            endpoint_epoch: 0,
            heard: BTreeMap::new(),
            deadlines: Deadlines::new(),
        }
    }

    pub(crate) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    pub(crate) const fn has_topology(&self) -> bool {
        self.topology.is_some()
    }

    fn settings(&self, work: &GroupContext<'_>) -> StreamsSettings {
        work.catalog.streams_settings(&self.id, work.config.streams)
    }
}
