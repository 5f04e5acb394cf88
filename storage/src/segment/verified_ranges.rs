//! The offsets of a segment that a reader has verified, for as long as their pages stay as they are (rule W8).
//!
//! Several consumers that replay a log then pay for each checksum once. The segment forgets all ranges when any page may
//! come back from the disk, and when the [stamp](crate::disk::File::cache_stamp) of its file changes.

use std::ops::Range;

use millrace_mutation::mutation;
use millrace_types::Offset;

use crate::disk::CacheStamp;

/// The most ranges of a segment. Each consumer that reads far from all others needs one.
const MAX_RANGES: usize = 8;

/// The verified ranges of one segment.
#[derive(Debug, Default)]
pub(super) struct VerifiedRanges {
    /// They neither overlap nor touch. The range that has grown last comes last.
    ranges: Vec<Range<Offset>>,
    stamp: CacheStamp,
    /// How often the ranges were forgotten.
    generation: u64,
}

impl VerifiedRanges {
    /// Begins a read of a file that has `stamp`. Returns the generation for [`Self::covers`] and [`Self::add`].
    pub(super) fn begin_read(&mut self, stamp: CacheStamp) -> u64 {
        if self.is_outdated(stamp) {
            self.stamp = stamp;
            self.forget();
        }
        self.generation
    }

    #[mutation(TrustChangedFile => false)]
    fn is_outdated(&self, stamp: CacheStamp) -> bool {
        self.stamp != stamp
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
        let earlier = verified.begin_read(CacheStamp::default());
        verified.forget();
        verified.add(earlier, 0..5);
        let later = verified.begin_read(CacheStamp::default());
        assert!(!verified.covers(later, &(0..5)));
    }
}
