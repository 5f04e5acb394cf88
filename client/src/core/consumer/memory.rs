//! Divides `prefetch_max_bytes` among all that holds records.
//!
//! The parts are fixed, so that none can use up the room that another needs to drain it.
//!
//! Batches as they were fetched get 3/8, and decompressed ones 2/8. Three uses get 1/8 each: fetch responses, the
//! records that `Consumer::run` is handling (its *windows*), and the records that are kept from evicted batches
//! (*excerpts*). Partitions wait in line for room to decompress a batch.

use std::collections::VecDeque;

use millrace_types::Offset;

use crate::config::ConsumerConfig;
use crate::record::{Record, RecordError, Records, detach};

/// Smaller responses would save little memory, and cost many requests.
const RESPONSE_BYTES_MIN: i32 = 64 << 10;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Budget {
    eighth: usize,
}

impl Budget {
    pub(super) fn new(limit: usize) -> Self {
        Self { eighth: (limit / 8).max(1) }
    }

    /// The part for batches as the brokers have sent them.
    pub(super) const fn fetched(self) -> usize {
        3 * self.eighth
    }

    /// The part for decompressed batches.
    pub(super) const fn expanded(self) -> usize {
        2 * self.eighth
    }

    /// Responses, excerpts and the windows of `run` have an eighth each, in equal shares for their `holders`.
    pub(super) fn share(self, holders: usize) -> usize {
        self.eighth / holders.max(1)
    }

    /// The size of a response from one of `brokers`.
    pub(super) fn response(self, brokers: usize, config: &ConsumerConfig) -> i32 {
        i32::try_from(self.share(brokers)).unwrap_or(i32::MAX).max(RESPONSE_BYTES_MIN).max(config.fetch_min_bytes)
    }
}

/// The bytes of batches, by their part of the budget.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) fetched: usize,
    pub(super) expanded: usize,
}

impl Held {
    pub(super) const fn plus(self, other: Self) -> Self {
        Self { fetched: self.fetched + other.fetched, expanded: self.expanded + other.expanded }
    }

    pub(super) const fn minus(self, other: Self) -> Self {
        Self { fetched: self.fetched - other.fetched, expanded: self.expanded - other.expanded }
    }
}

/// The batches that a reader has left, but that records in its window keep alive.
#[derive(Debug, Default)]
pub(super) struct Pinned {
    /// Each with its last offset.
    batches: VecDeque<(Offset, Held)>,
    pub(super) held: Held,
}

impl Pinned {
    pub(super) fn push(&mut self, last_offset: Offset, held: Held) {
        self.batches.push_back((last_offset, held));
        self.held = self.held.plus(held);
    }

    /// Forgets the batches before the window's `first` record.
    pub(super) fn release(&mut self, first: Option<Offset>) {
        while let Some((_, held)) = self.batches.pop_front_if(|batch| first.is_none_or(|first| batch.0 < first)) {
            self.held = self.held.minus(held);
        }
    }
}

/// The records that a reader returns next.
#[derive(Debug)]
pub(super) enum Opened {
    Whole(Records),
    /// Copies from an evicted batch.
    Excerpt(std::vec::IntoIter<Record>),
}

impl Opened {
    /// Copies about `room` bytes from `position` on. If records remain, it also returns the offset before them. An
    /// unreadable record remains, so that the reader reports it in its turn.
    pub(super) fn excerpt(mut self, position: Offset, room: usize) -> (Self, Option<Offset>) {
        let mut copies = Vec::<Record>::new();
        let mut bytes = 0;
        let cut = loop {
            match self.next_record() {
                Some(Ok(record)) if record.offset < position => {}
                Some(Ok(mut record)) if bytes <= room => {
                    bytes += size_of::<Record>() + detach(&mut record.key, &mut record.value, &mut record.headers);
                    copies.push(record);
                }
                Some(_) => break Some(copies.last().map_or(position - 1, |last| last.offset)),
                None => break None,
            }
        };
        copies.shrink_to_fit();
        (Self::Excerpt(copies.into_iter()), cut)
    }

    pub(super) fn next_record(&mut self) -> Option<Result<Record, RecordError>> {
        match self {
            Self::Whole(records) => records.next(),
            Self::Excerpt(records) => records.next().map(Ok),
        }
    }
}
