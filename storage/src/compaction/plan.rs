//! Decides when a pass is due, which segments it takes, and which of them it merges.
//!
//! - A record is *dirty* if it lies at or above the *cleaned offset*, up to which this replica has compacted its log.
//! - Older records may have been removed in favour of those below the *compared offset*, by this replica or by one
//!   whose log it has copied.
//! - The *delete horizon* of a tombstone or transaction marker is the time from which a pass may remove it. An earlier
//!   pass has written that time into its batch (compaction K8).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_protocol::RecordIter;
use millrace_types::{Offset, Timestamp, TopicPartition};

use crate::config::{CompactionConfig, LogConfig};
use crate::epoch_cache::EpochCache;
use crate::index::NO_MAX;
use crate::producer_state::ProducerLimits;
use crate::segment::Segment;
use crate::segment_lock::Permit;
use crate::view::LogView;
use crate::wal::CompactionState;

/// Maximum number of segments that are merged into one. All of them are mapped at once during the swap.
const MAX_GROUP: usize = 128;
/// The share of dirty bytes at which a pass is due on a full disk.
const FULL_DISK_RATIO: f64 = 0.05;

/// The work that a pass has left for a later one. It tells when that pass can achieve something.
///
/// The tombstones and markers that stay fall into three classes, by the event that they await besides their delete
/// horizon: `free`, `limited` and `last`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Backlog {
    /// The earliest delete horizon of all tombstones and markers that stay.
    pub(crate) horizon: Option<Timestamp>,
    /// The earliest delete horizon of those that are free to go at their horizon.
    free: Option<Timestamp>,
    /// Those at or above the removal limit must also wait until that limit has passed them. This is their earliest
    /// delete horizon and their lowest offset.
    limited: Option<(Timestamp, Offset)>,
    /// The log's last record must also wait until another one follows it. This is its delete horizon and its end
    /// offset.
    last: Option<(Timestamp, Offset)>,
    /// Whether the key map was full before the last dirty record.
    pub(crate) has_more: bool,
    /// Whether the latest pass has not got through all its segments.
    pub(crate) has_failed: bool,
}

impl Backlog {
    /// The backlog of a log of which only the durable state is known.
    pub(crate) fn of(state: &CompactionState) -> Self {
        Self { horizon: state.horizon, free: state.horizon, ..Self::default() }
    }

    /// Adds the tombstone or marker at `offset`. `is_last` tells whether it is the last record of the log.
    pub(super) fn add(&mut self, horizon: Timestamp, offset: Offset, is_last: bool, plan: &Plan) {
        let earliest = |known: Option<Timestamp>| Some(known.map_or(horizon, |known| known.min(horizon)));
        self.horizon = earliest(self.horizon);
        if is_last {
            self.last = Some((horizon, plan.dirty.end));
        } else if offset >= plan.removal_limit {
            let (earliest, lowest) = self.limited.unwrap_or((horizon, offset));
            self.limited = Some((earliest.min(horizon), lowest));
        } else {
            self.free = earliest(self.free);
        }
    }

    pub(super) const fn with_more(self, has_more: bool) -> Self {
        Self { has_more, ..self }
    }

    fn is_due(&self, plan: &Plan, now: Timestamp) -> bool {
        self.has_more
            || (self.free.is_some_and(|horizon| horizon <= now) && plan.removal_limit > 0)
            || self.limited.is_some_and(|(horizon, offset)| horizon <= now && offset < plan.removal_limit)
            || self.last.is_some_and(|(horizon, end)| horizon <= now && end < plan.stable)
    }
}

/// The inputs of a pass, fixed when it begins.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) partition: TopicPartition,
    pub(crate) permit: Permit,
    pub(super) view: LogView,
    pub(super) epochs: EpochCache,
    pub(super) config: CompactionConfig,
    /// The segments of the pass, from the start of the log.
    pub(super) segments: Vec<Arc<Segment>>,
    /// The log start offset. It may lie inside the first segment.
    pub(super) start: Offset,
    /// Transaction markers below this offset may have been removed.
    pub(crate) markers_from: Offset,
    /// The offsets of `segments` that are not compacted yet.
    pub(super) dirty: Range<Offset>,
    /// The end of the records that every consumer may read, even after a power loss.
    stable: Offset,
    /// Tombstones and markers at or above this offset stay, because another replica has yet to fetch them.
    pub(crate) removal_limit: Offset,
    /// The milliseconds by which the time of a step may be ahead (rule V10).
    pub(crate) clock_doubt: i64,
    pub(super) segment_bytes: u64,
    /// If segments are also deleted by their age: the length of the periods within which they may be merged.
    period_ms: Option<i64>,
    pub(super) max_decompressed: usize,
    pub(super) producer_limits: ProducerLimits,
    pub(super) producer_expiration_ms: i64,
}

impl Plan {
    /// Plans a pass over the log `view`, which is compacted below `cleaned`. Its records below `flushed` are durable,
    /// and so are their markers. Returns `None` if the log is not a compacted one, or if no segment can be taken now.
    pub(crate) fn new(
        partition: TopicPartition,
        view: LogView,
        permit: Permit,
        log_config: &LogConfig,
        cleaned: Offset,
        flushed: Offset,
        now: Timestamp,
    ) -> Option<Self> {
        let config = log_config.compaction?;
        let start = view.log_start();
        let stable = stable_end(&view).min(flushed).min(tiered_end(&view, log_config));
        let is_old = |segment: &Segment| {
            config.min_lag_ms == 0 || segment.content().read().max_timestamp() <= now.saturating_sub(config.min_lag_ms)
        };
        let is_taken = |segment: &Arc<Segment>| {
            let is_final = segment.is_sealed() && segment.used() > 0 && segment.next() <= stable;
            is_final && (segment.next() <= cleaned || is_old(segment))
        };
        let in_log = view.segments().into_iter().filter(|segment| segment.next() > start);
        let segments: Vec<_> = in_log.take_while(is_taken).collect();
        let end = segments.last()?.next();
        let segment_bytes = permit.home().cap(log_config.segment_limit());
        (cleaned <= end).then(|| Self {
            partition,
            permit,
            epochs: view.epochs(),
            view,
            config,
            segments,
            start,
            markers_from: 0,
            dirty: cleaned.max(start)..end,
            stable,
            removal_limit: 0,
            clock_doubt: 0,
            segment_bytes,
            period_ms: (log_config.retention_ms >= 0).then_some(log_config.segment_ms.max(1)),
            max_decompressed: RecordIter::affordable(RecordIter::MAX_DECOMPRESSED.max(log_config.max_message_bytes)),
            producer_limits: ProducerLimits::of(log_config),
            producer_expiration_ms: log_config.producer_expiration_ms,
        })
    }

    /// Whether the pass is worth running now (compaction K16).
    pub(crate) fn is_due(&self, state: &CompactionState, backlog: &Backlog, now: Timestamp) -> bool {
        self.is_dirty_due(state, now) || backlog.is_due(self, now)
    }

    /// Leaves the dirty segments out if the pass is due only for a delete horizon. Their tombstones would get the next
    /// horizon, and so a trickle of deletions would have the whole log read again and again.
    pub(crate) fn skip_dirty_unless_due(&mut self, state: &CompactionState, backlog: &Backlog, now: Timestamp) {
        let is_unfinished = backlog.has_more || backlog.has_failed;
        if backlog.is_due(self, now)
            && !is_unfinished
            && !self.is_dirty_due(state, now)
            && let Some(last) = self.segments.iter().position(|segment| segment.next() == self.dirty.start)
        {
            self.segments.truncate(last + 1);
            self.dirty.end = self.dirty.start;
        }
    }

    fn is_dirty_due(&self, state: &CompactionState, now: Timestamp) -> bool {
        let dirty = || self.segments.iter().filter(|segment| segment.next() > self.dirty.start);
        let dirty_bytes = size(dirty());
        let all_bytes = size(self.segments.iter());
        // A full disk caps `min.cleanable.dirty.ratio`, so that passes come sooner.
        let ratio_cap = if self.permit.home().is_disk_full() { FULL_DISK_RATIO } else { 1.0 };
        #[allow(clippy::cast_precision_loss, reason = "the ratio need not be exact")]
        let reaches_ratio = dirty_bytes as f64 >= self.config.min_dirty_ratio.min(ratio_cap) * all_bytes as f64;
        let is_overdue = self.oldest_dirty().is_some_and(|oldest| now.saturating_sub(oldest) > self.config.max_lag_ms);
        // The compared offset lies above the cleaned one if a pass was interrupted, or if this follower has taken over
        // its leader's compared offset. The pass waits until it can reach that offset, so that one pass is enough.
        let was_interrupted = state.compared > self.dirty.start && self.dirty.end >= state.compared;
        dirty_bytes > 0 && (reaches_ratio || is_overdue || was_interrupted)
    }

    /// The timestamp of the oldest dirty record. After a restart the first timestamp of a segment is unknown, so its
    /// records count from the newest one of the previous segment. Otherwise each restart would cost a whole pass.
    fn oldest_dirty(&self) -> Option<Timestamp> {
        let mut previous_newest = 0;
        let firsts = self.segments.iter().filter_map(|segment| {
            let content = segment.content().read();
            // The newest timestamp of the previous segment, or that of this one if it is older.
            let estimate =
                std::mem::replace(&mut previous_newest, content.max_timestamp()).min(content.max_timestamp());
            (content.next() > self.dirty.start).then(|| content.first_timestamp().unwrap_or(estimate).max(0))
        });
        firsts.min()
    }

    /// Whether no consumer can read a batch after the one that ends with offset `last`. That batch keeps its last
    /// record, because some clients never get past offsets for which they receive no record (compaction K5).
    #[mutation(CompactLastRecord => false)]
    pub(super) fn ends_log(&self, last: Offset) -> bool {
        last + 1 >= self.stable
    }

    /// Takes the segments that begin below `end`, in groups of which each becomes one segment.
    pub(super) fn take_groups(&mut self, end: Offset) -> VecDeque<Vec<Arc<Segment>>> {
        let mut groups: VecDeque<Vec<Arc<Segment>>> = VecDeque::new();
        for segment in std::mem::take(&mut self.segments).into_iter().filter(|segment| segment.base() < end) {
            match groups.back_mut().filter(|group| self.may_merge(group, &segment)) {
                Some(group) => group.push(segment),
                None => groups.push_back(vec![segment]),
            }
        }
        groups
    }

    fn may_merge(&self, group: &[Arc<Segment>], next: &Arc<Segment>) -> bool {
        group.len() < MAX_GROUP
            && size(group.iter()) + next.used() <= self.segment_bytes
            && group.first().is_some_and(|first| next.next() - first.base() <= i64::from(i32::MAX))
            && self.is_one_period(group.iter().chain([next]))
    }

    /// Whether the newest records of all `segments` fall into one period. Retention judges a segment by its newest
    /// record, so old records would never expire if they were merged with newer ones again and again (compaction K15).
    #[mutation(MergeAcrossRetention => true)]
    fn is_one_period<'a>(&self, segments: impl Iterator<Item = &'a Arc<Segment>>) -> bool {
        let Some(period_ms) = self.period_ms else { return true };
        let newest = segments.map(|segment| segment.content().read().max_timestamp());
        let mut periods = newest.filter(|newest| *newest != NO_MAX).map(|newest| newest.div_euclid(period_ms));
        periods.next().is_none_or(|first| periods.all(|period| period == first))
    }
}

/// The end of the records that compaction may rely on. An election can truncate a later record, or a marker can abort
/// it. The older value of its key must still exist then (compaction K1).
#[mutation(CompactToLogEnd => view.log_end())]
fn stable_end(view: &LogView) -> Offset {
    view.last_stable_offset()
}

/// The end of the records that compaction may take from a tiered log. An upload appends to the copy in the store, so it
/// must still find every tombstone (rule B17).
#[mutation(CompactAboveTiered => Offset::MAX)]
fn tiered_end(view: &LogView, config: &LogConfig) -> Offset {
    match config.tier.as_ref().filter(|tier| tier.copies) {
        // The oldest records are only in the store. A pass needs the whole log on the disk, so it may take nothing.
        _ if view.local_start() > view.log_start() => 0,
        Some(tier) => view.tiered().offset_in(tier.folder),
        None => Offset::MAX,
    }
}

fn size<'a>(segments: impl Iterator<Item = &'a Arc<Segment>>) -> u64 {
    segments.map(|segment| segment.used()).sum()
}
