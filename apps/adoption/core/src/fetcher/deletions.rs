//! Delays the source's deletions, so that a standby outlasts a mistake there (rule E3).
//!
//! A *gap* is a range of records that the source has deleted before they could be copied. The metadata keep four gaps
//! for a partition, and merge older ones. When a partition's first copy begins, the source's log may already start
//! above 0. That normally counts as no gap, since the records may have been deleted before the link existed. It does
//! count in two cases, in which they were deleted later: the source added the partition after the mirror was created,
//! or the mirror fetcher has earlier seen its log start at 0.
//!
//! Deletions and compaction at the source have these special cases:
//!
//! - The source's log start rises: Our log start follows after `adopt.delete.delay.ms`, plus at most a sixteenth of
//!   that. A new leader restarts the delay. The delay lets a standby outlast a deletion by mistake. Topics with queues
//!   or dead letters have none, since deleted jobs must not run again. The delay ends early if disk space runs out, or
//!   at a gap that may hide a tombstone or transaction marker for the older records.
//! - A promotion that is not forced: The delay ends: after its cut, each leader deletes up to the last log start that
//!   it has seen at the source. The command waits for these deletions. It lists the records that stay, for example
//!   because their leader was elected after the promotion was ordered.
//! - A gap of more than 2^31 offsets: Each filler takes a segment, and one append adds at most 64 fillers.
//! - A gap while transactions are open in the mirror: Their outcome is unknown. The leader deletes all its records
//!   (R21), and writes abort markers at offsets in the gap. If a marker does not fit, its transaction still blocks no
//!   reader, since its batches are deleted (T12).
//! - A batch with a delete horizon: The mirror keeps the delete horizon that the source has set, subject to the rule
//!   for removing tombstones (K8).
//! - A control batch without its record: It ends no transaction, and compaction makes it a filler.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use millrace_metadata::config::ADOPT_DELETE_DELAY_MS;
use millrace_metadata::{Image, Topic};
use millrace_mutation::mutation;
use millrace_types::{Instant, Offset};

/// Deletions within this part of the delay share an entry, which bounds the entries of a partition.
const STEPS: u32 = 16;

/// The time after which the deletion at a promotion is repeated.
pub(super) const RETRY: Duration = Duration::from_secs(1);

/// The log start offsets that the source has shown. A new leader begins their delay anew.
#[derive(Debug, Default)]
pub(super) struct Deletions {
    /// Each offset with the time from which it applies. Both rise.
    waiting: VecDeque<(Instant, Offset)>,
    due: Offset,
    /// The time from which [`Self::release`] answers again.
    release_at: Option<Instant>,
}

impl Deletions {
    /// Takes the source's log `start`, and returns ours. A delay of zero also releases all earlier deletions.
    pub(super) fn follow(&mut self, now: Instant, start: Offset, delay: Duration) -> Offset {
        if delay.is_zero() {
            *self = Self { due: start, ..Self::default() };
        }
        while let Some((_, offset)) = self.waiting.front().copied().filter(|(at, _)| *at <= now) {
            self.due = offset;
            self.waiting.pop_front();
        }
        if start > self.last() {
            match self.waiting.back_mut().filter(|(at, _)| *at >= now.after(delay)) {
                Some((_, offset)) => *offset = start,
                None => self.waiting.push_back((now.after(delay + delay / STEPS), start)),
            }
        }
        self.due.min(start)
    }

    /// Returns the source's last log start, if that deletes some of the `copied` offsets.
    #[mutation(PromoteDeletedRecords => None)]
    pub(super) fn release(&mut self, now: Instant, copied: Range<Offset>) -> Option<Offset> {
        let start = self.last().min(copied.end);
        (start > copied.start && self.release_at <= Some(now)).then(|| {
            self.release_at = Some(now.after(RETRY));
            start
        })
    }

    fn last(&self) -> Offset {
        self.waiting.back().map_or(self.due, |(_, offset)| *offset)
    }

    /// The time of the next deletion.
    pub(super) fn next_at(&self) -> Option<Instant> {
        self.waiting.front().map(|(at, _)| *at)
    }
}

/// The delay for `topic`. Queues have none, since deleted jobs and dead letters must not run again.
#[mutation(DeleteWithSource => Duration::ZERO)]
pub(super) fn delay(image: &Image, topic: &Topic) -> Duration {
    let settings = &topic.settings;
    let is_delayed = settings.allows_trimming() && settings.queues.is_empty() && !settings.takes_dead_letters;
    Duration::from_millis(if is_delayed { image.local().config.get(ADOPT_DELETE_DELAY_MS).unsigned_abs() } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_deletions_wait_for_the_whole_delay_in_few_entries() {
        let mut deletions = Deletions::default();
        let mut now = Instant::ZERO;
        for second in 1..1_000 {
            now = now.after(Duration::from_secs(1));
            let start = deletions.follow(now, second, Duration::from_secs(160));
            assert!((second - 170..=(second - 160).max(0)).contains(&start), "{start} at {second}");
            assert!(deletions.waiting.len() <= 17);
        }
        assert_eq!((deletions.follow(now, 999, Duration::ZERO), deletions.next_at()), (999, None));
    }
}
