//! The context in which a share group handles a request or a deadline.

use std::sync::Arc;

use millrace_types::Now;

use super::GroupDeadline;
use super::dead_letters::DeadLetterWriter;
use super::queue::{QueueStats, Rules};
use crate::catalog::Catalog;
use crate::config::{GroupConfig, ShareSettings};
use crate::outcome::Outcome;
use crate::state::DelayCapacity;
use crate::timers::Timers;

/// The limit of a partition's records in flight while the shard's records are at their size limit.
const LOCKS_WITHOUT_ROOM: i64 = 100;

/// The resources that all share groups of a shard use. They have the same limits as the shard's other groups, but are
/// counted apart from them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) members: usize,
    pub(super) partitions: usize,
    /// The size of the live records of members and partitions.
    pub(super) bytes: usize,
    pub(super) queues: QueueStats,
}

/// The surroundings of one call to [`ShareGroups`](super::ShareGroups).
pub(crate) struct Env<'a> {
    pub(crate) now: Now,
    pub(crate) config: &'a GroupConfig,
    pub(crate) catalog: &'a dyn Catalog,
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
    pub(super) delay_capacity: DelayCapacity,
}

impl ShareContext<'_, '_> {
    /// The rules of this step.
    pub(super) fn rules(&self) -> Rules {
        let (has_capacity, max_locks) = (self.usage.bytes < self.env.config.max_live_bytes, self.settings.max_locks);
        let max_locks = if has_capacity { max_locks } else { max_locks.min(LOCKS_WITHOUT_ROOM) };
        let (settings, version) = (ShareSettings { max_locks, ..self.settings }, self.env.catalog.version());
        Rules { now: self.env.now, settings, version, delay_capacity: self.delay_capacity }
    }
}
