//! Searching one segment by timestamp.

use std::collections::VecDeque;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use millrace_protocol::{BatchHeader, RecordIter, TimestampType};
use millrace_types::{LeaderEpoch, Offset, Timestamp};
use parking_lot::RwLock;

use super::{Segment, Walk, WalkedBatch, verified_prefix};
use crate::disk::DiskError;
use crate::epoch_cache::EpochCache;
use crate::index::{Entry, NO_MAX};

/// A record found by its timestamp: timestamp, offset, leader epoch.
pub(crate) type TimestampedOffset = (Timestamp, Offset, LeaderEpoch);

/// How a search treats pages that are not in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pages {
    /// The search stops at the first page that is not in memory, so it never waits for the device.
    Resident,
    /// The search reads cold pages from the disk. Use this on a storage thread.
    ReadIn,
}

/// The result of a search of a segment.
#[derive(Debug)]
pub(crate) enum SearchResult<T> {
    /// The search is complete.
    Done(T),
    /// The search needs pages that are not in memory.
    Cold,
    /// The batch at this offset is corrupt, and the result may depend on it.
    Corrupt(Offset),
}

/// The record to search for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SearchTarget {
    /// The record's timestamp must be at least this value.
    pub(crate) timestamp: Timestamp,
    /// Whether to find the record with the greatest timestamp instead of the first match. If so, `timestamp` is the
    /// greatest timestamp in the batch headers.
    pub(crate) greatest: bool,
    /// The lowest offset to search (inclusive).
    pub(crate) from: Offset,
    /// The offset at which the search ends (exclusive).
    pub(crate) upto: Offset,
}

/// Maximum number of earlier batches that a search also decompresses when it finds a header with a matching timestamp.
///
/// Only batches without a max timestamp in their header are candidates, since they may hold a matching record although
/// the header does not show it.
///
/// The value is sized for the number of producers that write to one partition concurrently.
const MAX_DISTRUSTED: usize = 8;

impl Segment {
    /// Searches the segment for a record by timestamp.
    ///
    /// # Errors
    /// The file cannot be opened, mapped or read. With `Pages::ReadIn` the error is also stored, and the next search
    /// that hits cold pages reports it.
    pub(crate) fn find_timestamp(
        self: &Arc<Self>,
        sought: SearchTarget,
        pages: Pages,
        epochs: &RwLock<EpochCache>,
    ) -> Result<SearchResult<Option<TimestampedOffset>>, DiskError> {
        let result = self.try_find(sought, pages, epochs);
        self.keep_failure(pages, result)
    }

    /// The greatest timestamp of the records at `offsets`.
    ///
    /// # Errors
    /// As [`Segment::find_timestamp`].
    pub(crate) fn max_timestamp_of(
        self: &Arc<Self>,
        offsets: &Range<Offset>,
        pages: Pages,
        epochs: &RwLock<EpochCache>,
    ) -> Result<SearchResult<Timestamp>, DiskError> {
        let result = self.try_max(offsets, pages, epochs);
        self.keep_failure(pages, result)
    }

    fn try_find(
        self: &Arc<Self>,
        sought: SearchTarget,
        pages: Pages,
        epochs: &RwLock<EpochCache>,
    ) -> Result<SearchResult<Option<TimestampedOffset>>, DiskError> {
        if !self.has_index(pages)? {
            return Ok(SearchResult::Cold);
        }
        let (mut at, mut due) = {
            let content = self.content().read();
            let back = if content.is_estimated() { MAX_DISTRUSTED } else { 0 };
            // Deleted batches are passed, since nobody repairs them.
            content.index().map_or_else(
                || (0, self.base()),
                |index| {
                    let kept = index.floor_offset(self.relative(sought.from));
                    self.place_of(index.before_timestamp(sought.timestamp, back)).max(self.place_of(kept))
                },
            )
        };
        // `doubted` holds the batches that may contain the record and must be decompressed. This includes batches whose
        // header has no max timestamp: such a header shows only the first record's time, and a later record may match.
        let mut doubted: VecDeque<Bytes> = VecDeque::new();
        // Scan one index interval at a time. The record is in the first interval, unless the header timestamps are
        // wrong.
        loop {
            let (end, used) = {
                let content = self.content().read();
                let next = content.index().and_then(|index| index.above_position(at));
                (next.map_or_else(|| content.used(), |entry| u64::from(entry.position)), content.used())
            };
            if at >= used {
                return Ok(SearchResult::Done(sought.among(&doubted)));
            }
            let Some(bytes) = self.batches(at..end, pages)? else { return Ok(SearchResult::Cold) };
            let (len, next) = verified_prefix(&bytes, due, epochs);
            if let ControlFlow::Break(found) = sought.scan(&bytes.slice(..len), &mut doubted) {
                return Ok(SearchResult::Done(found));
            }
            if next >= sought.upto {
                return Ok(SearchResult::Done(sought.among(&doubted)));
            }
            if len < bytes.len() {
                return Ok(SearchResult::Corrupt(next));
            }
            at = end;
            due = next;
        }
    }

    fn try_max(
        self: &Arc<Self>,
        offsets: &Range<Offset>,
        pages: Pages,
        epochs: &RwLock<EpochCache>,
    ) -> Result<SearchResult<Timestamp>, DiskError> {
        let has_deleted = offsets.start > self.base();
        {
            let content = self.content().read();
            if !has_deleted && offsets.end >= content.next() {
                return Ok(SearchResult::Done(content.max_timestamp()));
            }
        }
        if !self.has_index(pages)? {
            return Ok(SearchResult::Cold);
        }
        let (before, (start, due), end) = {
            let content = self.content().read();
            let Some(index) = content.index() else { return Ok(SearchResult::Cold) };
            let from = self.relative(offsets.start);
            let upto = self.relative(offsets.end);
            let end = index.above_offset(upto).map_or_else(|| content.used(), |entry| u64::from(entry.position));
            let last = index.floor_offset(upto);
            // The maximum in the index may be that of a deleted record, unless it has risen after those records.
            if !has_deleted || index.above_offset(from).is_some_and(|kept| kept.max_before < last.max_before) {
                (last.max_before, self.place_of(last), end)
            } else {
                (NO_MAX, self.place_of(index.floor_offset(from)), end)
            }
        };
        if start >= end {
            return Ok(SearchResult::Done(before));
        }
        let Some(bytes) = self.batches(start..end, pages)? else { return Ok(SearchResult::Cold) };
        let (len, next) = verified_prefix(&bytes, due, epochs);
        if len < bytes.len() && next < offsets.end {
            return Ok(SearchResult::Corrupt(next));
        }
        Ok(SearchResult::Done(greatest(&bytes.slice(..len), offsets).map_or(before, |max| max.max(before))))
    }

    /// The file position and the base offset of an indexed batch.
    fn place_of(&self, entry: Entry) -> (u64, Offset) {
        (u64::from(entry.position), self.base() + i64::from(entry.relative))
    }

    /// Whether the index is in memory. Loads it if `pages` allows disk reads.
    fn has_index(self: &Arc<Self>, pages: Pages) -> Result<bool, DiskError> {
        if pages == Pages::ReadIn {
            self.load_times()?;
        }
        let there = {
            let content = self.content().read();
            content.index().is_some() && content.counts_all()
        };
        if !there {
            self.warm_failed()?;
        }
        Ok(there)
    }

    /// Returns the bytes at the file positions `range`, or `None` if they are cold and `pages` does not allow disk
    /// reads.
    fn batches(self: &Arc<Self>, range: Range<u64>, pages: Pages) -> Result<Option<Bytes>, DiskError> {
        let file = self.file()?;
        match pages {
            Pages::ReadIn => file.warm(range.clone())?,
            Pages::Resident if self.may_be_cold(range.start) && !file.is_resident(range.clone()) => {
                self.warm_failed()?;
                return Ok(None);
            }
            Pages::Resident => {}
        }
        file.read(range.start, usize::try_from(range.end - range.start).unwrap_or(usize::MAX)).map(Some)
    }

    fn keep_failure<T>(&self, pages: Pages, result: Result<T, DiskError>) -> Result<T, DiskError> {
        if pages == Pages::ReadIn {
            self.warmed(result.as_ref().err().cloned());
        }
        result
    }
}

/// Returns the timestamp, offset and leader epoch of the first record among `offsets` of `batches` that is not older
/// than `since`. Without `since`, finds the first record with the greatest timestamp.
#[must_use]
pub fn search_batches(batches: &Bytes, since: Option<Timestamp>, offsets: Range<Offset>) -> Option<TimestampedOffset> {
    let timestamp = since.or_else(|| greatest(batches, &offsets))?;
    let sought = SearchTarget { timestamp, greatest: since.is_none(), from: offsets.start, upto: offsets.end };
    let mut doubted = VecDeque::new();
    sought.scan(batches, &mut doubted).break_value().unwrap_or_else(|| sought.among(&doubted))
}

/// The greatest timestamp of the records among `offsets` of `batches`. A batch that lies partly outside is
/// decompressed, since the timestamp in its header may be that of a deleted record.
fn greatest(batches: &Bytes, offsets: &Range<Offset>) -> Option<Timestamp> {
    let sought = SearchTarget { timestamp: NO_MAX, greatest: true, from: offsets.start, upto: offsets.end };
    let newest = |one: WalkedBatch| {
        if one.header.base_offset >= sought.from && one.header.last_offset() < sought.upto {
            return Some(one.header.latest_timestamp());
        }
        sought.within(&batches.slice(one.position..one.end())).map(|(timestamp, ..)| timestamp)
    };
    let below = Walk::new(batches).take_while(|one| one.header.base_offset < sought.upto);
    below.filter(|one| one.header.records > 0 && one.header.last_offset() >= sought.from).filter_map(newest).max()
}

impl SearchTarget {
    /// Continues a search in `bytes`. `doubted` holds the earlier batches that may contain the record.
    fn scan(&self, bytes: &Bytes, doubted: &mut VecDeque<Bytes>) -> ControlFlow<Option<TimestampedOffset>> {
        for walked in Walk::new(bytes) {
            let header = &walked.header;
            if header.base_offset >= self.upto {
                return ControlFlow::Break(self.among(doubted));
            }
            let is_newer = header.latest_timestamp() >= self.timestamp;
            let has_records = header.last_offset() >= self.from && header.records > 0;
            // A transaction marker counts as a record, as in Kafka. The indexes count its time, so none leads past it.
            if has_records && (is_newer || !header.has_max_timestamp()) {
                if doubted.len() > MAX_DISTRUSTED {
                    doubted.pop_front();
                }
                doubted.push_back(bytes.slice(walked.position..walked.end()));
                if is_newer {
                    if let Some(found) = self.among(doubted) {
                        return ControlFlow::Break(Some(found));
                    }
                    doubted.clear();
                }
            }
        }
        ControlFlow::Continue(())
    }

    /// Searches `batches`, which are sorted by offset, for the wanted record.
    fn among(&self, batches: &VecDeque<Bytes>) -> Option<TimestampedOffset> {
        let mut found = batches.iter().filter_map(|batch| self.within(batch));
        if !self.greatest {
            return found.next();
        }
        found.reduce(newer)
    }

    /// Searches `batch` for the wanted record. With LogAppendTime, all records of a batch have the same timestamp. For
    /// a batch that cannot be decompressed, its greatest timestamp and base offset are returned: a reader that starts
    /// there gets every matching record.
    fn within(&self, batch: &Bytes) -> Option<TimestampedOffset> {
        let header = BatchHeader::parse(batch).ok()?;
        let epoch = header.leader_epoch;
        let whole_batch = (header.latest_timestamp(), header.base_offset.max(self.from), epoch);
        let is_newer = header.latest_timestamp() >= self.timestamp;
        if header.timestamp_type() == TimestampType::LogAppendTime {
            return is_newer.then_some(whole_batch);
        }
        let Ok(records) = RecordIter::new(batch) else { return is_newer.then_some(whole_batch) };
        let offsets = self.from..self.upto;
        let records = records.map_while(Result::ok).map(|record| (record.timestamp, record.offset, epoch));
        let mut fitting =
            records.filter(|(timestamp, offset, _)| *timestamp >= self.timestamp && offsets.contains(offset));
        if self.greatest { fitting.reduce(newer) } else { fitting.next() }
    }
}

/// The record with the greater timestamp; the first one if they are equal.
fn newer(one: TimestampedOffset, other: TimestampedOffset) -> TimestampedOffset {
    if other.0 > one.0 { other } else { one }
}
