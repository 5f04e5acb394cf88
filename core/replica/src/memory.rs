//! Charges a replica's producers and keys to the owner of its topic (`docs/internals/produce.md`).
//!
//! Every replica counts, but only a leader refuses. A follower must take its leader's records.

mod traces;

use std::time::Duration;

use millrace_pools::{Charge, Kind, Owner, Pools};
use millrace_storage::AppendError;
use millrace_types::{Instant, LeaderEpoch, Now, Offset};

use self::traces::Traces;
use crate::log::{Entry, LogWriter};

/// The memory of a producer: its entries in two half-full maps, five batches, and a part of a snapshot in progress.
pub(crate) const PRODUCER_BYTES: usize = 512;

/// No client with an unanswered batch is silent for so long under one leader.
pub(crate) const IDLE_MS: u64 = 15 * 60_000;

/// The time for clients to repeat their batches at a new leader. Java gives up a refused batch after twice as much.
pub(crate) const GRACE_MS: u64 = 60_000;

/// The age of a timestamp from which a producer that the replica has not watched may shrink to a trace.
const STALE_MS: i64 = 3_600_000;

/// So many latest producers of a log may await an answer, whatever their timestamps say.
const LATEST: usize = 64;

/// Finds the records that have been committed for [`IDLE_MS`]. It trusts neither timestamps nor the wall clock.
#[derive(Debug)]
struct Idle {
    /// The epoch of the known leader.
    epoch: Option<LeaderEpoch>,
    /// The end of the records from before that leader, until they are known to be committed.
    awaited: Option<Offset>,
    /// The records below this offset are old enough.
    below: Offset,
    /// The records below this offset are old enough at `due`.
    next: Offset,
    due: Instant,
    /// From then until the end of the first period, stale timestamps count for the records below `next`.
    grace_end: Instant,
}

impl Idle {
    const UNKNOWN: Self =
        Self { epoch: None, awaited: None, below: 0, next: 0, due: Instant::NEVER, grace_end: Instant::NEVER };

    /// Returns whether a period has ended. Clients retry after an outage of any length, so each leader begins anew.
    fn follow(&mut self, now: Instant, epoch: Option<LeaderEpoch>, committed: Offset, end: Offset) -> bool {
        let after = |ms| now.after(Duration::from_millis(ms));
        let is_void = epoch.is_none() || epoch != self.epoch || committed < self.next;
        if let Some(awaited) = is_void.then_some(end).or(self.awaited) {
            let awaited = Some(awaited.min(end)).filter(|awaited| committed < *awaited);
            *self = Self { epoch, awaited, below: 0, next: committed, due: after(IDLE_MS), grace_end: after(GRACE_MS) };
        }
        let has_ended = self.due <= now;
        if has_ended {
            *self = Self { epoch, below: self.next, next: committed, due: after(IDLE_MS), ..Self::UNKNOWN };
        }
        has_ended
    }
}

/// A replica's part of the broker's pools.
#[derive(Debug)]
pub struct ReplicaMemory {
    producers: Charge,
    keys: Charge,
    idle: Idle,
    traces: Traces,
}

impl ReplicaMemory {
    /// The empty charges of a replica whose topic belongs to `owner`.
    #[must_use]
    pub fn new(pools: &Pools, owner: &Owner) -> Self {
        let [producers, keys] = [Kind::Producers, Kind::Keys].map(|kind| pools.get(kind).account(owner).charge(0));
        Self { producers, keys, idle: Idle::UNKNOWN, traces: Traces::default() }
    }

    pub(crate) fn move_to(&mut self, owner: &Owner) {
        self.producers.move_to(owner);
        self.keys.move_to(owner);
    }

    pub(crate) fn count_keys(&mut self, bytes: u64) {
        self.keys.set(usize::try_from(bytes).unwrap_or(usize::MAX));
    }

    /// The size to which the keys and the waiting pages of this replica may grow now.
    pub(crate) fn most_key_bytes(&self) -> u64 {
        let account = self.keys.account();
        if *account.owner() == Owner::Broker { u64::MAX } else { (self.keys.amount() + account.room()) as u64 }
    }

    pub(crate) fn count_key_refusal(&self) {
        self.keys.account().refuse();
    }

    /// Follows the producers of `log` after a step. `epoch` is that of the leader, if one is known.
    pub(crate) fn settle(&mut self, now: Now, epoch: Option<LeaderEpoch>, may_refuse: bool, log: &mut LogWriter) {
        self.traces.follow(log);
        let (end, has_changed) = (log.stored().log_end(), self.producers.amount() != self.producer_bytes(log));
        let has_ended = self.idle.follow(now.instant, epoch, log.high_watermark(), end);
        if has_ended {
            self.traces.age(may_refuse);
        }
        if has_changed || has_ended || self.idle.grace_end <= now.instant {
            self.count_producers(now, may_refuse, log);
        }
        // A replica that starts or catches up meets the producers of many hours at once, and cannot watch them all.
        let pool = self.producers.account().pool();
        if has_changed && !may_refuse && pool.used() / 2 > pool.size() && self.is_short() && may_forget(log) {
            // An eviction passes over all producers and traces, so it must free a part of them.
            let few = self.producers.amount() / PRODUCER_BYTES / 32;
            self.traces.evict(now, stale_below(now, LATEST, end, log), few, log);
            self.producers.set(self.producer_bytes(log));
        }
    }

    /// Keeps the producer that has repeated its batch at `offset`, since it may do so again.
    pub(crate) fn note_retry(&mut self, offset: Offset) {
        self.idle.below = self.idle.below.min(offset);
        self.idle.next = self.idle.next.min(offset);
    }

    fn producer_bytes(&self, log: &LogWriter) -> usize {
        log.stored().producer_count() * PRODUCER_BYTES + self.traces.bytes()
    }

    fn is_short(&self) -> bool {
        let account = self.producers.account();
        account.room() < account.held() / 4 + PRODUCER_BYTES
    }

    /// Forgets idle producers well before the limits, so that a steady flow of new ones is not refused.
    fn count_producers(&mut self, now: Now, sees_retries: bool, log: &mut LogWriter) {
        self.producers.set(self.producer_bytes(log));
        let most = log.stored().config().max_producers;
        let is_crowded = self.is_short() || log.stored().producer_count() >= most - most / 4;
        if is_crowded && self.idle.grace_end <= now.instant && may_forget(log) {
            self.idle.grace_end = now.instant.after(Duration::from_millis(GRACE_MS));
            self.traces.evict(now, stale_below(now, 0, self.idle.next, log), 0, log);
            self.producers.set(self.producer_bytes(log));
        }
        if self.idle.below == 0 || !may_forget(log) {
            return;
        }
        if is_crowded && sees_retries {
            log.forget_producers(self.idle.below);
        } else if is_crowded {
            self.traces.evict(now, self.idle.below, 0, log);
        }
        // A start would also load the producers that have expired in the usual way.
        let account = self.producers.account();
        if is_crowded || account.held() > account.pool().size() / 64 {
            log.note_forgotten_producers(self.idle.below);
        }
        self.producers.set(self.producer_bytes(log));
    }

    /// Checks that a leader has room for the producer of `entry`. The marker of an unknown producer ends no
    /// transaction here, so no consumer waits while its coordinator repeats it.
    pub(crate) fn admit(&mut self, entry: &Entry, now: Now, log: &mut LogWriter) -> Result<(), AppendError> {
        let (producer, is_marker) = match entry {
            Entry::Batches(batches, ..) => (batches.header().producer_id, false),
            Entry::Marker(marker, _) => (marker.producer.id, true),
        };
        if producer < 0 || log.stored().knows_producer(producer) || *self.producers.account().owner() == Owner::Broker {
            return Ok(());
        }
        if let Entry::Batches(batches, ..) = entry {
            self.traces.follow(log);
            self.traces.check(batches.header(), log.high_watermark())?;
        }
        self.count_producers(now, true, log);
        let (account, most) = (self.producers.account(), log.stored().config().max_producers);
        // A producer whose batch was refused must be able to abort. The excess takes no room from other owners.
        let may_exceed = is_marker && account.held() / 2 < account.pool().size();
        let reason = if account.room() < PRODUCER_BYTES && !may_exceed {
            account.refuse().to_string()
        } else if log.stored().producer_count() >= most {
            format!("it has reached producer.ids.max.per.partition={most}")
        } else {
            return Ok(());
        };
        Err(AppendError::TooManyProducers(reason.into()))
    }
}

fn may_forget(log: &LogWriter) -> bool {
    log.is_intact() && !log.is_truncating()
}

/// The offset, up to `most`, below which all producers are stale and none is among the `latest`.
fn stale_below(now: Now, latest: usize, most: Offset, log: &LogWriter) -> Offset {
    log.stored().first_active_producer(log.stored().certain(now.wall) - STALE_MS, latest, most)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at_ms;

    #[test]
    fn records_age_only_under_one_leader_and_until_a_truncation() {
        let mut idle = Idle::UNKNOWN;
        let steps = [(Some(1), 5), (Some(1), 7), (None, 7), (None, 7), (Some(2), 8), (Some(2), 9), (Some(2), 3)];
        let below = (0..).zip(steps).map(|(period, (epoch, committed))| {
            idle.follow(at_ms(period * IDLE_MS).instant, epoch, committed, committed);
            idle.below
        });
        assert_eq!(below.collect::<Vec<_>>(), [0, 5, 0, 0, 0, 8, 0]);
    }

    #[test]
    fn the_first_period_covers_all_stored_records() {
        let mut idle = Idle::UNKNOWN;
        for (ms, committed, end) in [(0, 0, 7), (1, 8, 9), (IDLE_MS + 1, 9, 9)] {
            idle.follow(at_ms(ms).instant, Some(1), committed, end);
        }
        assert_eq!(idle.below, 8);
    }
}
