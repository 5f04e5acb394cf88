//! The queue in which a broker's logs wait for their compaction, and the statistics of compaction.
//!
//! Only one log is compacted at a time. So the memory setting and the byte rate of one pass hold for the whole broker.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

/// The statistics of compaction since the start of the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct CleanerStats {
    /// Passes that ran to their end.
    pub passes: u64,
    /// Passes that were cut short by corruption, a disk error or lack of space.
    pub failures: u64,
    /// Bytes of segments that passes have read.
    pub read_bytes: u64,
    /// Bytes of new segments that passes have written.
    pub written_bytes: u64,
    /// Records that were removed.
    pub removed_records: u64,
    /// Logs that are being compacted or wait for it.
    pub queued_logs: u64,
    /// The memory of the running pass's key map, in bytes.
    pub map_bytes: u64,
}

#[derive(Debug, Default)]
struct Inner {
    /// The numbers of the tickets that exist. The lowest one has its turn.
    tickets: BTreeSet<u64>,
    next_ticket: u64,
    stats: CleanerStats,
}

/// The compaction queue of a broker. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Cleaner(Arc<Mutex<Inner>>);

/// A log's place in the compaction queue. Dropping it lets the next log have its turn.
#[derive(Debug)]
pub struct Ticket {
    cleaner: Cleaner,
    number: u64,
}

impl Cleaner {
    /// Joins the queue. A log holds at most one ticket, which bounds the queue.
    #[must_use]
    pub fn enqueue(&self) -> Ticket {
        let mut inner = self.0.lock();
        let number = inner.next_ticket;
        inner.next_ticket += 1;
        inner.tickets.insert(number);
        Ticket { cleaner: self.clone(), number }
    }

    /// The statistics at this moment.
    #[must_use]
    pub fn stats(&self) -> CleanerStats {
        let inner = self.0.lock();
        CleanerStats { queued_logs: inner.tickets.len() as u64, ..inner.stats }
    }
}

impl Ticket {
    /// An upper bound for the number of logs that come first. With 0, it is this log's turn.
    #[must_use]
    pub fn ahead(&self) -> u64 {
        self.cleaner.0.lock().tickets.first().map_or(0, |first| self.number - first)
    }

    /// Updates the broker's statistics.
    pub(crate) fn count(&self, update: impl FnOnce(&mut CleanerStats)) {
        update(&mut self.cleaner.0.lock().stats);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut inner = self.cleaner.0.lock();
        if inner.tickets.first() == Some(&self.number) {
            inner.stats.map_bytes = 0;
        }
        inner.tickets.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_have_their_turns_in_order_and_a_dropped_ticket_blocks_nobody() {
        let cleaner = Cleaner::default();
        let [first, second, third] = [(); 3].map(|()| cleaner.enqueue());
        assert_eq!((first.ahead(), second.ahead(), third.ahead(), cleaner.stats().queued_logs), (0, 1, 2, 3));
        drop(second);
        assert_ne!(third.ahead(), 0);
        drop(first);
        assert_eq!((third.ahead(), cleaner.enqueue().ahead() > 0), (0, true));
    }
}
