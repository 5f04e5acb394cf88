//! The offsets of a segment that a reader has verified, for as long as their pages stay as they are (rule W8).
//!
//! Several consumers that replay a log then pay for each checksum once. The segment forgets all ranges when any page may
//! come back from the disk, when its file changes, and after [`LIFETIME`].

use std::ops::Range;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::Offset;

use crate::disk::CacheStamp;

/// The most ranges of a segment. Each consumer that reads far from all others needs one.
const MAX_RANGES: usize = 8;

/// The longest time that a verification counts. Nothing shows that another program has loaded an evicted page again.
const LIFETIME: Duration = Duration::from_secs(10);

/// The verified ranges of one segment.
#[derive(Debug, Default)]
pub(super) struct VerifiedRanges {
    /// They neither overlap nor touch. The range that has grown last comes last.
    ranges: Vec<Range<Offset>>,
    /// The stamp of the first read that the ranges may stem from.
    stamp: Option<CacheStamp>,
    /// How often the ranges were forgotten.
    generation: u64,
}

impl VerifiedRanges {
    /// Begins a read of a file that has `stamp`. Returns the generation for [`Self::covers`] and [`Self::add`].
    pub(super) fn begin_read(&mut self, stamp: CacheStamp) -> u64 {
        if self.is_outdated(stamp) {
            self.stamp = Some(stamp);
            self.forget();
        }
        self.generation
    }

    #[mutation(TrustChangedFile => false)]
    fn is_outdated(&self, stamp: CacheStamp) -> bool {
        self.stamp.is_none_or(|first| first.change != stamp.change || first.taken + LIFETIME <= stamp.taken)
    }

    #[mutation(TrustReloadedPages)]
    pub(super) fn forget(&mut self) {
        self.ranges = Vec::new();
        self.generation += 1;
    }

    pub(super) fn covers(&self, generation: u64, offsets: &Range<Offset>) -> bool {
        let covers = |range: &Range<Offset>| range.start <= offsets.start && offsets.end <= range.end;
        generation == self.generation && self.ranges.iter().any(covers)
    }

    /// Notes `offsets` as verified, unless their pages may have changed since their read began.
    pub(super) fn add(&mut self, generation: u64, mut offsets: Range<Offset>) {
        if generation != self.generation {
            return;
        }
        self.ranges.retain(|range| {
            let is_apart = range.end < offsets.start || offsets.end < range.start;
            if !is_apart {
                offsets = range.start.min(offsets.start)..range.end.max(offsets.end);
            }
            is_apart
        });
        if self.ranges.len() == MAX_RANGES {
            self.ranges.remove(0);
        }
        self.ranges.push(offsets);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn ranges_join_but_never_span_a_gap_and_their_number_is_bounded() {
        let mut verified = VerifiedRanges::default();
        [0..5, 6..9].into_iter().for_each(|offsets| verified.add(0, offsets));
        assert!(verified.covers(0, &(1..5)) && !verified.covers(0, &(4..7)));
        verified.add(0, 5..6);
        assert!(verified.covers(0, &(0..9)) && !verified.covers(0, &(0..10)));
        (1..100).for_each(|number| verified.add(0, 10 * number..10 * number + 1));
        assert_eq!(verified.ranges.len(), MAX_RANGES);
    }

    #[test]
    fn a_read_that_began_before_pages_were_loaded_proves_nothing() {
        let mut verified = VerifiedRanges::default();
        let stamp = CacheStamp { change: (1, 2, 3), taken: Instant::now() };
        let earlier = verified.begin_read(stamp);
        verified.forget();
        verified.add(earlier, 0..5);
        let later = verified.begin_read(stamp);
        assert!(!verified.covers(later, &(0..5)));
    }

    #[test]
    fn a_verification_expires_although_reads_go_on() {
        let mut verified = VerifiedRanges::default();
        let start = Instant::now();
        let stamp = |seconds| CacheStamp { change: (1, 2, 3), taken: start + Duration::from_secs(seconds) };
        let first = verified.begin_read(stamp(0));
        verified.add(first, 0..5);
        for (seconds, counts) in [(5, true), (9, true), (10, false)] {
            let generation = verified.begin_read(stamp(seconds));
            assert_eq!(verified.covers(generation, &(0..5)), counts, "after {seconds} s");
        }
    }
}
