//! The context that a group gets for each call, and the accounting of each group's resource usage.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_pools::{Account, Full};
use millrace_types::Now;

use crate::catalog::Catalog;
use crate::config::GroupConfig;
use crate::outcome::{Outcome, Record};
use crate::response::GroupResponse;
use crate::timers::Timers;

/// The timers of a `GroupShard` and its groups.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// A member's session has expired, or an id that was handed out was not used to join in time. Holds the group id
    /// and the member id.
    Session(Arc<str>, Arc<str>),
    /// The deadline for a group's members to send `JoinGroup` has passed.
    Join(Arc<str>),
    /// The deadline for a group's members to send `SyncGroup` has passed.
    Sync(Arc<str>),
    /// In this consumer group or streams group, the session or the rebalance timeout of a member has expired.
    Members(Arc<str>),
    /// The next slice of this group's search for the topics that match a pattern is due.
    Patterns(Arc<str>),
    /// The periodic check for expired offsets is due.
    Expiry,
}

/// The size of a group, from which its memory is estimated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Usage {
    /// The number of members, plus member ids that were handed out but not yet used to join.
    pub(crate) members: usize,
    /// Bytes of the members' names, metadata and assignments, including the group's name for each member.
    pub(crate) member_bytes: usize,
    /// The number of groups that use the consumer protocol.
    pub(crate) consumer_groups: usize,
    /// The number of streams groups.
    pub(crate) streams_groups: usize,
    /// Committed offsets.
    pub(crate) offsets: usize,
    /// Bytes of the group's live records in the log.
    pub(crate) record_bytes: usize,
    /// Bytes of the offsets of open transactions.
    pub(crate) staged_bytes: usize,
}

impl Usage {
    /// Updates `self`, the total over all groups, after one group's usage has changed from `before` to `after`.
    pub(crate) fn change(&mut self, before: Self, after: Self) {
        debug_assert!(
            self.members >= before.members && self.record_bytes >= before.record_bytes,
            "the sum includes the group"
        );
        self.members = self.members - before.members + after.members;
        self.member_bytes = self.member_bytes - before.member_bytes + after.member_bytes;
        self.consumer_groups = self.consumer_groups - before.consumer_groups + after.consumer_groups;
        self.streams_groups = self.streams_groups - before.streams_groups + after.streams_groups;
        self.offsets = self.offsets - before.offsets + after.offsets;
        self.record_bytes = self.record_bytes - before.record_bytes + after.record_bytes;
        self.staged_bytes = self.staged_bytes - before.staged_bytes + after.staged_bytes;
    }
}

/// The context that a shard passes to a group for one call: the current time, the settings, the timers and the outcome
/// to fill in.
#[derive(Debug)]
pub(crate) struct GroupContext<'a> {
    pub(crate) now: Now,
    pub(crate) config: &'a GroupConfig,
    pub(crate) catalog: &'a dyn Catalog,
    /// The owner's account for members. The changes of this call are charged at its end.
    pub(crate) account: &'a Account,
    /// The part of those changes that needs no room.
    pub(crate) allowance: usize,
    pub(crate) timers: &'a mut Timers<Timer>,
    pub(crate) out: &'a mut Outcome,
}

impl GroupContext<'_> {
    /// Checks that the group's members may grow by `bytes`.
    pub(crate) fn check_room(&self, bytes: usize) -> Result<(), Full> {
        crate::memory::check_room(self.account, bytes.saturating_sub(self.allowance))
    }

    pub(crate) fn set_timer(&mut self, timer: Timer, delay: Duration) {
        self.timers.set(timer, self.now.instant.after(delay));
    }

    pub(crate) fn cancel(&mut self, timer: &Timer) {
        self.timers.cancel(timer);
    }

    pub(crate) fn reply(&mut self, token: u64, response: GroupResponse) {
        self.out.reply(token, response);
    }

    pub(crate) fn append(&mut self, key: Bytes, value: Option<Bytes>) {
        self.out.records.push(Record { key, value });
    }
}
