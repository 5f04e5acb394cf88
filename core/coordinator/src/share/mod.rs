//! Share groups (KIP-932), whose members consume the same partitions and acknowledge single records.
//!
//! The group's coordinator owns the members and the delivery state. A partition's leader only reads the log, and asks
//! the coordinator which records it may deliver. `docs/design/groups.md` has the reasons.
//!
//! - `members` answers heartbeats and assigns partitions.
//! - `delivery` tracks the records of one partition that are in flight. `acquire` selects the records for a member,
//!   and `follow` follows the partition from the log of one `leader` to the next.
//! - `queue` adds the rules of job queues: `delayed` holds the jobs that are not due, and `keys` the order by key.
//!   `dead_letters` has the dead letters written.
//! - `pace` and `locks` have a queue's rules for workers. `parking` moves waiting jobs into the pages of `parked`, and
//!   `surplus` has the delayed jobs beyond the memory. `tending` counts and purges jobs.
//! - `exchange` answers the calls of partition leaders, whose wire format is in `codec`.
//! - `admin` describes, resets and deletes groups. `imported` takes over the state that is `carried` here.
//! - `record` is the format in the log, and `changes` writes and replays it.

mod acquire;
mod admin;
mod backlog;
mod carried;
mod changes;
mod codec;
mod dead_letters;
mod delayed;
mod delivery;
mod exchange;
mod follow;
mod imported;
mod keys;
mod leader;
mod lease;
mod locks;
mod members;
mod pace;
mod parked;
mod parking;
mod queue;
mod record;
mod relayed;
mod surplus;
mod tending;
#[cfg(test)]
mod tests;
mod work;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::{BrokerId, Instant, TopicPartition};

pub use dead_letters::{DeadJob, DeadLetterCall, DeadLetters};
pub use delivery::Cause;
pub(crate) use members::check_heartbeat;
pub use queue::QueueStats;
pub(crate) use record::ShareKey;
pub(crate) use work::Env;

use self::dead_letters::DeadLetterWriter;
use self::delivery::Delivery;
use self::record::MemberValue;
use self::work::{ShareContext, Usage};
use crate::memory::Charges;
use crate::state::SharePosition;
use crate::timers::Timers;

/// The share groups of one shard.
#[derive(Debug)]
pub(crate) struct ShareGroups {
    groups: BTreeMap<Arc<str>, ShareGroup>,
    timers: Timers<(Arc<str>, GroupDeadline)>,
    usage: Usage,
    dead_letter_writer: DeadLetterWriter,
}

/// A deadline of one group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum GroupDeadline {
    /// The session of this member ends.
    Session(Arc<str>),
    /// A lock, a back-off or a delay in this partition ends.
    Records(TopicPartition),
    /// The pause after a failed attempt to write this partition's dead letters ends.
    DeadLetters(TopicPartition),
    /// This broker's wait for this member ends.
    Wait(Arc<str>, BrokerId),
}

#[derive(Debug, Default)]
struct ShareGroup {
    id: Arc<str>,
    /// The group epoch. It rises whenever the assignment may have changed.
    epoch: i32,
    /// The hash of the subscribed topics' ids and partition counts at the start of the epoch.
    topics_hash: i64,
    /// The version of the cluster metadata with which `topics_hash` was last compared.
    compared_version: Option<i64>,
    is_queue: bool,
    /// A job has outlasted a lock, so no worker gets a buffer until this time.
    slow_until: Instant,
    members: BTreeMap<Arc<str>, Member>,
    partitions: BTreeMap<TopicPartition, Delivery>,
    /// The calls that wait for records, by member and calling broker.
    waits: BTreeMap<(Arc<str>, BrokerId), Wait>,
    /// `None` during the replay, and while the group handles a call.
    charges: Option<Charges>,
}

#[derive(Debug, Default)]
struct Member {
    value: MemberValue,
    /// The epoch of the member's last response. It is not stored, and only shown to administrators.
    epoch: i32,
    last_beat: Option<Instant>,
    pace: pace::Pace,
}

#[derive(Debug)]
struct Wait {
    token: u64,
    seen: BTreeMap<TopicPartition, SharePosition>,
}

impl ShareGroups {
    pub(crate) fn new() -> Self {
        let usage = Usage::default();
        let dead_letter_writer = DeadLetterWriter::default();
        Self { groups: BTreeMap::new(), timers: Timers::new(), usage, dead_letter_writer }
    }

    pub(crate) const fn queue_stats(&self) -> QueueStats {
        self.usage.queues
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.groups.contains_key(id)
    }

    /// The number of groups.
    pub(crate) fn len(&self) -> usize {
        self.groups.len()
    }

    /// The number of members of all groups.
    pub(crate) const fn members(&self) -> usize {
        self.usage.members
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.timers.next()
    }
}
