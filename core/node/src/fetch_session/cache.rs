//! The broker's bounded cache of fetch sessions, and its eviction policy.
//!
//! At `max.incremental.fetch.session.cache.slots` or the limit on partitions, a new fetch session evicts another one.
//! The broker tries these in order:
//!
//! 1. A session that was unused for two minutes.
//! 2. The least recently used session of the owner (a user or address) with the largest share of the exhausted limit,
//!    provided that this owner still has the largest share afterwards.
//! 3. Only if the limit on slots is the one reached: the smallest session that is older than two minutes and smaller
//!    than the new one. Owners with fewer slots than the new session's owner are spared.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_pools::{Account, Charge, Kind, Owner, Pool};
use millrace_replica::ConnectionId;
use millrace_types::{Instant, Random};
use parking_lot::Mutex;

use super::{FetchSession, NO_SESSION};
use crate::connection_state::Viewer;

/// The eviction threshold of KIP-227. A session that has been unused for this long can be evicted by any new session. A
/// session that was created this long ago can be evicted by a larger new session.
const EVICTION_AGE: Duration = Duration::from_secs(120);

/// The maximum number of partitions of a session; a fetch of more partitions is served without a session.
const MAX_PARTITIONS: usize = 100_000;
/// The memory of a partition in a session, with its watch.
const PARTITION_BYTES: usize = 500;
/// The memory of a session without partitions.
const SESSION_BYTES: usize = 2_500;
/// The most memory of all sessions, however large the budget is.
const MAX_BYTES: usize = 10 * bytes_of(MAX_PARTITIONS);

const fn bytes_of(partitions: usize) -> usize {
    SESSION_BYTES + partitions * PARTITION_BYTES
}

/// A fetch session, shared between the cache and the connections. The lock is never held beyond the current step.
pub(crate) type SharedSession = Arc<Mutex<FetchSession>>;

/// The cache of all incremental fetch sessions of a broker.
///
/// The cache holds at most `slots` sessions (`max.incremental.fetch.session.cache.slots`). Each has at most 100,000
/// partitions, and all together at most a million. A client that gets no session is served by full fetches, as KIP-227
/// provides. One owner may fill the cache, since the others evict its sessions.
#[derive(Debug)]
pub struct FetchSessions {
    slots: Pool,
    memory: Pool,
    cache: Mutex<Cache>,
}

/// Invariant: `partitions` is the total number of partitions of all sessions in `entries`.
#[derive(Debug)]
struct Cache {
    entries: BTreeMap<i32, Entry>,
    partitions: usize,
    /// State of the id generator.
    random: Random,
}

#[derive(Debug)]
struct Entry {
    session: SharedSession,
    created: Instant,
    used: Instant,
    partitions: usize,
    slot: Charge,
    memory: Charge,
}

impl FetchSessions {
    /// Creates a cache with room for `slots` sessions.
    ///
    /// Session ids are pseudo-random, generated from `seed`. After a broker restart, a client may still send its old
    /// session id. With a different seed, that id is unlikely to match another client's new session.
    #[must_use]
    pub fn new(slots: usize, seed: u64) -> Self {
        Self {
            slots: Pool::new(Kind::FetchSessions, slots),
            memory: Pool::new(Kind::FetchSessions, MAX_BYTES),
            cache: Mutex::new(Cache { entries: BTreeMap::new(), partitions: 0, random: Random::new(seed) }),
        }
    }

    /// Charges the sessions to `pool`, which gets at most `bytes`.
    #[must_use]
    pub(crate) fn within(self, bytes: usize, pool: &Pool) -> Self {
        Self { memory: pool.sized(bytes.min(MAX_BYTES)), ..self }
    }

    /// Returns the number of sessions, for the metric.
    #[must_use]
    pub fn len(&self) -> usize {
        self.cache.lock().entries.len()
    }

    /// Whether there is no session.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of partitions in all sessions, for the metric.
    #[must_use]
    pub fn partitions(&self) -> usize {
        self.cache.lock().partitions
    }

    /// Creates an empty session and reserves room for `partitions` partitions, which the caller then adds. May evict
    /// other sessions. Returns `None` if there is no room.
    pub(crate) fn create(
        &self,
        now: Instant,
        uses_topic_ids: bool,
        connection: ConnectionId,
        viewer: Option<Viewer>,
        owner: &Owner,
        partitions: usize,
    ) -> Option<SharedSession> {
        if self.slots.size() == 0 || partitions > MAX_PARTITIONS {
            return None;
        }
        let slots = self.slots.account(owner);
        let memory = self.memory.account(owner);
        let mut cache = self.cache.lock();
        let has_slot = cache.make_room(now, &slots, 1) || cache.evict_smaller(now, &slots, partitions);
        if !has_slot || !cache.make_room(now, &memory, bytes_of(partitions)) {
            drop(memory.refuse());
            return None;
        }
        let id = cache.draw_id();
        let session = Arc::new(Mutex::new(FetchSession::new(id, uses_topic_ids, connection, viewer)));
        let slot = slots.charge(1);
        let memory = memory.charge(bytes_of(partitions));
        let entry = Entry { session: Arc::clone(&session), created: now, used: now, partitions, slot, memory };
        cache.entries.insert(id, entry);
        cache.partitions += partitions;
        debug_assert!(cache.entries.len() <= self.slots.size(), "sessions <= slots");
        Some(session)
    }

    /// Returns the session with this id.
    pub(crate) fn get(&self, id: i32) -> Option<SharedSession> {
        self.cache.lock().entries.get(&id).map(|entry| Arc::clone(&entry.session))
    }

    /// Updates the session's last-use time and partition count. If the new count exceeds the per-session or total
    /// limit, removes the session and returns false.
    #[must_use]
    pub(crate) fn touch(&self, id: i32, now: Instant, partitions: usize) -> bool {
        let mut cache = self.cache.lock();
        let Some(entry) = cache.entries.get_mut(&id) else { return true };
        entry.used = now;
        let former = std::mem::replace(&mut entry.partitions, partitions);
        if former == partitions {
            return true;
        }
        entry.memory.set(bytes_of(partitions));
        let account = entry.memory.account().clone();
        cache.partitions = cache.partitions - former + partitions;
        let fits = partitions <= MAX_PARTITIONS && cache.make_room(now, &account, 0);
        if !fits {
            cache.remove(id);
        }
        fits
    }

    /// Closes the session with this id, if there is one.
    pub(crate) fn remove(&self, id: i32) {
        self.cache.lock().remove(id);
    }
}

impl Cache {
    fn remove(&mut self, id: i32) {
        if let Some(removed) = self.entries.remove(&id) {
            self.partitions -= removed.partitions;
        }
    }

    /// Evicts sessions until `amount` more fits into the pool of `account`. Returns whether it does.
    ///
    /// Sessions that were unused for `EVICTION_AGE` go first. Then the largest owner loses its longest unused ones,
    /// provided that it stays the largest.
    fn make_room(&mut self, now: Instant, account: &Account, amount: usize) -> bool {
        let pool = account.pool();
        while let lack @ 1.. = (pool.used() + amount).saturating_sub(pool.size()) {
            let largest = pool.largest().filter(|largest| largest.held() >= account.held() + amount + lack);
            let may_go = |entry: &Entry| {
                now.since(entry.used) > EVICTION_AGE
                    || largest.as_ref().is_some_and(|largest| largest.owner() == entry.slot.account().owner())
            };
            let victims = self.entries.iter().filter(|(_, entry)| may_go(entry));
            let Some((&id, _)) = victims.min_by_key(|(_, entry)| entry.used) else { return false };
            self.remove(id);
        }
        true
    }

    /// Evicts the smallest session that is older than `EVICTION_AGE` and has fewer than `partitions`, if there is one.
    /// Owners with fewer slots than `own` are spared.
    fn evict_smaller(&mut self, now: Instant, own: &Account, partitions: usize) -> bool {
        let mature = self.entries.iter().filter(|(_, entry)| now.since(entry.created) > EVICTION_AGE);
        let victims =
            mature.filter(|(_, entry)| entry.partitions < partitions && entry.slot.account().held() >= own.held());
        let Some((&id, _)) = victims.min_by_key(|(_, entry)| entry.partitions) else { return false };
        self.remove(id);
        true
    }

    /// Returns a positive id that no session has. `entries` is far smaller than the id space, so the loop ends soon.
    fn draw_id(&mut self) -> i32 {
        loop {
            let id = i32::try_from(self.random.number() >> 33).unwrap_or(NO_SESSION);
            if id != NO_SESSION && !self.entries.contains_key(&id) {
                return id;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: ConnectionId = ConnectionId(1);

    fn at(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    fn create(cache: &FetchSessions, seconds: u64, partitions: usize) -> Option<i32> {
        cache
            .create(at(seconds), false, OWNER, None, &Owner::User("red".into()), partitions)
            .map(|session| session.lock().id())
    }

    #[test]
    fn a_second_owner_gets_half_of_the_slots_or_of_the_memory() {
        for (slots, partitions) in [(10, 1), (100, MAX_PARTITIONS)] {
            let cache = FetchSessions::new(slots, 7);
            let blue = Owner::User("blue".into());
            assert_eq!((0..20).filter_map(|_| create(&cache, 0, partitions)).count(), 10);
            assert_eq!((0..20).filter_map(|_| cache.create(at(0), false, OWNER, None, &blue, partitions)).count(), 5);
            assert_eq!(create(&cache, 0, partitions), None);
        }
    }

    #[test]
    fn a_full_cache_keeps_young_sessions() {
        let cache = FetchSessions::new(1, 7);
        let first = create(&cache, 0, 1).expect("room");
        assert_eq!(create(&cache, 120, 50), None);
        assert!(cache.get(first).is_some());
        assert_eq!(cache.len(), 1);
    }

    #[test]
    fn an_unused_session_makes_room() {
        let cache = FetchSessions::new(2, 7);
        let first = create(&cache, 0, 9).expect("room");
        let second = create(&cache, 0, 9).expect("room");
        assert!(cache.touch(first, at(100), 9));
        let third = create(&cache, 121, 1).expect("the second is stale");
        assert!(cache.get(first).is_some() && cache.get(second).is_none() && cache.get(third).is_some());
    }

    #[test]
    fn a_larger_session_evicts_the_smallest_mature_one() {
        let cache = FetchSessions::new(2, 7);
        let small = create(&cache, 0, 2).expect("room");
        let large = create(&cache, 0, 8).expect("room");
        for id in [small, large] {
            assert!(cache.touch(id, at(121), if id == small { 2 } else { 8 }));
        }
        assert_eq!(create(&cache, 122, 2), None, "not larger than the smallest");
        assert!(create(&cache, 122, 3).is_some());
        assert!(cache.get(small).is_none() && cache.get(large).is_some());
    }

    #[test]
    fn no_slots_and_too_many_partitions_give_no_session() {
        assert_eq!(create(&FetchSessions::new(0, 7), 0, 1), None);
        assert_eq!(create(&FetchSessions::new(5, 7), 0, MAX_PARTITIONS + 1), None);
    }

    #[test]
    fn all_sessions_together_are_bounded() {
        let cache = FetchSessions::new(100, 7);
        let ids: Vec<i32> = (0..10).map(|_| create(&cache, 0, MAX_PARTITIONS).expect("room")).collect();
        assert_eq!(cache.partitions(), 10 * MAX_PARTITIONS);
        assert_eq!(create(&cache, 0, 1), None);
        assert!(cache.touch(ids[0], at(0), MAX_PARTITIONS - bytes_of(1) / PARTITION_BYTES));
        let last = create(&cache, 0, 1).expect("room for one partition");
        assert!(!cache.touch(last, at(0), 2), "a session that outgrows the room is closed");
        assert!(cache.get(last).is_none());
        cache.remove(ids[1]);
        assert_eq!(cache.partitions(), 9 * MAX_PARTITIONS - bytes_of(1) / PARTITION_BYTES);
    }

    #[test]
    fn ids_are_positive_and_differ_between_seeds() {
        let one = FetchSessions::new(100, 1);
        let other = FetchSessions::new(100, 2);
        for _ in 0..100 {
            assert!(create(&one, 0, 1).is_some_and(|id| id > 0));
            assert!(create(&other, 0, 1).is_some_and(|id| id > 0));
        }
        assert_eq!(one.len(), 100);
        let common = one.cache.lock().entries.keys().filter(|id| other.get(**id).is_some()).count();
        assert_eq!(common, 0);
    }
}
