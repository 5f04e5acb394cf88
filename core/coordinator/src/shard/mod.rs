//! The groups of one partition of `__consumer_offsets`.

mod checkpoint;
mod consumer;
#[cfg(test)]
mod consumer_tests;
mod due;
mod import;
mod limits;
mod replaced;
mod replay;
mod requests;
mod share;
mod streams;
#[cfg(test)]
mod tests;
mod topic_ids;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::{Instant, Now};

pub use checkpoint::CheckpointCursor;
pub use replay::ReplayError;

use crate::catalog::{Catalog, NoTopics};
use crate::config::GroupConfig;
use crate::group::{Group, GroupContext, Timer, Usage};
use crate::member_id::MemberIds;
use crate::outcome::Outcome;
use crate::share::ShareGroups;
use crate::state::GroupState;
use crate::timers::Timers;

/// The groups of one partition of `__consumer_offsets`. The crate documentation describes how a caller must drive the
/// shard.
#[derive(Debug)]
pub struct GroupShard {
    config: GroupConfig,
    catalog: Arc<dyn Catalog>,
    ids: MemberIds,
    groups: BTreeMap<Arc<str>, Group>,
    /// The share groups. Their ids differ from those in `groups`.
    shares: ShareGroups,
    timers: Timers<Timer>,
    /// The total resource usage of all groups in the shard.
    usage: Usage,
    /// The group at which the search for expired offsets continues.
    expiry_from: Option<Arc<str>>,
    /// The milliseconds by which the wall clock may be ahead.
    clock_doubt: i64,
    /// The newest epoch for which the imports were listed. An older import may add no offset (rule E10).
    listed_in: u64,
    /// The metadata's import floor, as this shard's log has it.
    stored_floor: u64,
    transactions: transactions::Transactions,
    /// The topics to which the offsets belong, by name.
    topic_ids: BTreeMap<Arc<str>, topic_ids::KnownTopic>,
}

impl GroupShard {
    /// Creates an empty shard. Member ids are derived from `seed`, so the seed must differ each time the shard is
    /// loaded.
    #[must_use]
    pub fn new(config: GroupConfig, seed: u64) -> Self {
        Self {
            config,
            catalog: Arc::new(NoTopics),
            ids: MemberIds::new(seed),
            groups: BTreeMap::new(),
            shares: ShareGroups::new(),
            timers: Timers::new(),
            usage: Usage::default(),
            expiry_from: None,
            clock_doubt: 0,
            listed_in: 0,
            stored_floor: 0,
            transactions: transactions::Transactions::default(),
            topic_ids: BTreeMap::new(),
        }
    }

    /// Changes the limit of a record's size, key and value together.
    pub fn set_max_record_bytes(&mut self, bytes: usize) {
        self.config.max_record_bytes = bytes;
    }

    /// When [`GroupShard::on_timer`] must be called; [`Instant::NEVER`] if no timer is set.
    #[must_use]
    pub fn next_deadline(&self) -> Instant {
        self.timers.next().min(self.shares.next_deadline())
    }

    /// The number of groups.
    #[must_use]
    pub fn len(&self) -> usize {
        self.groups.len() + self.shares.len()
    }

    /// Whether there are no groups.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of members across all groups, plus member ids that were handed out but not yet used to join.
    #[must_use]
    pub fn members(&self) -> usize {
        self.usage.members + self.shares.members()
    }

    /// The number of committed offsets of all groups.
    #[must_use]
    pub fn offsets(&self) -> usize {
        self.usage.offsets
    }

    /// Calls `act` on the group `id`, updates the shard's usage, and removes the group if `act` left it without any
    /// state. Returns `None` if the group does not exist.
    fn with_group<R>(
        &mut self,
        now: Now,
        id: &str,
        out: &mut Outcome,
        act: impl FnOnce(&mut Group, &mut GroupContext<'_>) -> R,
    ) -> Option<R> {
        let group = self.groups.get_mut(id)?;
        let before = group.usage();
        let first = out.records.len();
        let had_member_epochs = group.has_member_epochs();
        let config = &self.config;
        let catalog = &*self.catalog;
        let charges = config.pools.renew(group.charges.take(), catalog.version(), || catalog.group_owner(id));
        let account = charges.members.account();
        let allowance = charges.allowance(before.offsets);
        let timers = &mut self.timers;
        let result = act(group, &mut GroupContext { now, config, catalog, account, allowance, timers, out });
        group.charge(charges);
        if (had_member_epochs || group.has_member_epochs()) && out.records.len() > first + 1 {
            out.atomic.push(first..out.records.len());
        }
        self.usage.change(before, group.usage());
        debug_assert_ne!(group.state(), GroupState::Dead, "dead groups are removed");
        if group.is_unused() {
            self.groups.remove(id);
        }
        Some(result)
    }
}
