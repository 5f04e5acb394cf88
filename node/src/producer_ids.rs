//! Generates producer ids. Unlike Kafka, the broker reserves no blocks of ids in the metadata log.
//!
//! An id consists of the broker id, the number of times that broker has started (its start number), and a counter.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_metadata::membership::MAX_BROKER_ID;
use millrace_types::{BrokerId, ErrorCode, ProducerId};

/// Width of the counter field: a broker can hand out 16,777,216 ids between restarts.
const COUNTER_BITS: u32 = 24;
/// The exclusive upper bound of the counter.
const COUNTER_END: u64 = 1 << COUNTER_BITS;
/// Width of the start number field: a broker can be started 1,048,576 times.
const START_BITS: u32 = 20;
/// The exclusive upper bound of the start number.
const START_END: u64 = 1 << START_BITS;
/// Width of the broker id field: the remaining bits of a positive `i64`. Every broker id in a cluster fits.
const BROKER_BITS: u32 = 63 - START_BITS - COUNTER_BITS;

/// Hands out producer ids that are unique across all brokers and restarts.
///
/// `id = broker << 44 | start << 24 | counter`. `start` counts the broker's process starts. The metadata log assigns
/// it, so it never repeats, even if the broker's disk is wiped. Handing out an id therefore needs no disk write.
#[derive(Debug)]
pub struct ProducerIds {
    broker: u64,
    start: OnceLock<u64>,
    counter: AtomicU64,
}

impl ProducerIds {
    /// The highest broker id allowed in a cluster.
    pub const MAX_BROKER: i32 = {
        assert!(MAX_BROKER_ID.0 == (1 << BROKER_BITS) - 1, "a broker id fills its bits of a producer id");
        MAX_BROKER_ID.0
    };

    /// Creates the id generator for `broker`. [`ProducerIds::next`] fails until [`ProducerIds::begin`] is called. A
    /// broker id above `MAX_BROKER`, which only a standalone broker can have, is truncated to its low bits.
    #[must_use]
    pub fn new(broker: BrokerId) -> Self {
        let broker = u64::from((broker.0 & Self::MAX_BROKER).unsigned_abs());
        Self { broker, start: OnceLock::new(), counter: AtomicU64::new(0) }
    }

    /// Sets the start number that the metadata log assigned to this process. Only the first call has an effect.
    pub fn begin(&self, start: u64) {
        let _known = self.start.set(start);
    }

    /// Returns the next id.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS`, which clients retry, until this process has its start number.
    /// `COORDINATOR_NOT_AVAILABLE` when the ids are used up; a broker restart resets the counter.
    pub fn next(&self) -> Result<ProducerId, ErrorCode> {
        let start = *self.start.get().ok_or(ErrorCode::CoordinatorLoadInProgress)?;
        if start >= START_END {
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        let counter = self
            .counter
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |counter| {
                (counter < COUNTER_END).then_some(counter + 1)
            })
            .map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
        let start = self.broker << START_BITS | start;
        i64::try_from(start << COUNTER_BITS | counter).map_err(|_| ErrorCode::CoordinatorNotAvailable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(broker: i32, start: u64, counter: u64) -> ProducerIds {
        let ids = ProducerIds { counter: AtomicU64::new(counter), ..ProducerIds::new(BrokerId(broker)) };
        ids.begin(start);
        ids
    }

    #[test]
    fn there_is_no_id_before_the_start_is_registered() {
        let ids = ProducerIds::new(BrokerId(0));
        assert_eq!(ids.next(), Err(ErrorCode::CoordinatorLoadInProgress));
        ids.begin(3);
        ids.begin(4);
        assert_eq!(ids.next(), Ok(3 << 24));
    }

    #[test]
    fn ids_of_two_starts_differ() {
        let (first, second) = (ids(0, 1, 0), ids(0, 2, 0));
        assert_eq!(first.next(), Ok(1 << 24));
        assert_eq!(first.next(), Ok((1 << 24) + 1));
        assert_eq!(second.next(), Ok(2 << 24));
    }

    #[test]
    fn ids_of_two_brokers_differ_whatever_their_starts() {
        let last = ids(1, START_END - 1, COUNTER_END - 1);
        assert_eq!(last.next().map(|id| id + 1), ids(2, 0, 0).next(), "one begins where the other ends");
        assert_eq!(ids(ProducerIds::MAX_BROKER, START_END - 1, COUNTER_END - 1).next(), Ok(i64::MAX));
    }

    #[test]
    fn used_up_ids_never_spill_into_the_next_start() {
        let ids = ids(0, 1, COUNTER_END - 1);
        assert_eq!(ids.next(), Ok((2 << 24) - 1));
        assert_eq!(ids.next(), Err(ErrorCode::CoordinatorNotAvailable));
        assert_eq!(ids.next(), Err(ErrorCode::CoordinatorNotAvailable));
    }

    #[test]
    fn a_start_out_of_range_gives_no_id() {
        assert_eq!(ids(1, START_END, 0).next(), Err(ErrorCode::CoordinatorNotAvailable));
        assert!(ids(1, START_END - 1, 0).next().is_ok_and(|id| id > 0));
    }
}
