//! The context in which a share group handles a request or a deadline.

use std::sync::Arc;

use millrace_pools::Account;
use millrace_types::Now;

use super::dead_letters::DeadLetterWriter;
use super::queue::{QueueStats, Rules};
use super::{GroupDeadline, ShareGroup, ShareGroups};
use crate::catalog::Catalog;
use crate::config::{GroupConfig, ShareSettings};
use crate::memory::Charges;
use crate::outcome::Outcome;
use crate::state::DelayCapacity;
use crate::timers::Timers;

/// The limit of a partition's records in flight while its owner is short of memory.
const LOCKS_WITHOUT_ROOM: i64 = 100;

/// The memory of a group without its name, and of a partition without its records.
pub(super) const GROUP_BYTES: usize = 6_144;
pub(super) const PARTITION_BYTES: usize = 1_024;

/// The totals of all share groups of a shard.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) members: usize,
    /// The memory of the members and of the records in flight.
    pub(super) bytes: usize,
    pub(super) queues: QueueStats,
}

/// The surroundings of one call to [`ShareGroups`](super::ShareGroups).
pub(crate) struct Env<'a> {
    pub(crate) now: Now,
    pub(crate) config: &'a GroupConfig,
    pub(crate) catalog: &'a dyn Catalog,
    /// Whether the call takes over stored offsets, which need no room.
    pub(crate) is_import: bool,
    pub(crate) out: &'a mut Outcome,
}

/// The context in which one group handles one request or deadline.
pub(super) struct ShareContext<'a, 'b> {
    pub(super) env: &'a mut Env<'b>,
    /// The broker's settings, changed by the group's own configuration.
    pub(super) settings: ShareSettings,
    pub(super) timers: &'a mut Timers<(Arc<str>, GroupDeadline)>,
    pub(super) usage: &'a mut Usage,
    pub(super) dead_letter_writer: &'a mut DeadLetterWriter,
    pub(super) charges: Charges,
    /// Other coordinators change the pools at any time, so one step reads them once.
    rules: Rules,
}

impl ShareContext<'_, '_> {
    /// The rules of this step.
    pub(super) const fn rules(&self) -> Rules {
        self.rules
    }
}

fn rules(env: &Env<'_>, mut settings: ShareSettings, charges: &Charges) -> Rules {
    let members = charges.members.account();
    let delayed = charges.delayed.account();
    // Records in flight leave the last room to new members.
    if members.room() <= members.held() / 8 {
        settings.max_locks = settings.max_locks.min(LOCKS_WITHOUT_ROOM);
    }
    let size = delayed.pool().size();
    let excess = delayed.held().saturating_sub(size);
    let reserve = (size / 4).max(1 << 20);
    let spares_small_queues = excess < reserve;
    let is_tight = excess >= reserve / 2;
    let version = env.catalog.version();
    let delay_capacity = delay_capacity(delayed);
    // Parked jobs leave the last room to delayed ones, whose producers would be refused.
    let may_park = delayed.room() > delayed.held() / 8 || delayed.pool().used() < size - size / 8;
    Rules { now: env.now, settings, version, delay_capacity, spares_small_queues, is_tight, may_park }
}

/// An owner without room gets no new jobs. Those on their way still fit until the whole pool is in use.
fn delay_capacity(account: &Account) -> DelayCapacity {
    match account.room() {
        0 if account.pool().used() >= account.pool().size() => DelayCapacity::Full,
        0 => DelayCapacity::Scarce,
        _ => DelayCapacity::Ample,
    }
}

impl ShareGroups {
    /// Calls `act` on the group `id`, and charges the changes to its owner. Returns `None` if the group does not exist.
    pub(super) fn with_group<R>(
        &mut self,
        id: &str,
        env: &mut Env<'_>,
        act: impl FnOnce(&mut ShareGroup, &mut ShareContext<'_, '_>) -> R,
    ) -> Option<R> {
        let Self { groups, timers, usage, dead_letter_writer } = self;
        let group = groups.get_mut(id)?;
        let catalog = env.catalog;
        let settings = catalog.share_settings(id, env.config.share);
        group.is_queue = settings.is_queue;
        let charges = env.config.pools.renew(group.charges.take(), catalog.version(), || catalog.group_owner(id));
        let rules = rules(env, settings, &charges);
        let bytes = usage.bytes;
        let delayed = usage.queues.delayed_bytes;
        let mut work = ShareContext { env, settings, timers, usage, dead_letter_writer, charges, rules };
        let result = act(group, &mut work);
        let ShareContext { usage, mut charges, .. } = work;
        charges.stored.set(GROUP_BYTES + id.len() + group.partitions.len() * PARTITION_BYTES);
        charges.members.set(charges.members.amount() + usage.bytes - bytes);
        charges.delayed.set(charges.delayed.amount() + usage.queues.delayed_bytes - delayed);
        if usage.queues.delayed_bytes > delayed && charges.delayed.account().room() == 0 {
            // The leaders refuse the next jobs, but they may be other brokers.
            charges.delayed.account().refuse();
        }
        group.charges = Some(charges);
        Some(result)
    }
}
