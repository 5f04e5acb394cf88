//! Delays the source's deletions, so that a standby outlasts a mistake there (rule E3).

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
    let is_delayed = settings.delete && settings.queues.is_empty() && !settings.takes_dead_letters;
    Duration::from_millis(if is_delayed { image.local().config.get(ADOPT_DELETE_DELAY_MS).unsigned_abs() } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_deletions_wait_for_the_whole_delay_in_few_entries() {
        let (mut deletions, mut now) = (Deletions::default(), Instant::ZERO);
        for second in 1..1_000 {
            now = now.after(Duration::from_secs(1));
            let start = deletions.follow(now, second, Duration::from_secs(160));
            assert!((second - 170..=(second - 160).max(0)).contains(&start), "{start} at {second}");
            assert!(deletions.waiting.len() <= 17);
        }
        assert_eq!((deletions.follow(now, 999, Duration::ZERO), deletions.next_at()), (999, None));
    }
}
