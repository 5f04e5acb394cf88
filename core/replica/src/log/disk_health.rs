//! The health of the replica's disk: whether it hangs or is full.
//!
//! A hung disk reports no error: a flush or write simply never completes (`docs/design/process.md`). On a full disk
//! every append fails and leaves the log unchanged. Votes and other hard state can still be written, because the
//! write-ahead log reserves space.
//!
//! A write is timed from when it is the oldest in the queue, so a long queue that moves is no hang. Flushes that no
//! request waits for do not count.
//!
//! On a full disk, a follower reports that it is ineligible to lead. Its pauses between fetches double from 200 ms to 5
//! s, even if the leader reminds it to fetch (R17). acks=all waits for it until it leaves the in-sync set (R10, V3).
//! One successful append does not end the state, since a small batch may still fit.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_storage::AppendError;
use millrace_types::{Doubling, Instant, Now};

use super::LogWriter;

/// How long a flush or write may be under way before the disk counts as hanging.
pub(crate) const STALL_THRESHOLD: Duration = Duration::from_secs(3);
/// The time that the disk gets after the process has stood still, to report the work that was under way.
const RESUME_TIME: Duration = Duration::from_millis(500);
/// The disk counts as full once appends have been failing for lack of space for this long.
///
/// The disk counts as having space again when the last failure is this long ago and an append has succeeded since.
const DISK_FULL_THRESHOLD: Duration = Duration::from_secs(2);
/// The pauses before a follower fetches again after failed appends.
const REFETCH: Doubling = Doubling { first: Duration::from_millis(200), longest: Duration::from_secs(5) };

/// The state of the replica's disk.
#[derive(Debug, Default)]
pub(super) struct DiskHealth {
    flush: PendingIo,
    write: PendingIo,
    hangs: bool,
    /// No hang begins before this time.
    excused_until: Instant,
    /// The milliseconds that a flush may spend behind earlier ones, on a disk that is slow and does not hang.
    queueing_ms: u16,
    /// Whether the last append could not open its segment.
    pub(super) lacks_segment: bool,
    /// The appends in a row for which the process has lacked descriptors or memory.
    pub(super) shortages: u8,
    no_space: Option<NoSpace>,
    /// The follower's most recent backoff after a failed append.
    pause: Duration,
}

/// The sequence number and start time of the pending flush or write, if any.
#[derive(Debug, Default)]
struct PendingIo(Option<(u64, Instant)>);

/// Appends that were refused for lack of space.
#[derive(Debug, Clone, Copy)]
struct NoSpace {
    /// When the first append was refused.
    since: Instant,
    /// When the latest append was refused.
    last: Instant,
    /// Whether an append has succeeded since the latest refusal.
    took: bool,
    /// Whether the refusals have gone on for at least the duration [`DISK_FULL_THRESHOLD`], so that the disk counts as
    /// full.
    lasts: bool,
}

impl PendingIo {
    /// Records the sequence number of the pending flush or write, or `None` if there is none. A changed number means
    /// that the disk has made progress, and restarts the timeout.
    fn note(&mut self, now: Instant, number: Option<u64>) {
        if self.0.map(|(known, _)| known) != number {
            self.0 = number.map(|number| (number, now));
        }
    }

    fn overdue_at(&self) -> Instant {
        self.0.map_or(Instant::NEVER, |(_, since)| since.after(STALL_THRESHOLD))
    }
}

impl DiskHealth {
    /// An append has succeeded.
    pub(super) const fn appended(&mut self) {
        self.lacks_segment = false;
        self.shortages = 0;
        self.pause = Duration::ZERO;
        if let Some(no_space) = &mut self.no_space {
            no_space.took = true;
        }
    }

    /// Records that an append was refused for lack of space. Returns whether this is the first refusal since the disk
    /// last had space.
    fn refused(&mut self, now: Instant) -> bool {
        let is_first = self.no_space.is_none();
        let no_space = self.no_space.get_or_insert(NoSpace { since: now, last: now, took: false, lasts: false });
        no_space.last = now;
        no_space.took = false;
        no_space.lasts |= no_space.since.after(DISK_FULL_THRESHOLD) <= now;
        is_first
    }

    /// Returns the backoff before a follower refetches after a failed append. It grows with each call.
    #[mutation(NoPause => REFETCH.first)]
    pub(super) fn pause(&mut self) -> Duration {
        self.pause = REFETCH.after(self.pause);
        self.pause
    }

    /// The next time at which a timeout can change whether the disk counts as hung or full.
    pub(super) fn deadline(&self) -> Instant {
        let overdue = if self.hangs { Instant::NEVER } else { self.overdue_at() };
        overdue.min(self.no_space.map_or(Instant::NEVER, NoSpace::over_at))
    }

    /// Whether a flush or write has been pending for too long. A hung disk reports no error, so only a timeout detects
    /// it.
    #[mutation(NeverStalled => false)]
    fn is_overdue(&self, now: Instant) -> bool {
        self.overdue_at() <= now
    }

    fn overdue_at(&self) -> Instant {
        let queueing = Duration::from_millis(self.queueing_ms.into());
        self.flush.overdue_at().min(self.write.overdue_at()).after(queueing).max(self.excused_until)
    }

    fn is_full(&self) -> bool {
        self.no_space.is_some_and(|no_space| no_space.lasts)
    }
}

impl NoSpace {
    fn over_at(self) -> Instant {
        if self.took { self.last.after(DISK_FULL_THRESHOLD) } else { Instant::NEVER }
    }
}

impl LogWriter {
    /// Takes the time of the broker's last flush. A replica's flush can wait for one that is under way, and need two.
    pub(crate) fn set_flush_time(&mut self, time: Duration) {
        self.health.queueing_ms = u16::try_from(2 * time.min(STALL_THRESHOLD).as_millis()).unwrap_or(u16::MAX);
    }

    /// Takes the latest time at which the process may have stood still, which is no fault of the disk.
    #[mutation(BlameDiskForPause)]
    pub(crate) fn set_absent_at(&mut self, at: Instant) {
        if !self.health.hangs {
            self.health.excused_until = at.after(RESUME_TIME);
        }
    }

    /// Whether the disk hangs.
    pub(crate) const fn disk_hangs(&self) -> bool {
        self.health.hangs
    }

    /// Whether appends keep failing for lack of descriptors or memory.
    pub(crate) const fn has_shortage(&self) -> bool {
        self.health.shortages > 1
    }

    /// Whether the disk has been full for a while.
    pub(crate) fn disk_is_full(&self) -> bool {
        self.health.is_full()
    }

    /// Updates whether the disk counts as hung or full. A slow flush counts as a hang only if acknowledgements wait for
    /// flushes. On topics that acknowledge from the page cache, long flushes are normal.
    pub(crate) fn watch_disk(&mut self, now: Now) {
        let now = now.instant;
        let partition = self.log.partition();
        let acks_wait_for_flush = self.log.config().flush_messages <= 1;
        let flush = if acks_wait_for_flush { self.flushing.running() } else { None };
        self.health.flush.note(now, flush);
        self.health.write.note(now, self.writes.oldest());
        let hangs = self.health.is_overdue(now);
        if std::mem::replace(&mut self.health.hangs, hangs) != hangs {
            let flush_pending = self.health.flush.0.is_some();
            let write_pending = self.health.write.0.is_some();
            let change = if hangs { "disk I/O is overdue" } else { "disk I/O is no longer overdue" };
            tracing::debug!(%partition, flush_pending, write_pending, "{change}");
        }
        if self.health.no_space.is_some_and(|no_space| no_space.over_at() <= now) {
            self.health.no_space = None;
            tracing::info!(%partition, "the disk has space for records again");
        }
        self.view.set_disk(hangs, self.health.is_full());
    }

    /// Returns the backoff of a follower that has just deleted records, and lets the later ones grow from it.
    pub(crate) fn first_pause(&mut self) -> Duration {
        self.health.pause = Duration::ZERO;
        self.health.pause()
    }

    pub(super) fn refused_for_space(&mut self, now: Now, error: &AppendError) {
        if self.health.refused(now.instant) {
            tracing::warn!(partition = %self.log.partition(), %error, "the disk is full: records are refused");
        }
    }
}
