//! Offsets by timestamp (`ListOffsets`).

use millrace_types::{LeaderEpoch, Offset, Timestamp};

use super::slice::{TimeQuery, WarmJob};
use super::{LogView, ReadError};
use crate::disk::DiskError;
use crate::index::NO_MAX;
use crate::segment::{Content, Pages, SearchResult, SearchTarget, TimestampedOffset};

/// The result of a search by timestamp.
#[derive(Debug)]
pub enum ByTime {
    /// The timestamp, offset and leader epoch of the record, or `None` if no record matches.
    Found(Option<(Timestamp, Offset, LeaderEpoch)>),
    /// The search needs pages that are not in memory: run the job on a storage thread, then search again.
    Cold(WarmJob),
}

impl LogView {
    /// The first record below `upto` with a timestamp of `timestamp` or later. At most one batch is decompressed,
    /// unless the timestamps in headers are wrong.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn offset_for_timestamp(&self, timestamp: Timestamp, upto: Offset) -> Result<ByTime, ReadError> {
        self.by_time(TimeQuery::From(timestamp), upto)
    }

    /// Finds the record with the greatest timestamp among the offsets below `upto`. On a tie, the first record wins.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn max_timestamp(&self, upto: Offset) -> Result<ByTime, ReadError> {
        self.by_time(TimeQuery::Greatest, upto)
    }

    fn by_time(&self, wanted: TimeQuery, upto: Offset) -> Result<ByTime, ReadError> {
        Ok(match self.search(wanted, upto, Pages::Resident)? {
            SearchResult::Done(found) => ByTime::Found(found),
            SearchResult::Cold => ByTime::Cold(WarmJob::search(self.clone(), wanted, upto)),
            SearchResult::Corrupt(offset) => return Err(self.corrupt_at(offset)),
        })
    }

    /// Searches the log's segments for the wanted record.
    pub(super) fn search(
        &self,
        wanted: TimeQuery,
        upto: Offset,
        pages: Pages,
    ) -> Result<SearchResult<Option<TimestampedOffset>>, DiskError> {
        match wanted {
            TimeQuery::From(timestamp) => self.search_from(timestamp, false, upto, pages),
            TimeQuery::Greatest => match self.greatest(upto, pages)? {
                SearchResult::Done(NO_MAX) => Ok(SearchResult::Done(None)),
                SearchResult::Done(max) => self.search_from(max, true, upto, pages),
                SearchResult::Cold => Ok(SearchResult::Cold),
                SearchResult::Corrupt(offset) => Ok(SearchResult::Corrupt(offset)),
            },
        }
    }

    fn search_from(
        &self,
        timestamp: Timestamp,
        greatest: bool,
        upto: Offset,
        pages: Pages,
    ) -> Result<SearchResult<Option<TimestampedOffset>>, DiskError> {
        let from = self.local_start();
        let upto = upto.min(self.log_end());
        let sought = SearchTarget { timestamp, greatest, from, upto };
        for segment in self.published.segments.load().iter() {
            if segment.base() >= upto {
                break;
            }
            if !may_hold(&segment.content().read(), &sought) {
                continue;
            }
            match segment.find_timestamp(sought, pages, &self.published.epochs)? {
                SearchResult::Done(None) => {}
                found => return Ok(found),
            }
        }
        Ok(SearchResult::Done(None))
    }

    /// The greatest timestamp of the local records below offset `upto`, or [`NO_MAX`] if there is none.
    fn greatest(&self, upto: Offset, pages: Pages) -> Result<SearchResult<Timestamp>, DiskError> {
        let offsets = self.local_start()..upto.min(self.log_end());
        let mut max = NO_MAX;
        // The first segment comes last: it has to be read if it has deleted records, but is seldom the newest.
        for segment in self.published.segments.load().iter().rev() {
            let overlaps = segment.base().max(offsets.start) < segment.next().min(offsets.end);
            if overlaps && segment.content().read().max_timestamp() > max {
                match segment.max_timestamp_of(&offsets, pages, &self.published.epochs)? {
                    SearchResult::Done(timestamp) => max = max.max(timestamp),
                    unfinished => return Ok(unfinished),
                }
            }
        }
        Ok(SearchResult::Done(max))
    }
}

/// If a batch header has no max timestamp, the batch's records are assumed to be at most this many milliseconds newer
/// than its first record.
const SPREAD: Timestamp = 60_000;

/// Whether a segment may hold the sought record, judging by the segment's summary.
fn may_hold(content: &Content, sought: &SearchTarget) -> bool {
    let spread = if content.is_estimated() { SPREAD } else { 0 };
    content.next() > sought.from && content.max_timestamp().saturating_add(spread) >= sought.timestamp
}
