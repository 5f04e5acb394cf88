//! Guards a log that has uploaded records, but has lost all its producer snapshots. It would take a retry of such a
//! record for a new one (rule B6).
//!
//! Such a replica lets others lead for 15 minutes, but may have to lead nevertheless. If an unknown producer's batch
//! has a timestamp from before the loss, it may be a retry, and the replica answers UNKNOWN_SERVER_ERROR. The
//! application then learns that the outcome is unknown. An error about the sequence would not reach it, since clients
//! then send the batch again in a new epoch.
//!
//! That replica does append two kinds of batches from unknown producers. A batch with a timestamp after the loss is
//! taken to be new. So is a batch with sequence 0 whose timestamp is over 15 minutes before the loss, since a producer
//! that sets old timestamps could otherwise never begin. So a retry can still be appended twice if its timestamp is not
//! the time of its creation, or if it comes after the 15 minutes.

use std::time::Duration;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::{Instant, Now, Timestamp};

use super::Log;
use super::note_files::write_to_starts;
use crate::producer_state::{list_snapshots, read_snapshot};
use crate::segment::offset_notes::{LOSS_NOTE, decode, encode};
use crate::segment::{STARTS, read_whole};
use crate::wal::TierState;

/// How long the lost producers may retry. A producer that is silent for this long counts as idle anyway.
const RETRY_PERIOD_MS: u64 = 15 * 60 * 1_000;

impl Log {
    /// Until when producers that the log has lost may retry a batch.
    #[must_use]
    pub fn lost_producers_until(&self) -> Option<Instant> {
        self.published.lost_producers.get().map(|(_, until)| *until)
    }

    /// Whether this batch of an unknown producer may be in the store already. One that was created after the loss is
    /// not, so producers can go on. Nor does a first batch with a much older time count, since a producer that sets
    /// such times could never begin.
    #[mutation(AppendWithoutProducers => false)]
    pub(super) fn may_be_lost_retry(&self, header: &BatchHeader, now: Instant) -> bool {
        let Some(&(lost_at, until)) = self.published.lost_producers.get() else { return false };
        let is_recent_first = header.base_sequence == 0 && lost_at.abs_diff(header.base_timestamp) < RETRY_PERIOD_MS;
        now < until
            && header.has_producer()
            && header.base_timestamp < lost_at
            && (header.base_sequence > 0 || is_recent_first)
    }

    /// Looks for the loss after a recovery. It is noted, because the next snapshot hides it from a later start.
    pub(super) fn notice_lost_producers(&self, tier: TierState, now: Now) {
        if tier.known_folder() == 0 || tier.local_start <= self.log_start() || !self.is_readable() {
            return;
        }
        let noted = self.noted_loss();
        let mut lost_at = noted.map(|(at, _)| at).filter(|at| at.abs_diff(now.wall) < RETRY_PERIOD_MS);
        // An idle log gets no new snapshot, so each start would find the same loss again.
        let start = i32::try_from(tier.local_start & i64::from(i32::MAX)).unwrap_or(0);
        if noted.is_none_or(|(_, of_start)| of_start != start) && self.lacks_snapshots(tier) {
            let is_noted = write_to_starts(&self.home, LOSS_NOTE, &encode(now.wall, start))
                .is_some_and(|file| file.flush().is_ok());
            tracing::error!(partition = %self.partition, is_noted, "all producer snapshots are lost; retried batches fail unless another replica leads");
            lost_at = Some(now.wall);
        }
        if let Some(at) = lost_at {
            let until = now.instant.after(Duration::from_millis(RETRY_PERIOD_MS));
            self.published.lost_producers.get_or_init(|| (at, until));
        }
    }

    /// The time of the last loss, and the low 31 bits of the local start at that time.
    fn noted_loss(&self) -> Option<(Timestamp, i32)> {
        let notes = read_whole(&self.home.disk, &self.home.dir.join(STARTS)).ok()?;
        decode(notes.get(LOSS_NOTE..)?)
    }

    fn lacks_snapshots(&self, tier: TierState) -> bool {
        let is_intact = |offset| read_snapshot(&self.home, offset).is_some();
        let local = self.segments().first().map_or(0, |first| first.base())..=self.log_end();
        !is_intact(tier.local_start)
            && list_snapshots(&self.home)
                .is_ok_and(|all| !all.into_iter().any(|at| local.contains(&at) && is_intact(at)))
    }
}
