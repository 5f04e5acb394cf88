//! The cached parts, the queue of downloads, and the one bound on both (rule B12).
//!
//! A quarter of `remote.cache.bytes`, and at least 56 MiB, is left to the 16 download threads and the allocator.
//! With a setting below 64 MiB the cache still has up to 8 MiB, so the process can exceed the setting. Downloads
//! reserve their room in the cache first, in the order of their requests.
//!
//! Each kind of part may be evicted at its own time:
//!
//! - Unread: 10 s after its arrival.
//! - Partly read blocks: 500 ms after the last read, or 10 s after their arrival.
//! - Fully read blocks: at once, the oldest first.
//! - Listing, manifest, page, footer: if these exceed a quarter of the cache.
//!
//! A cached part is freed after a minute without use.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_pools::{Account, Charge, Pool};
use millrace_types::{Instant, Offset};

use super::part::{CachePermit, Level, Loaded, LogId, Part, PartId};
use super::shares::{CacheShares, Usage};
use super::{ReadStats, Reader};
use crate::name::Name;
use crate::store::Backoff;

/// How long an unread part stays in the cache, and how long a download stays in the queue without a request for it.
pub(super) const UNREAD: Duration = Duration::from_secs(10);
/// Unused parts and old failures are forgotten after this time.
const IDLE: Duration = Duration::from_secs(60);
/// The next download fails if it gets no room for this time.
const STARVED: Duration = Duration::from_secs(30);
/// The most downloads in flight.
const MAX_LOADING: usize = 64;
/// The shortest time between two log lines about failures.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(super) type Wake = Box<dyn FnOnce() + Send>;

/// A part that is queued, in flight or cached.
pub(super) struct Slot {
    pub(super) part: Arc<Part>,
    pub(super) loaded: Option<Arc<Loaded>>,
    /// The consumer that has asked for the part last.
    pub(super) consumer: u64,
    /// The time of the last request for the part, and once it has arrived, the time of its arrival.
    pub(super) since: Instant,
    /// The time from which the loaded part may be evicted.
    kept_until: Instant,
    /// When a consumer last read the blocks to their end, and its read-ahead in bytes.
    pub(super) finished: Option<(Instant, usize)>,
    /// Lives while a response holds the part.
    pub(super) charge: Weak<Charge>,
    waiters: BTreeSet<u64>,
}

/// Invariants: `used <= stats.capacity`, and the slots of one log and level do not overlap.
#[derive(Default)]
pub(super) struct Cache {
    pub(super) slots: BTreeMap<PartId, Slot>,
    /// The loaded blocks and the loaded indexes with their sizes, by `kept_until`.
    blocks: BTreeMap<(Instant, PartId), usize>,
    indexes: BTreeMap<(Instant, PartId), usize>,
    index_bytes: usize,
    used: Arc<AtomicUsize>,
    queue: VecDeque<PartId>,
    /// Since when the next download has lacked room.
    blocked_since: Option<Instant>,
    /// Whether only its owner lacks room, so that the others may still read ahead.
    is_owner_blocked: bool,
    loading: BTreeSet<PartId>,
    pub(super) shares: CacheShares,
    wakes: BTreeMap<u64, Wake>,
    /// The parts whose last download has failed, each with the time of its next attempt.
    failures: BTreeMap<(PartId, Name), (Instant, Backoff)>,
    next_log: Instant,
    pub(super) stats: ReadStats,
}

impl Cache {
    pub(super) fn new(pool: Pool) -> Self {
        let stats = ReadStats { capacity: pool.size(), ..ReadStats::default() };
        Self { stats, shares: CacheShares::new(pool), ..Self::default() }
    }

    pub(super) fn stats(&self) -> ReadStats {
        ReadStats { used: self.used.load(Relaxed), queued: self.queue.len(), ..self.stats.clone() }
    }

    /// Returns the first slot of a log and level that ends above `offset`.
    pub(super) fn after(&self, log: LogId, level: Level, offset: Offset) -> Option<&Slot> {
        let ending = |end| PartId { log, level, end };
        self.slots.range(ending(offset.saturating_add(1))..=ending(Offset::MAX)).next().map(|(_, slot)| slot)
    }

    /// The last eighth of the queue is for owners with few downloads in it.
    fn may_enqueue(&self, consumer: u64) -> bool {
        let owner = |consumer| self.shares.account(consumer).map(Account::owner);
        let queued = self.queue.iter().filter_map(|id| self.slots.get(id));
        let mut own = queued.filter(|slot| owner(slot.consumer) == owner(consumer));
        let free = Reader::MAX_QUEUED.saturating_sub(self.queue.len());
        free > Reader::MAX_QUEUED / 8 || (free > 0 && own.nth(MAX_LOADING).is_none())
    }

    /// Queues the download of `part` in place of the slots that it overlaps, unless the queue is full. Returns the
    /// download to wait for, which is an earlier one if that overlaps.
    pub(super) fn enqueue(&mut self, now: Instant, consumer: u64, part: Part) -> Option<PartId> {
        let id = part.id;
        if !self.may_enqueue(consumer) {
            return None;
        }
        while let Some(old) = self.after(id.log, id.level, part.base).filter(|old| old.part.base < id.end) {
            if old.loaded.is_none() {
                return Some(old.part.id);
            }
            self.evict(old.part.id);
        }
        self.queue.push_back(id);
        let part = Arc::new(part);
        let charge = Weak::new();
        let waiters = BTreeSet::new();
        let slot = Slot { part, loaded: None, consumer, since: now, kept_until: now, finished: None, charge, waiters };
        self.slots.insert(id, slot);
        Some(id)
    }

    /// The usage of the consumers with downloads in flight or unread blocks, without their responses.
    fn usage(&self, now: Instant) -> BTreeMap<u64, Usage> {
        let unread = self.blocks.keys().rev().take_while(|(until, _)| *until > now).map(|(_, id)| id);
        let mut all = BTreeMap::<u64, Usage>::new();
        for slot in unread.chain(&self.loading).filter_map(|id| self.slots.get(id)) {
            let usage = all.entry(slot.consumer).or_default();
            usage.bytes += slot.part.size();
            usage.calls += usize::from(slot.loaded.is_none());
        }
        all
    }

    /// The place in the queue of the oldest download of the owner and the consumer that have least, among the consumers
    /// within their share. Also returns whether that owner lacks room.
    fn next_in_turn(&self, now: Instant) -> Option<(usize, bool)> {
        if self.queue.is_empty() || self.loading.len() >= MAX_LOADING {
            return None;
        }
        let all = self.usage(now);
        // Unread blocks become evictable without an event, so they are charged only for this decision.
        let _unread: Vec<Charge> =
            all.iter().filter_map(|(consumer, own)| Some(self.shares.account(*consumer)?.charge(own.bytes))).collect();
        let mut seen = BTreeSet::new();
        let slots = self.queue.iter().enumerate().filter_map(|(at, id)| Some((at, self.slots.get(id)?)));
        let turns = slots.filter(|(_, slot)| seen.insert(slot.consumer)).filter_map(|(at, slot)| {
            let [bytes, calls] = [self.stats.capacity, MAX_LOADING].map(|it| self.shares.part_of(slot.consumer, it));
            let own = all.get(&slot.consumer).copied().unwrap_or_default();
            let used = own.bytes + self.shares.held(slot.consumer);
            // Any consumer may have one block, and indexes are small.
            let has_capacity = own.bytes == 0 && used <= bytes || used + slot.part.size() <= bytes;
            let is_index = slot.part.id.level != Level::Blocks;
            let lacks_room = !is_index && !self.shares.has_room(slot.consumer, slot.part.size());
            let of_owner = self.shares.account(slot.consumer).map_or(0, Account::held);
            (own.calls < calls.max(1) && (has_capacity || is_index)).then_some((lacks_room, of_owner, used, at))
        });
        turns.min().map(|(lacks_room, _, _, at)| (at, lacks_room))
    }

    /// Takes the next download from the queue if it has room.
    pub(super) fn begin(&mut self, now: Instant) -> Option<(Arc<Part>, CachePermit)> {
        let (at, lacks_room) = self.next_in_turn(now)?;
        let slot = self.slots.get(&self.queue[at])?;
        let part = Arc::clone(&slot.part);
        let consumer = slot.consumer;
        self.is_owner_blocked = lacks_room;
        if lacks_room || !self.make_room(now, part.size()) {
            if let Some(account) = self.shares.account(consumer)
                && self.blocked_since.is_none()
            {
                account.refuse();
            }
            if now.since(*self.blocked_since.get_or_insert(now)) >= STARVED {
                self.blocked_since = None;
                self.pause(now, &part);
                self.report(
                    now,
                    &part,
                    "remote.cache.bytes is taken by hung downloads or by responses to slow clients",
                );
            }
            return None;
        }
        self.queue.remove(at);
        self.blocked_since = None;
        self.loading.insert(part.id);
        let room = CachePermit::take(&self.used, part.size());
        self.stats.downloads += 1;
        self.stats.peak = self.stats.peak.max(self.used.load(Relaxed));
        Some((part, room))
    }

    pub(super) fn drop_abandoned(&mut self, now: Instant) {
        for id in std::mem::take(&mut self.queue) {
            if self.slots.get(&id).is_some_and(|slot| now.since(slot.since) < UNREAD) {
                self.queue.push_back(id);
            } else {
                self.blocked_since = None;
                self.end_wait(id);
                self.slots.remove(&id);
            }
        }
    }

    /// Evicts the parts that were used longest ago. Indexes keep a quarter of the cache, since the loss of one costs
    /// several calls.
    fn make_room(&mut self, now: Instant, size: usize) -> bool {
        let limit = self.stats.capacity.saturating_sub(size);
        while self.used.load(Relaxed) > limit {
            let has_surplus = self.index_bytes > limit.min(self.stats.capacity / 4);
            let index = if has_surplus { self.oldest(&self.indexes, now) } else { None };
            let Some(victim) = index.or_else(|| self.oldest(&self.blocks, now)) else { return false };
            self.evict(victim);
        }
        true
    }

    /// Returns the first part of `order` that may be evicted. One that a response holds would free nothing.
    fn oldest(&self, order: &BTreeMap<(Instant, PartId), usize>, now: Instant) -> Option<PartId> {
        let holders = |id: &PartId| self.slots.get(id)?.loaded.as_ref().map(Arc::strong_count);
        order.keys().take_while(|(until, _)| *until <= now).map(|(_, id)| *id).find(|id| holders(id) == Some(1))
    }

    /// Removes a part if it is loaded.
    pub(super) fn evict(&mut self, id: PartId) {
        let Some(slot) = self.slots.get(&id).filter(|slot| slot.loaded.is_some()) else { return };
        self.blocks.remove(&(slot.kept_until, id));
        self.index_bytes -= self.indexes.remove(&(slot.kept_until, id)).unwrap_or(0);
        self.slots.remove(&id);
    }

    /// Removes the loaded parts of a log from `level` up, so that its next reader lists the manifests again.
    pub(super) fn forget(&mut self, log: LogId, level: Level) {
        let parts = PartId { log, level, end: 0 }..=PartId { log, level: Level::Listing, end: Offset::MAX };
        let ids: Vec<PartId> = self.slots.range(parts).map(|(id, _)| *id).collect();
        ids.into_iter().for_each(|id| self.evict(id));
    }

    /// Notes the use of a loaded part, and protects it for `time`, but not beyond [`UNREAD`] after its arrival.
    pub(super) fn keep(&mut self, now: Instant, id: PartId, time: Duration) {
        let Some(slot) = self.slots.get_mut(&id).filter(|slot| slot.loaded.is_some()) else { return };
        let order = if id.level == Level::Blocks { &mut self.blocks } else { &mut self.indexes };
        order.remove(&(slot.kept_until, id));
        slot.kept_until = now.after(time).min(slot.since.after(UNREAD)).max(now);
        order.insert((slot.kept_until, id), slot.part.size());
    }

    /// Makes the unread blocks of `consumer` in one log evictable, unless `awaited` is under way. A consumer that seeks
    /// or a queue that retries a job has left them behind, and they would fill its share until they expire.
    pub(super) fn release_skipped(&mut self, now: Instant, consumer: u64, awaited: PartId) {
        if self.loading.contains(&awaited) {
            return;
        }
        let unread = self.blocks.keys().rev().take_while(|(until, _)| *until > now).map(|(_, id)| *id);
        let is_own = |id: &PartId| self.slots.get(id).is_some_and(|slot| slot.consumer == consumer);
        let skipped: Vec<PartId> = unread.filter(|id| id.log == awaited.log).filter(is_own).collect();
        skipped.into_iter().for_each(|id| self.keep(now, id, Duration::ZERO));
    }

    /// The bytes that the read-ahead of `consumer` may still take of its share.
    pub(super) fn spare_bytes(&self, now: Instant, consumer: u64) -> usize {
        let is_own = |slot: &&Slot| slot.consumer == consumer;
        let queued = || self.queue.iter().filter_map(|id| self.slots.get(id)).filter(is_own);
        let own = self.usage(now).remove(&consumer).unwrap_or_default();
        let is_full = self.blocked_since.is_some() && !self.is_owner_blocked;
        if is_full || own.calls + queued().count() >= self.shares.part_of(consumer, MAX_LOADING) {
            return 0;
        }
        let taken = own.bytes + queued().map(|slot| slot.part.size()).sum::<usize>();
        self.shares.part_of(consumer, self.stats.capacity).saturating_sub(taken)
    }

    pub(super) fn wait(&mut self, waiter: u64, awaited: &[PartId], wake: Wake) -> bool {
        for id in awaited {
            let Some(slot) = self.slots.get_mut(id).filter(|slot| slot.loaded.is_none()) else { return false };
            slot.waiters.insert(waiter);
        }
        self.wakes.insert(waiter, wake);
        true
    }

    fn end_wait(&mut self, id: PartId) -> Vec<Wake> {
        let Some(slot) = self.slots.get_mut(&id) else { return Vec::new() };
        std::mem::take(&mut slot.waiters).iter().filter_map(|waiter| self.wakes.remove(waiter)).collect()
    }

    /// Ends a download. The caller runs the returned functions after it has released the lock.
    pub(super) fn finish(&mut self, now: Instant, part: &Part, loaded: Option<Loaded>) -> Vec<Wake> {
        self.loading.remove(&part.id);
        let wakes = self.end_wait(part.id);
        let Some((slot, loaded)) = self.slots.get_mut(&part.id).zip(loaded) else {
            self.slots.remove(&part.id);
            return wakes;
        };
        slot.loaded = Some(Arc::new(loaded));
        slot.since = now;
        match part.id.level {
            Level::Blocks => self.stats.downloaded_bytes += part.batch_bytes() as u64,
            _ => self.index_bytes += part.size(),
        }
        self.failures.remove(&failure_key(part));
        self.keep(now, part.id, UNREAD);
        wakes
    }

    /// Returns the time of the next attempt if the last download of `part` has failed.
    pub(super) fn next_attempt(&self, part: &Part) -> Option<Instant> {
        self.failures.get(&failure_key(part)).map(|(at, _)| *at)
    }

    /// Delays the next download of `part` by a pause that begins at `from`, and grows with each failure (rule B16).
    pub(super) fn pause(&mut self, from: Instant, part: &Part) {
        if self.failures.len() >= 4 * Reader::MAX_QUEUED {
            self.failures.pop_first();
        }
        let (at, backoff) = self.failures.entry(failure_key(part)).or_default();
        *at = from.after(backoff.pause());
    }

    /// Tells the operator of a failure.
    pub(super) fn report(&mut self, now: Instant, part: &Part, cause: &str) {
        let object = part.path();
        self.stats.failures += 1;
        if now >= self.next_log {
            self.next_log = now.after(LOG_INTERVAL);
            tracing::warn!(object, cause, failures = self.stats.failures, "cannot read from the remote store");
        }
        self.stats.last_failure = Some((now, format!("cannot read {object}: {cause}")));
    }

    pub(super) fn sweep(&mut self, now: Instant) {
        self.drop_abandoned(now);
        self.shares.sweep(now);
        self.failures.retain(|_, (at, _)| now.since(*at) < IDLE);
        let idle = [&self.blocks, &self.indexes].map(|order| order.keys().take_while(|(at, _)| now.since(*at) >= IDLE));
        let ids: Vec<PartId> = idle.into_iter().flatten().map(|(_, id)| *id).collect();
        ids.into_iter().for_each(|id| self.evict(id));
    }
}

/// The key has the name, so that the replacement of a missing object is read without a pause.
const fn failure_key(part: &Part) -> (PartId, Name) {
    (part.id, part.name)
}
