//! Decides where the next fetch of one partition begins, and how much it asks for.
//!
//! A fetch only reads forwards. So the newest records are read in windows: a lane guesses how many offsets before its
//! end fit into one response, and uses the response only if it reaches that end. Nothing is collected over several
//! fetches, so a wrong guess costs time but no memory.

use std::ops::Range;

use millrace_types::Offset;

use super::cursor::Order;
use super::piece::batches;

/// The most bytes of one fetch, unless its first batch is larger. An arbiter copies them without a pause.
pub(super) const FETCH_BYTES: usize = 1 << 20;

/// The bytes of a lane's first fetch. Most requests need only a few records of each partition.
const FIRST_BYTES: usize = 32 << 10;

/// The offsets of a lane's first window.
const FIRST_WINDOW: i64 = 64;

/// The progress of fetching one partition.
#[derive(Debug)]
pub(super) struct PartitionCursor {
    order: Order,
    /// The offsets that are not fetched yet.
    pub(super) unfetched: Range<Offset>,
    /// The log start offset, as far as it is known.
    pub(super) log_start: Offset,
    /// The bytes to ask for.
    pub(super) bytes: usize,
    /// The limit of `bytes`.
    most: usize,
    /// The number of offsets to ask for, when reading backwards.
    window: i64,
    /// The rank of the timestamp that the lane has reached. The lane that is furthest behind is fetched next.
    pub(super) frontier: i64,
}

impl PartitionCursor {
    pub(super) const fn new(order: Order, unfetched: Range<Offset>) -> Self {
        Self {
            order,
            unfetched,
            log_start: 0,
            bytes: FIRST_BYTES,
            most: FETCH_BYTES,
            window: FIRST_WINDOW,
            frontier: i64::MIN,
        }
    }

    /// Lets no fetch ask for more than `most` bytes.
    pub(super) fn within(self, most: usize) -> Self {
        Self { bytes: self.bytes.min(most), most, ..self }
    }

    /// Returns the offset of the next fetch.
    pub(super) fn offset(&self) -> Offset {
        match self.order {
            Order::Oldest => self.unfetched.start,
            Order::Newest => (self.unfetched.end - self.window).max(self.unfetched.start).max(self.log_start),
        }
    }

    /// Passes over the next offsets if the log does not have them any more, and returns them.
    pub(super) fn skip_deleted(&mut self) -> Option<Range<Offset>> {
        let deleted = self.unfetched.start..self.log_start.min(self.unfetched.end);
        let is_next = !deleted.is_empty() && (self.order == Order::Oldest || deleted.end == self.unfetched.end);
        is_next.then(|| {
            self.unfetched.start = deleted.end;
            deleted
        })
    }

    /// Takes the response to a fetch at [`Self::offset`]. Returns the offsets that it covers, unless it is of no use.
    pub(super) fn accept(&mut self, response: &[u8]) -> Option<Range<Offset>> {
        let from = self.offset();
        let end = self.unfetched.end;
        let asked = self.bytes;
        // An empty response means that the next batch is larger than `bytes`, so this grows in any case.
        self.bytes = (self.bytes * 4).min(self.most);
        let (first, _) = batches(response).next()?;
        let mut last = first;
        let mut used = 0;
        let mut largest = 0;
        for (header, batch) in batches(response) {
            last = header;
            if header.base_offset >= end {
                break;
            }
            used += batch.len();
            largest = largest.max(batch.len());
        }
        let reached = last.last_offset().saturating_add(1).clamp(from, end);
        if self.order == Order::Oldest {
            self.unfetched.start = reached;
            self.frontier = last.max_timestamp;
            return Some(from..reached);
        }
        // A window begins in the middle of a batch, so it needs room for one more.
        let room = self.bytes.saturating_sub(largest).max(self.bytes / 4) / 8 * 7;
        let fitting = |offsets: i64| (offsets as f64 * room as f64 / used.max(1) as f64) as i64;
        if reached < end {
            // A response that is not full has ended with its segment. The next window then lies behind that end.
            let guess = if used + largest > asked { fitting(reached - from) } else { (end - from) / 2 };
            self.window = guess.min(end - reached).max(1);
            return None;
        }
        let start = first.base_offset.max(self.unfetched.start).max(self.log_start).min(from);
        self.window = fitting(end - start).clamp(1, (end - start).saturating_mul(8).max(1));
        self.unfetched.end = start;
        self.frontier = self.order.rank(first.max_timestamp);
        Some(start..end)
    }
}
