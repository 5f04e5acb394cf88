//! Keeps the key index equal to the log (rules C5, C6).
//!
//! A storage thread fills the index by reading the log up to the last stable offset, on a follower at most every 50 ms.
//! A transaction that was begun before conditions were turned on holds back the last stable offset, so requests wait
//! for its end.
//!
//! A log can have more keys than `conditional.append.max.bytes` allows, for example after the limit was lowered. If a
//! replica has read its whole log and the index exceeds the limit by a quarter, the replica drops the index. It then
//! refuses reads and writes until the setting or the log changes.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_protocol::conditional::{ABSENT, KeyedBatch, Page, Query, Refusal};
use millrace_storage::{ConditionalConfig, Log, StorageJob};
use millrace_types::{Instant, LeaderEpoch, Offset};

use super::check::check;
use super::index::Index;
use super::load::{Load, Loaded};
use super::range::KeyRange;

/// The time between two loads of a follower that has caught up.
const FOLLOWER_PAUSE: Duration = Duration::from_millis(50);
/// The time after a load that has got no further.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The time after which a follower with too many keys loads a log again that has grown.
const OVERFULL_PAUSE: Duration = Duration::from_secs(60);
/// A load may exceed the size of a valid index by at least this many bytes. With less, it would read a log too often.
const MIN_LOAD_ROOM: u64 = 16 << 20;

/// The facts about a replica that its keys follow.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) log: &'a Log,
    pub(super) config: ConditionalConfig,
    /// The log end offset once a truncation that has begun is done.
    pub(super) end: Offset,
    /// The purged offset, and the count of removals.
    pub(super) removed: (Offset, u64),
    /// The end of the records that may be loaded now.
    pub(super) stable: Offset,
    /// The epoch, if the replica is its leader. A mirror's leases begin at its promotion, so it has none until then.
    pub(super) led: Option<LeaderEpoch>,
    /// Whether the topic takes writes, as a mirror does not.
    pub(super) is_writable: bool,
    /// The offset at which the log was last restored from another cluster, or 0.
    pub(super) restored_at: Offset,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loading {
    Idle,
    /// The next load begins at this time. A leader waits only after a failure.
    Paused {
        until: Instant,
        has_failed: bool,
    },
    /// A storage thread reads up to this offset.
    Running(Offset),
    /// A storage thread reads for an index that is dropped.
    Obsolete,
}

/// The keys of a replica. Invariant: without `problem`, `index` shows exactly the records in `start..next` for the keys
/// of `range`.
#[derive(Debug)]
pub(super) struct Keys {
    config: ConditionalConfig,
    index: Index,
    start: Offset,
    next: Offset,
    removed: (Offset, u64),
    loading: Loading,
    range: KeyRange,
    /// Whether the last load has reached the end of the stable records.
    has_caught_up: bool,
    problem: Option<Refusal>,
    /// The offset at which the log had too many keys, and when that was found.
    overfull_at: (Offset, Instant),
    led: Option<LeaderEpoch>,
    has_deleted: bool,
    /// The keys that were removed without a tombstone, as a full disk does (rule C9). They come from the
    /// index, and get their tombstones as soon as the log takes new keys.
    unannounced: BTreeSet<Box<[u8]>>,
}

impl Keys {
    pub(super) fn new(config: ConditionalConfig) -> Self {
        Self {
            config,
            index: Index::new(config.keeps_values),
            start: 0,
            next: 0,
            removed: (0, 0),
            loading: Loading::Idle,
            range: KeyRange::default(),
            has_caught_up: false,
            problem: None,
            overfull_at: (0, Instant::ZERO),
            led: None,
            has_deleted: false,
            unannounced: BTreeSet::new(),
        }
    }

    /// Follows the changes of the log other than appends. Returns a job if an index is to be freed.
    pub(super) fn follow(&mut self, source: &Source<'_>, now: Instant) -> Option<StorageJob> {
        let config = source.config;
        let start = source.log.log_start();
        let needs_other_index = config != self.config
            && (config.keeps_values != self.config.keeps_values || config.max_bytes == 0 || !self.is_kept());
        let is_stale = self.is_truncated(source.end) || start < self.start || self.may_miss_tombstones(source.removed);
        self.config = config;
        self.removed = source.removed;
        let begins_again = needs_other_index || is_stale || self.may_fit_again(source, now);
        let freeing = if begins_again { self.begin_again(None) } else { None };
        if start > self.start {
            // An index that is behind may not have met the tombstones yet. Any replica may be the next leader.
            let is_watched = source.is_writable && config.keeps_values && self.next >= start;
            self.index.forget_below(start, |key| self.unannounced.extend(is_watched.then_some(key)));
            self.start = start;
            self.next = self.next.max(start);
            self.has_deleted = true;
            // The keys or the corruption may have gone with the records.
            self.problem = None;
        }
        let freeing = freeing.or_else(|| self.end_range(source, now));
        self.index.leases.restored_at = source.restored_at;
        if std::mem::replace(&mut self.led, source.led) != source.led && source.led.is_some() {
            self.index.leases.restart(now);
        }
        freeing
    }

    /// Judges the size of the index once it shows a present state of the log, and turns to the keys that are left.
    fn end_range(&mut self, source: &Source<'_>, now: Instant) -> Option<StorageJob> {
        let has_caught_up = std::mem::take(&mut self.has_caught_up) || (1..=self.next).contains(&source.stable);
        if !self.is_range_loaded(has_caught_up) {
            return None;
        }
        if self.index.bytes() > self.most_bytes() {
            let refusal = Refusal::TooManyKeys(self.config.max_bytes);
            let start = self.start;
            tracing::warn!(partition = %source.log.partition(), "{refusal}");
            self.overfull_at = (self.next, now);
            let freeing = self.begin_again(Some(refusal));
            self.start = start;
            self.next = start;
            return freeing;
        }
        if let Some(rest) = std::mem::take(&mut self.range).rest(self.next)
            && self.start < self.next
        {
            self.range = rest;
            self.next = self.start;
            self.drop_load();
        }
        None
    }

    /// Whether the load of the range is over. An earlier state of the log may have more keys than the limit allows now.
    #[mutation(LimitKeysOfHistory => has_caught_up || self.index.bytes() > self.most_bytes())]
    fn is_range_loaded(&self, has_caught_up: bool) -> bool {
        self.range.end.map_or(has_caught_up, |end| self.next >= end)
    }

    /// Whether the log has changed since it had too many keys, and another load is due.
    #[mutation(LimitKeysOfHistory => false)]
    fn may_fit_again(&self, source: &Source<'_>, now: Instant) -> bool {
        let (offset, since) = self.overfull_at;
        let is_due = source.led.is_some() || since.after(OVERFULL_PAUSE) <= now;
        self.is_overfull() && (source.end < offset || (source.stable > offset && is_due))
    }

    fn is_kept(&self) -> bool {
        self.config.max_bytes > 0 && !self.is_overfull()
    }

    pub(super) const fn is_overfull(&self) -> bool {
        matches!(self.problem, Some(Refusal::TooManyKeys(_)))
    }

    /// A follower may learn later than its leader that retention has made room, so it allows a quarter more.
    const fn most_bytes(&self) -> u64 {
        self.config.max_bytes.saturating_add(self.config.max_bytes / 4)
    }

    #[mutation(KeepTruncatedKeys => false)]
    fn is_truncated(&self, end: Offset) -> bool {
        end < self.range.end.unwrap_or(self.next) || matches!(self.loading, Loading::Running(upto) if end < upto)
    }

    #[mutation(IndexAcrossRemovals => false)]
    fn may_miss_tombstones(&self, removed: (Offset, u64)) -> bool {
        removed != self.removed && self.next < removed.0
    }

    fn begin_again(&mut self, problem: Option<Refusal>) -> Option<StorageJob> {
        let index = std::mem::replace(&mut self.index, Index::new(self.config.keeps_values));
        self.start = 0;
        self.next = 0;
        self.problem = problem;
        self.range = KeyRange::default();
        self.has_caught_up = false;
        self.drop_load();
        (index.bytes() > 0).then(|| StorageJob::background("free keys", move || drop(index)))
    }

    const fn drop_load(&mut self) {
        if let Loading::Running(_) = self.loading {
            self.loading = Loading::Obsolete;
        }
    }

    /// Returns the next load, if one is due.
    pub(super) fn load(&mut self, source: &Source<'_>, now: Instant) -> Option<Load> {
        if let Loading::Paused { until, has_failed } = self.loading
            && (until <= now || (self.led.is_some() && !has_failed))
        {
            self.loading = Loading::Idle;
        }
        (self.loading == Loading::Idle && self.is_kept() && self.next < source.stable).then(|| {
            self.loading = Loading::Running(source.stable);
            Load { view: source.log.view(), offsets: self.next..source.stable }
        })
    }

    pub(super) fn loaded(&mut self, loaded: &Loaded, now: Instant) {
        let Loading::Running(_) = std::mem::replace(&mut self.loading, Loading::Idle) else { return };
        for (offsets, batch) in &loaded.batches {
            self.apply(batch, offsets, now);
        }
        self.problem = loaded.unreadable_at().filter(|at| *at >= self.next).map(Refusal::Unreadable);
        if loaded.rest.start == self.next {
            self.loading = Loading::Paused { until: now.after(RETRY_PAUSE), has_failed: true };
        } else if loaded.rest.is_empty() {
            self.loading = Loading::Paused { until: now.after(FOLLOWER_PAUSE), has_failed: false };
        }
        self.has_caught_up = loaded.rest.is_empty();
        self.next = self.next.max(loaded.rest.start.min(self.range.end.unwrap_or(Offset::MAX)));
    }

    /// Adds a batch that the leader has appended at `offsets`.
    pub(super) fn appended(&mut self, batch: &KeyedBatch, offsets: &Range<Offset>, now: Instant) {
        if self.is_kept() && self.range.is_whole() && self.next == offsets.start {
            self.apply(batch, offsets, now);
            self.next = offsets.end;
        }
    }

    fn apply(&mut self, batch: &KeyedBatch, offsets: &Range<Offset>, now: Instant) {
        let max_bytes = self.most_bytes().saturating_add(MIN_LOAD_ROOM.max(self.config.max_bytes / 4));
        // A compressed record from before the topic's setting was not checked, and can name any offset.
        for record in batch.records(offsets.start).filter(|record| offsets.contains(&record.offset)) {
            if record.offset >= self.next && self.range.takes(record.key.unwrap_or_default(), record.offset) {
                self.index.apply(&record, now);
                self.unannounced.remove(record.key.unwrap_or_default());
                self.range.narrow(&mut self.index, max_bytes);
                self.has_deleted |= record.value.is_none();
            }
        }
    }

    /// The time of the next load.
    pub(super) const fn deadline(&self) -> Instant {
        if let Loading::Paused { until, .. } = self.loading { until } else { Instant::NEVER }
    }

    /// Whether requests must wait until the index has reached `end`.
    #[mutation(CheckBeforeLoaded => false)]
    pub(super) fn is_behind(&self, end: Offset) -> bool {
        match self.problem {
            None => self.config.max_bytes > 0 && (self.next < end || !self.range.is_whole()),
            Some(_) => self.is_overfull() && self.led.is_some() && self.overfull_at.0 < end,
        }
    }

    /// Checks `batch` for an append at the offset `end`. The broker has memory for an index of `room` bytes.
    pub(super) fn check(&self, batch: &KeyedBatch, end: Offset, room: u64) -> Result<(), Refusal> {
        self.problem.map_or_else(|| check(batch, end, &self.index, self.config.max_bytes, room), Err)
    }

    /// The memory that the index takes now.
    pub(super) const fn memory(&self) -> u64 {
        self.index.bytes()
    }

    pub(super) fn read(&self, query: &Query, now: Instant) -> Result<Page, Refusal> {
        match self.problem {
            Some(problem) => Err(problem),
            None if self.config.max_bytes == 0 => Err(Refusal::NoKeys),
            None if !self.config.keeps_values => Err(Refusal::NotCompacted),
            None => {
                let complete_from = self.start.max(self.removed.0);
                Ok(Page { end: self.next, complete_from, ..self.index.read(query, now) })
            }
        }
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.index.version(key).offset != ABSENT
    }

    /// Whether the keys are those of a store, and can be read and watched.
    pub(super) fn is_readable(&self) -> bool {
        self.config.keeps_values && self.config.max_bytes > 0 && self.problem.is_none()
    }

    pub(super) const fn is_unreadable(&self) -> bool {
        matches!(self.problem, Some(Refusal::Unreadable(_)))
    }

    /// The first key from `from` on whose last record is below `start`.
    pub(super) fn first_below(&self, from: &[u8], start: Offset) -> Option<&[u8]> {
        self.index.first_below(from, start)
    }

    /// A key that is absent, but has no tombstone yet.
    #[mutation(KeepRemovalsSecret => None)]
    pub(super) fn first_unannounced(&self) -> Option<&[u8]> {
        if self.is_readable() { self.unannounced.first().map(|key| &**key) } else { None }
    }

    /// The lowest offset among the last records of held locks, if the index has reached `end`. Behind a corrupt batch,
    /// or in a store whose index was dropped for its size, any lock may be held.
    #[mutation(RemoveHeldLocks => None)]
    pub(super) fn first_held(&self, end: Offset, now: Instant) -> Option<Offset> {
        if self.is_unreadable() || (self.is_overfull() && self.config.keeps_values) {
            return Some(self.start);
        }
        if self.problem.is_some() || self.is_behind(end) {
            return None;
        }
        self.index.leases.held(now).map(|key| self.index.version(key).offset).min()
    }

    /// Whether a key may have been deleted since the last call.
    pub(super) fn take_deleted(&mut self) -> bool {
        std::mem::take(&mut self.has_deleted)
    }

    /// The key whose lease ends first, and the time. Only an index that has reached `end` knows all renewals.
    pub(super) fn first_lease(&self, end: Offset) -> Option<(Instant, &[u8])> {
        if self.next == end && self.range.is_whole() { self.index.leases.first() } else { None }
    }

    /// The size of the index. One that was dropped for its size counts as full, so that an alert goes on.
    pub(super) const fn bytes(&self) -> u64 {
        if let Some(Refusal::TooManyKeys(limit)) = self.problem { limit } else { self.index.bytes() }
    }
}
