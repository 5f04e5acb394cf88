//! Charges a replica's producers and keys to the owner of its topic (`docs/design/process.md#a-produce`).
//!
//! Only a leader sees retries, and only it can refuse. So it finds the idle producers for its followers, and also
//! refuses for them.
//!
//! The leader refuses new producers when their owner has no room, with these exceptions:
//!
//! - A transaction marker of a producer that the partition does not know also needs memory. The leader accepts it even
//!   without room, so that a producer whose batch was refused can abort. It refuses such markers only once the pool is
//!   exceeded by a quarter. The transaction coordinator then keeps the transaction in its own memory, and repeats the
//!   marker.
//! - A mirror of another cluster's topic cannot refuse batches. Instead it waits for room before it copies batches of
//!   new producers.
//! - Producers of internal topics are charged to the pool, but are never refused.
//!
//! The leader finds idle producers without the records' timestamps: it notes its high watermark about every 15 minutes
//! of its monotonic clock. A producer is *idle* if it has no open transaction, and its last record is below the second
//! newest of these noted offsets. That record is then at least 15 minutes old. Three rules protect producers that may
//! still retry:
//!
//! - Each new leader begins the 15 minutes anew, because clients retry after an outage.
//! - When a producer repeats a batch, the leader lowers the noted offsets to that batch's offset, so the producer is
//!   not idle.
//! - When the leader refuses a batch for lack of in-sync replicas, it discards the noted offsets, and the 15 minutes
//!   begin anew.
//!
//! The partition's file `starts` records the offset below which producers have expired, so a restart need not load
//! them. If a restart still loads more producers than their owner has room for, the leader refuses that owner's new
//! producers until loaded ones have become idle, which takes 15 minutes.
//!
//! When its memory for producers nears the limits, a follower sends the leader a *report*, at each change and again
//! after 5 s. The leader answers with an offset: producers whose last record is below it are idle. The follower forgets
//! only those producers, also while it catches up.
//!
//! A follower's report also says whether the topic's owner has no room left in the follower's pool `producers` or
//! `keys`. The leader then refuses new producers or keys on the follower's behalf, until the next report or for 15 s.
//! So a follower exceeds its pool only by the records that it has yet to fetch. Leaders of releases up to 0.1.3 get no
//! reports.
//!
//! A log that exceeds `producer.ids.max.per.partition` forgets its earliest producer, and could then append that
//! producer's retry twice. The leader prevents this by refusing new producers at the limit. But it goes by its own
//! broker's value of the setting, so a follower with a lower value would still forget producers. The setting should
//! therefore be the same on all brokers.

use std::time::Duration;

use millrace_pools::{Charge, Kind, Owner, Pools};
use millrace_raft::MemoryReport;
use millrace_storage::AppendError;
use millrace_types::{BrokerId, Instant, LeaderEpoch, Offset, ProducerId};

use crate::log::{Entry, LogWriter};

/// The memory of a producer: its entries in two half-full maps, five batches, and a part of a snapshot in progress.
pub(crate) const PRODUCER_BYTES: usize = 512;

/// No client with an unanswered batch is silent for so long under one leader.
pub(crate) const IDLE_MS: u64 = 15 * 60_000;

/// The time after which a follower repeats its report. A report holds three times as long.
const REPEAT: Duration = Duration::from_secs(5);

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
}

impl Idle {
    const UNKNOWN: Self = Self { epoch: None, awaited: None, below: 0, next: 0, due: Instant::NEVER };

    /// Returns whether a period has ended. Clients retry after an outage of any length, so each leader begins anew.
    fn follow(&mut self, now: Instant, epoch: Option<LeaderEpoch>, committed: Offset, end: Offset) -> bool {
        let due = || now.after(Duration::from_millis(IDLE_MS));
        let is_void = epoch.is_none() || epoch != self.epoch || committed < self.next;
        if let Some(awaited) = is_void.then_some(end).or(self.awaited) {
            let awaited = Some(awaited.min(end)).filter(|awaited| committed < *awaited);
            *self = Self { epoch, awaited, below: 0, next: committed, due: due() };
        }
        let has_ended = self.due <= now;
        if has_ended {
            *self = Self { epoch, awaited: None, below: self.next, next: committed, due: due() };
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
    /// On a follower: the offset below which its leader has found the producers idle.
    told_idle_below: Offset,
    /// On a follower that is short of room: its last report.
    sent: Option<MemoryReport>,
    /// From then on, a step looks at the pools even if this replica's charges are the same.
    check_at: Instant,
    /// On a leader: the followers that lack room, each with the end of its report.
    full: Vec<(BrokerId, MemoryReport, Instant)>,
}

impl ReplicaMemory {
    /// The empty charges of a replica whose topic belongs to `owner`.
    #[must_use]
    pub fn new(pools: &Pools, owner: &Owner) -> Self {
        let [producers, keys] = [Kind::Producers, Kind::Keys].map(|kind| pools.get(kind).account(owner).charge(0));
        let idle = Idle::UNKNOWN;
        let check_at = Instant::ZERO;
        Self { producers, keys, idle, told_idle_below: 0, sent: None, check_at, full: Vec::new() }
    }

    pub(crate) fn move_to(&mut self, owner: &Owner) {
        self.producers.move_to(owner);
        self.keys.move_to(owner);
    }

    fn is_brokers(&self) -> bool {
        matches!(self.producers.account().owner(), Owner::Broker)
    }

    /// The size to which the keys and the waiting pages of this replica may grow now.
    pub(crate) fn most_key_bytes(&self) -> u64 {
        if self.is_brokers() {
            u64::MAX
        } else if self.full.iter().any(|(_, report, _)| report.lacks_keys) {
            0
        } else {
            (self.keys.amount() + self.keys.account().room()) as u64
        }
    }

    pub(crate) fn count_key_refusal(&self) {
        self.keys.account().refuse();
    }

    /// Follows the producers of `log` and the bytes of the `keys` after a step. `epoch` is that of the leader, if one
    /// is known. Returns a report for that leader, if one is due.
    pub(crate) fn recount(
        &mut self,
        now: Instant,
        epoch: Option<LeaderEpoch>,
        leads: bool,
        keys: u64,
        log: &mut LogWriter,
    ) -> Option<MemoryReport> {
        if epoch != self.idle.epoch {
            self.told_idle_below = 0;
            self.sent = None;
            self.check_at = now;
            self.full = Vec::new();
        }
        self.full.retain(|(.., until)| now < *until);
        let has_ended = self.idle.follow(now, epoch, log.high_watermark(), log.stored().log_end());
        let keys = usize::try_from(keys).unwrap_or(usize::MAX);
        let is_due = has_ended || self.check_at <= now;
        if is_due {
            self.check_at = now.after(REPEAT);
        } else if self.sent.is_none() && (self.producers.amount(), self.keys.amount()) == (producer_bytes(log), keys) {
            return None;
        }
        self.keys.set(keys);
        let idle_below = if leads { self.idle.below } else { self.told_idle_below.min(log.high_watermark()) };
        self.count_producers(idle_below, log);

        let before = self.sent.take();
        if leads {
            return None;
        }
        let epoch = epoch?;
        let has_producers = self.producers.amount() > 0;
        let lacks_producers = has_producers && !self.has_room(log);
        let lacks_keys = keys > 0 && self.keys.account().room() == 0;
        let report = MemoryReport { epoch, lacks_producers, lacks_keys, idle_below: 0 };
        let asks = (has_producers && self.is_crowded(log)) || (has_ended && self.is_large());
        self.sent = (asks || lacks_keys).then_some(report);
        (self.sent != before || (is_due && self.sent.is_some())).then_some(report)
    }

    /// The time at which a report of a lack must be repeated, or ends.
    pub(crate) fn deadline(&self) -> Instant {
        let repeat = if self.sent.is_some_and(is_lack) { self.check_at } else { Instant::NEVER };
        self.full.iter().fold(repeat, |first, (.., until)| first.min(*until))
    }

    /// Takes the report of a follower, and tells it which producers it may forget.
    pub(crate) fn answer(
        &mut self,
        now: Instant,
        from: BrokerId,
        report: MemoryReport,
        log: &LogWriter,
    ) -> MemoryReport {
        self.full.retain(|(broker, ..)| *broker != from);
        if is_lack(report) {
            self.full.push((from, report, now.after(REPEAT * 3)));
        }
        MemoryReport { idle_below: self.idle.below.max(log.stored().producers_idle_below()), ..report }
    }

    pub(crate) const fn take_answer(&mut self, answer: MemoryReport) {
        self.told_idle_below = answer.idle_below;
    }

    /// Keeps the producer that has repeated its batch at `offset`, since it may do so again.
    pub(crate) fn note_retry(&mut self, offset: Offset) {
        self.idle.below = self.idle.below.min(offset);
        self.idle.next = self.idle.next.min(offset);
    }

    fn has_room(&self, log: &LogWriter) -> bool {
        self.producers.account().room() >= PRODUCER_BYTES
            && log.stored().producer_count() < log.stored().config().max_producers
    }

    /// Whether idle producers expire. That is well before the limits, so that a steady flow of new ones is not refused.
    fn is_crowded(&self, log: &LogWriter) -> bool {
        let account = self.producers.account();
        let most = log.stored().config().max_producers;
        account.room() < account.held() / 4 + PRODUCER_BYTES || log.stored().producer_count() >= most - most / 4
    }

    /// Whether it matters that a start would also load the producers that have expired in the usual way.
    fn is_large(&self) -> bool {
        let account = self.producers.account();
        account.held() > account.pool().size() / 64
    }

    fn count_producers(&mut self, idle_below: Offset, log: &mut LogWriter) {
        self.producers.set(producer_bytes(log));
        if idle_below == 0 || !log.is_intact() || log.is_truncating() {
            return;
        }
        let is_crowded = self.is_crowded(log);
        if is_crowded {
            log.forget_producers(idle_below);
        }
        if is_crowded || self.is_large() {
            log.note_forgotten_producers(idle_below);
        }
        self.producers.set(producer_bytes(log));
    }

    /// Checks that a leader and its followers have room for the producer of `entry`.
    pub(crate) fn admit(&mut self, entry: &Entry, log: &mut LogWriter) -> Result<(), AppendError> {
        match entry {
            Entry::Batches { batches, .. } => self.admit_producer(batches.header().producer_id, false, log),
            Entry::Marker { marker, .. } => self.admit_producer(marker.producer.id, true, log),
        }
    }

    /// The marker of an unknown producer ends no transaction here, so no consumer waits while its coordinator
    /// repeats it.
    pub(crate) fn admit_producer(
        &mut self,
        id: ProducerId,
        is_marker: bool,
        log: &mut LogWriter,
    ) -> Result<(), AppendError> {
        if id < 0 {
            return Ok(());
        }
        self.producers.set(producer_bytes(log));
        if (self.full.is_empty() && self.has_room(log)) || self.is_brokers() || log.stored().knows_producer(id) {
            return Ok(());
        }
        self.count_producers(self.idle.below, log);
        let account = self.producers.account();
        let most = log.stored().config().max_producers;
        // A producer whose batch was refused must be able to abort. All owners share the excess, since each topic can
        // be one.
        let used = account.pool().used();
        let size = account.pool().size();
        let may_exceed = is_marker && used.saturating_sub(size) < size / 4;
        let reason = if account.room() < PRODUCER_BYTES && !may_exceed {
            account.refuse().to_string()
        } else if log.stored().producer_count() >= most {
            format!("it has reached producer.ids.max.per.partition={most}")
        } else if let Some((broker, ..)) = self.full.iter().find(|(_, report, _)| report.lacks_producers && !is_marker)
        {
            format!("its replica on broker {} has no room for more producers of {}", broker.0, account.owner())
        } else {
            return Ok(());
        };
        Err(AppendError::TooManyProducers(reason.into()))
    }
}

fn producer_bytes(log: &LogWriter) -> usize {
    log.stored().producer_count() * PRODUCER_BYTES
}

const fn is_lack(report: MemoryReport) -> bool {
    report.lacks_producers || report.lacks_keys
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
