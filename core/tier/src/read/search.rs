//! Searches remote records by timestamp (rule B13).

use std::time::Duration;

use millrace_storage::search_batches;
use millrace_types::{Instant, LeaderEpoch, Offset, Timestamp};

use super::part::Part;
use super::{Miss, Reader, RemoteLog};

/// The timestamp, the offset and the leader epoch of a record.
type TimestampedOffset = (Timestamp, Offset, LeaderEpoch);

/// The progress of a search, which its request keeps between the attempts.
///
/// A pass looks for the first record that reaches `bound`. The search for the greatest timestamp lowers the bound after
/// each pass without a result. The first bound from the manifest is too high only if its record is deleted or local.
#[derive(Debug, Clone, Copy)]
pub struct Search {
    since: Option<Timestamp>,
    bound: Timestamp,
    /// No record below this offset reaches the bound.
    from: Offset,
    /// No record below `from` has a greater timestamp.
    passed: Timestamp,
}

impl Search {
    /// A search for the first record at or after `since`, or without it, for the first with the greatest timestamp.
    #[must_use]
    pub fn new(since: Option<Timestamp>) -> Self {
        let bound = since.unwrap_or(Timestamp::MAX);
        Self { since, bound, from: 0, passed: Timestamp::MIN }
    }

    /// The argument of [`Search::new`].
    #[must_use]
    pub const fn since(&self) -> Option<Timestamp> {
        self.since
    }
}

impl Reader {
    /// Continues a search below `upto`. `local` is the result among the local records, and is returned unless a remote
    /// record is better.
    ///
    /// # Errors
    /// A part is not in the cache yet.
    pub fn search(
        &self,
        now: Instant,
        log: &RemoteLog<'_>,
        search: &mut Search,
        upto: Offset,
        local: Option<TimestampedOffset>,
    ) -> Result<Option<TimestampedOffset>, Miss> {
        let is_greatest = search.since.is_none();
        while !is_greatest || search.bound >= local.map_or(0, |(timestamp, ..)| timestamp.max(0)) {
            match self.pass(now, log, search, upto)? {
                None if is_greatest => *search = Search { bound: search.passed, ..Search::new(None) },
                found => return Ok(found.or(local)),
            }
        }
        Ok(local)
    }

    fn pass(
        &self,
        now: Instant,
        log: &RemoteLog<'_>,
        search: &mut Search,
        upto: Offset,
    ) -> Result<Option<TimestampedOffset>, Miss> {
        let Search { since, bound, from, passed } = search;
        let upto = upto.min(log.offsets.end);
        *from = log.offsets.start.max(*from);
        let mut is_below = |timestamp: Timestamp| {
            if timestamp < *bound {
                *passed = timestamp.max(*passed);
            }
            timestamp < *bound
        };
        while *from < upto {
            let skips = |part: &Part| part.base >= upto || is_below(part.max_timestamp);
            let Some(blocks) = self.0.lock().find(now, log, from, skips)? else { break };
            let end = blocks.part.id.end.min(upto);
            let found = search_batches(&blocks.batches(*from, None), *since, *from..end);
            let mut cache = self.0.lock();
            cache.keep(now, blocks.part.id, Duration::ZERO);
            match found {
                Some((_, offset, epoch)) if !log.has_epoch(offset, epoch) => {
                    *from = 0;
                    return Err(cache.reject(now, &blocks.part, offset));
                }
                Some((timestamp, ..)) if !is_below(timestamp) => return Ok(found),
                _ => *from = end,
            }
        }
        Ok(None)
    }
}
