//! The rate limit of the scrub (the background search for corruption), and statistics of corruption and repair. All
//! logs of a broker share them.
//!
//! The scrub reads through the page cache. So it finds corruption under a cached page only after that page's eviction.
//! The scrub moves on to the next log after at most 1,024 reads. Each log counts as at least 1 MiB against the scrub's
//! rate, however small it is. One step is under way at a time, so that a disk which is slower than the rate does not
//! queue a step of each log in front of other work.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use millrace_types::Instant;
use parking_lot::Mutex;

use super::check::STEP;
use crate::cleaner::{Cleaner, Ticket};

/// How corruption was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DetectedBy {
    /// When the log was opened.
    Start,
    /// By the scrub, the background search for corruption.
    Scrub,
    /// When the records were read for another replica.
    Replication,
}

impl DetectedBy {
    /// All values.
    pub const ALL: [Self; 3] = [Self::Start, Self::Scrub, Self::Replication];

    /// The label in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Scrub => "scrub",
            Self::Replication => "replication",
        }
    }
}

/// Counts record ranges and their total size in bytes.
#[derive(Debug, Default)]
struct Tally {
    ranges: AtomicU64,
    bytes: AtomicU64,
}

impl Tally {
    fn add(&self, bytes: u64) {
        self.ranges.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn snapshot(&self) -> (u64, u64) {
        (self.ranges.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed))
    }
}

#[derive(Debug, Default)]
struct Inner {
    /// The scrub rate in bytes per second; 0 disables scrubbing.
    rate: u64,
    /// The time at which the last reserved turn ends. Logs are scrubbed one after the other, so the next log's turn
    /// cannot begin earlier.
    reserved: Mutex<Instant>,
    /// Whether a `ScrubPermit` exists.
    is_stepping: AtomicBool,
    scrubbed: AtomicU64,
    cleaner: Cleaner,
    reopenings: Cleaner,
    found: [Tally; DetectedBy::ALL.len()],
    repaired: [Tally; DetectedBy::ALL.len()],
    given_up: [AtomicU64; DetectedBy::ALL.len()],
}

/// The rate at which the scrub reads the segments of all logs together, and its statistics. Clones share both. The
/// default disables scrubbing.
#[derive(Debug, Clone, Default)]
pub struct Scrubber(Arc<Inner>);

/// The statistics since the start of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct IntegritySnapshot {
    /// Bytes whose checksums were verified.
    pub scrubbed_bytes: u64,
    /// The number of corrupt ranges found and their total bytes, indexed by `DetectedBy`.
    pub found: [(u64, u64); DetectedBy::ALL.len()],
    /// The number of repaired ranges and their total bytes, indexed by `DetectedBy`.
    pub repaired: [(u64, u64); DetectedBy::ALL.len()],
    /// The number of corrupt ranges whose repair was given up, indexed by `DetectedBy`. Either the range was deleted or
    /// truncated first, or no replica could repair it any more.
    pub given_up: [u64; DetectedBy::ALL.len()],
}

/// The period in which one log is scrubbed (checked for corruption). It consists of steps that check about 1 MiB each,
/// with pauses in between to stay within the rate limit.
#[derive(Debug)]
pub struct ScrubTurn {
    last: Instant,
    pause: Duration,
    left: u32,
}

impl ScrubTurn {
    /// Uses up one step and returns when to run it, or `None` if the turn is over. The scrub does not catch up on time
    /// lost to a slow disk.
    pub fn next(&mut self, now: Instant) -> Option<Instant> {
        self.left = self.left.checked_sub(1)?;
        self.last = self.last.max(now).after(self.pause);
        Some(self.last)
    }
}

/// The right to run a step of the scrub. Dropping it lets the next step begin.
#[derive(Debug)]
pub struct ScrubPermit(Scrubber);

impl Drop for ScrubPermit {
    fn drop(&mut self) {
        let Scrubber(scrubber) = &self.0;
        scrubber.is_stepping.store(false, Ordering::Release);
    }
}

impl Scrubber {
    /// Creates the shared scrub state with the given rate limit; 0 disables scrubbing.
    #[must_use]
    pub fn new(bytes_per_second: u64) -> Self {
        Self(Arc::new(Inner { rate: bytes_per_second, ..Inner::default() }))
    }

    /// Reserves a turn of `steps` scrub steps for one log. Logs take turns, and no two are scrubbed at the same time.
    /// `None` if scrubbing is disabled.
    #[must_use]
    pub fn reserve(&self, now: Instant, steps: u32) -> Option<ScrubTurn> {
        if self.0.rate == 0 {
            return None;
        }
        let pause = Duration::from_micros(STEP * 1_000_000 / self.0.rate);
        let mut reserved = self.0.reserved.lock();
        // Unused time is not saved up: the scrub never reads in bursts.
        let turn = ScrubTurn { last: reserved.max(now), pause, left: steps };
        *reserved = turn.last.after(pause.saturating_mul(steps));
        Some(turn)
    }

    /// Returns the permit for a step, or `None` while the step of another log is under way.
    #[must_use]
    pub fn begin_step(&self) -> Option<ScrubPermit> {
        if self.0.is_stepping.swap(true, Ordering::Acquire) { None } else { Some(ScrubPermit(self.clone())) }
    }

    /// The queue in which the broker's logs wait for their compaction.
    #[must_use]
    pub fn cleaner(&self) -> &Cleaner {
        &self.0.cleaner
    }

    /// Joins the queue in which the broker's failed logs wait to be opened again, one at a time.
    #[must_use]
    pub fn enqueue_reopening(&self) -> Ticket {
        self.0.reopenings.enqueue()
    }

    /// Counts bytes that the scrub has read.
    pub(crate) fn scrubbed(&self, bytes: u64) {
        self.0.scrubbed.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts a corrupt range.
    pub fn found(&self, by: DetectedBy, bytes: u64) {
        Self::tally(&self.0.found, by, bytes);
    }

    /// Counts a repaired range.
    pub fn repaired(&self, by: DetectedBy, bytes: u64) {
        Self::tally(&self.0.repaired, by, bytes);
    }

    /// Counts a corrupt range that was deleted or truncated, or that no replica could repair any more.
    pub fn given_up(&self, by: DetectedBy) {
        if let Some(given_up) = self.0.given_up.get(by as usize) {
            given_up.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn tally(tallies: &[Tally], by: DetectedBy, bytes: u64) {
        if let Some(tally) = tallies.get(by as usize) {
            tally.add(bytes);
        }
    }

    /// The statistics at this moment.
    #[must_use]
    pub fn snapshot(&self) -> IntegritySnapshot {
        IntegritySnapshot {
            scrubbed_bytes: self.0.scrubbed.load(Ordering::Relaxed),
            found: self.0.found.each_ref().map(Tally::snapshot),
            repaired: self.0.repaired.each_ref().map(Tally::snapshot),
            given_up: self.0.given_up.each_ref().map(|given_up| given_up.load(Ordering::Relaxed)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_holds_for_all_logs_together() {
        let integrity = Scrubber::new(2 * STEP);
        let now = Instant::from_micros(5_000_000);
        let other = integrity.clone();
        let steps = |integrity: &Scrubber, now, steps| -> Vec<u64> {
            let mut turn = integrity.reserve(now, steps).expect("there is a scrub");
            std::iter::from_fn(|| turn.next(now)).map(Instant::as_micros).collect()
        };
        assert_eq!(steps(&integrity, now, 2), [5_500_000, 6_000_000]);
        assert_eq!(steps(&other, now, 1), [6_500_000], "after the turn of the other log");
        assert_eq!(steps(&integrity, Instant::from_micros(60_000_000), 1), [60_500_000], "unused time is not saved up");
        assert!(Scrubber::default().reserve(now, 1).is_none());
    }

    #[test]
    fn one_step_is_under_way_at_a_time() {
        let scrubber = Scrubber::new(STEP);
        let permit = scrubber.begin_step().expect("the first step");
        assert!(scrubber.clone().begin_step().is_none());
        assert!(scrubber.begin_step().is_none(), "a refusal frees nothing");
        drop(permit);
        assert!(scrubber.begin_step().is_some());
    }

    #[test]
    fn corruption_is_counted_by_how_it_was_found() {
        let integrity = Scrubber::new(0);
        integrity.found(DetectedBy::Scrub, 10);
        integrity.found(DetectedBy::Scrub, 5);
        integrity.repaired(DetectedBy::Replication, 7);
        let snapshot = integrity.snapshot();
        assert_eq!(snapshot.found, [(0, 0), (2, 15), (0, 0)]);
        assert_eq!(snapshot.repaired, [(0, 0), (0, 0), (1, 7)]);
    }
}
