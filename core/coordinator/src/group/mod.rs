//! A consumer group: its members, their rebalance, and the committed offsets.
//!
//! - `membership` adds and removes members, and `rebalance` changes the state of the group.
//! - `join`, `sync`, `leave`, `heartbeat`, `commit` and `offsets` answer requests.
//! - `durable` writes and reads the group's records.
//! - `convert` switches between the classic protocol and the consumer protocol (KIP-848).
//! - `streams` switches between the classic protocol and that of streams groups (KIP-1071).

mod commit;
mod convert;
mod durable;
mod expiry;
mod heartbeat;
mod imported;
mod join;
mod leave;
mod member;
mod membership;
mod memory;
mod offsets;
mod rebalance;
mod replaced;
mod staged;
mod streams;
mod sync;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_types::Timestamp;

pub(crate) use member::{Member, join_bytes};
pub(crate) use membership::{refuse_join, refuse_sync};
pub(crate) use replaced::subscribes_to_replaced;
pub(crate) use staged::{StagedOffset, staged_bytes};

pub(crate) use crate::work::{GroupContext, Timer, Usage};

use crate::consumer::{CONSUMER, ConsumerGroup};
use crate::memory::Charges;
use crate::record::OffsetValue;
use crate::state::GroupState;
use crate::streams_group::StreamsGroup;

/// A consumer group.
///
/// Invariants: `leader ∈ members` unless there are no members; `awaiting_join = |{m : m.join}|`;
/// `supported[p] = |{m : m supports p}|`; `statics = {(m.instance_id, m.id)}`; `pending ∩ members = ∅`;
/// `unsynced ⊆ members`; the group is Empty only without members;
/// `usage.member_bytes = Σ{m.bytes + |id| : m ∈ members} + Σ{|p| + |id| : p ∈ pending}`.
#[derive(Debug)]
pub(crate) struct Group {
    id: Arc<str>,
    state: GroupState,
    /// When the group entered its current state; `None` if the time was not recorded.
    state_since: Option<Timestamp>,
    generation: i32,
    protocol_type: Option<Arc<str>>,
    protocol: Option<Arc<str>>,
    leader: Option<Arc<str>>,
    members: BTreeMap<Arc<str>, Member>,
    /// The member ids of static members by instance id.
    statics: BTreeMap<Arc<str>, Arc<str>>,
    /// The member ids that were handed out with `MEMBER_ID_REQUIRED`, but not yet used to join (KIP-394).
    pending: BTreeSet<Arc<str>>,
    /// The members of this generation that have not asked for their assignment yet.
    unsynced: BTreeSet<Arc<str>>,
    /// The number of members that support each protocol.
    supported: BTreeMap<Arc<str>, usize>,
    /// The number of members whose `JoinGroup` waits for the rebalance.
    awaiting_join: usize,
    /// The initial delay in which a previously empty group waits for more members. Set only in PreparingRebalance.
    initial: Option<InitialDelay>,
    /// Whether the last rebalance has removed a member that had not joined again in time.
    has_removed_late_member: bool,
    offsets: BTreeMap<Arc<str>, BTreeMap<i32, OffsetValue>>,
    staged: staged::StagedOffsets,
    /// The value of the group's latest metadata record, if it has one.
    persisted: Option<Bytes>,
    /// Set while the group uses the consumer protocol. The fields of the classic protocol are then those of an empty
    /// group without a metadata record.
    consumer: Option<Box<ConsumerGroup>>,
    /// Set while the group is a streams group. The classic fields are then empty too, and `consumer` is `None`.
    streams: Option<Box<StreamsGroup>>,
    /// Whether the members were restored from a record that was written before their rebalance.
    is_unassigned: bool,
    /// Whether this coordinator has stored a commit. As in Kafka, the group then outlasts its last offset, until it is
    /// deleted or the next scan for expired offsets finds it.
    has_served_commit: bool,
    usage: Usage,
    /// `None` while the shard changes the group.
    pub(crate) charges: Option<Charges>,
}

/// The initial rebalance delay, during which a previously empty group waits for more members (KIP-134).
#[derive(Debug, Clone, Copy)]
struct InitialDelay {
    /// The length of the current wait. The group may wait several times in a row.
    delay: Duration,
    /// The time that is left for further waits after the current one.
    remaining: Duration,
    /// Whether a member has joined during the current wait. If so, the group waits again, for at most `remaining`.
    extended: bool,
}

impl Group {
    pub(crate) fn new(id: Arc<str>) -> Self {
        Self {
            id,
            state: GroupState::Empty,
            state_since: None,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            statics: BTreeMap::new(),
            pending: BTreeSet::new(),
            unsynced: BTreeSet::new(),
            supported: BTreeMap::new(),
            awaiting_join: 0,
            initial: None,
            has_removed_late_member: false,
            offsets: BTreeMap::new(),
            staged: BTreeMap::new(),
            persisted: None,
            consumer: None,
            streams: None,
            is_unassigned: false,
            has_served_commit: false,
            usage: Usage::default(),
            charges: None,
        }
    }

    pub(crate) fn state(&self) -> GroupState {
        self.state
    }

    pub(crate) fn usage(&self) -> Usage {
        let mut usage = self.usage;
        usage.change(Usage::default(), self.consumer().map(ConsumerGroup::usage).unwrap_or_default());
        usage.change(Usage::default(), self.streams().map(StreamsGroup::usage).unwrap_or_default());
        usage
    }

    /// Whether the group holds no state, so that it can be removed without any client noticing.
    pub(crate) fn is_unused(&self) -> bool {
        self.state == GroupState::Empty
            && !self.has_served_commit
            && self.pending.is_empty()
            && self.offsets.is_empty()
            && self.staged.is_empty()
            && self.persisted.is_none()
            && !self.consumer().is_some_and(ConsumerGroup::is_stored)
            && !self.streams().is_some_and(StreamsGroup::is_stored)
    }
}
