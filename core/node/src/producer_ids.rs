//! Generates producer ids. Unlike in Kafka, a broker needs no entry in the metadata log for its first 16 million ids.
//!
//! An id consists of the broker id, the number of times that broker has started (its start number), and a counter.
//!
//! Until the broker's registration is durable, InitProducerId gets COORDINATOR_LOAD_IN_PROGRESS.

use std::ops::Range;
use std::sync::OnceLock;

use millrace_metadata::membership::MAX_BROKER_ID;
use millrace_mutation::mutation;
use millrace_types::{BrokerId, ErrorCode, ProducerId, Random};
use parking_lot::Mutex;

/// Width of the counter field: a broker can hand out 16,777,216 ids with one start number.
const COUNTER_BITS: u32 = 24;
/// The exclusive upper bound of the counter.
const COUNTER_END: u64 = 1 << COUNTER_BITS;
/// Width of the start number field.
const START_BITS: u32 = 20;
/// The exclusive upper bound of the start number: a broker can be started 524,288 times. The upper half of the field
/// numbers the additional ranges that brokers reserve.
const START_END: u64 = 1 << (START_BITS - 1);
/// A broker reserves its next range when fewer ids are left. Coordinators cannot wait for a range, so they use these.
const REFILL_THRESHOLD: u64 = 1 << 16;
/// Width of the broker id field: the remaining bits of a positive `i64`. Every broker id in a cluster fits.
const BROKER_BITS: u32 = 63 - START_BITS - COUNTER_BITS;
/// The bit that the mask of every cluster has. Earlier releases have no mask, and set this bit only after 262,144
/// starts of one broker or as many reserved ranges. So their ids differ from all masked ones, whatever the hash is.
const MASKED: u64 = (START_END / 2) << COUNTER_BITS;
/// A mask ends below this bit. So do the ids of brokers below 512, which JavaScript then shows exactly.
const MASK_BITS: u32 = 53;

/// Hands out producer ids that are unique across all brokers and restarts.
///
/// `id = broker << 44 | start << 24 | counter`. `start` counts the broker's process starts. The metadata log assigns
/// it, so it never repeats, even if the broker's disk is wiped. Handing out an id therefore needs no disk write.
#[derive(Debug)]
pub struct ProducerIds {
    broker: u64,
    /// The bits that are flipped in each id, so that the ids of two clusters do not meet in one log (rules B18, E6).
    mask: OnceLock<u64>,
    /// The ids that are left, without the broker id. It is `None` until this process has its start number.
    left: Mutex<Option<Range<u64>>>,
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
        Self { broker, mask: OnceLock::new(), left: Mutex::new(None) }
    }

    /// Sets the start number that the metadata log assigned to this process. Only the first call has an effect.
    pub fn begin(&self, start: u64) {
        self.left.lock().get_or_insert(if start < START_END { ids_of(start) } else { 0..0 });
    }

    /// As [`ProducerIds::begin`], with one of 2^28 masks, which `cluster_id` chooses.
    #[mutation(SameProducerIds => self.begin(start))]
    pub(crate) fn begin_in(&self, cluster_id: &str, start: u64) {
        let hash = Random::seed(&cluster_id.bytes().map(u64::from).collect::<Vec<_>>());
        self.mask.get_or_init(|| hash >> (u64::BITS - MASK_BITS) & !(COUNTER_END - 1) | MASKED);
        self.begin(start);
    }

    /// Whether the broker should reserve another range of ids in the metadata log (transactions T7).
    pub(crate) fn is_nearly_used_up(&self) -> bool {
        self.left.lock().as_ref().is_some_and(|left| left.end - left.start < REFILL_THRESHOLD)
    }

    /// Continues with the additional range that the metadata log has reserved for this process under `number`.
    pub(crate) fn continue_with(&self, number: u64) {
        if number < START_END {
            *self.left.lock() = Some(ids_of(START_END + number));
        }
    }

    /// Returns the next id.
    ///
    /// # Errors
    /// `COORDINATOR_LOAD_IN_PROGRESS`, which clients retry, until this process has its start number.
    /// `COORDINATOR_NOT_AVAILABLE` when the ids are used up, until another range is reserved.
    pub fn next(&self) -> Result<ProducerId, ErrorCode> {
        let next = self.left.lock().as_mut().ok_or(ErrorCode::CoordinatorLoadInProgress)?.next();
        let first = self.broker << (START_BITS + COUNTER_BITS);
        let mask = self.mask.get().unwrap_or(&0);
        let id = next.map(|next| ((first | next) ^ mask).cast_signed());
        id.ok_or(ErrorCode::CoordinatorNotAvailable)
    }

    /// Discards all but `count` of the ids that are left.
    #[cfg(test)]
    pub(crate) fn leave(&self, count: u64) {
        if let Some(left) = &mut *self.left.lock() {
            left.start = left.end - count;
        }
    }
}

/// Returns the ids with this value in the start number field.
const fn ids_of(start: u64) -> Range<u64> {
    start * COUNTER_END..(start + 1) * COUNTER_END
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(broker: i32, start: u64, counter: u64) -> ProducerIds {
        let ids = ProducerIds::new(BrokerId(broker));
        ids.begin(start);
        if counter > 0 {
            ids.leave(COUNTER_END - counter);
        }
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
        let first = ids(0, 1, 0);
        let second = ids(0, 2, 0);
        assert_eq!(first.next(), Ok(1 << 24));
        assert_eq!(first.next(), Ok((1 << 24) + 1));
        assert_eq!(second.next(), Ok(2 << 24));
    }

    #[test]
    fn ids_of_two_brokers_differ_whatever_their_starts() {
        let last = |broker| {
            let ids = ids(broker, 1, 0);
            ids.continue_with(START_END - 1);
            ids.continue_with(START_END);
            ids.leave(1);
            ids.next()
        };
        assert_eq!(last(1).map(|id| id + 1), ids(2, 0, 0).next(), "one begins where the other ends");
        assert_eq!(last(ProducerIds::MAX_BROKER), Ok(i64::MAX));
    }

    #[test]
    fn the_ranges_of_two_clusters_differ() {
        let range = |cluster: &str, broker, start| {
            let ids = ProducerIds::new(BrokerId(broker));
            ids.begin_in(cluster, start);
            ids.next().unwrap() >> COUNTER_BITS
        };
        let all = ["a", "b"].into_iter().flat_map(|id| (0..900).map(move |n| range(id, n % 9, (n / 9) as u64)));
        assert_eq!(all.collect::<std::collections::BTreeSet<_>>().len(), 1_800);
        assert!(range("a", ProducerIds::MAX_BROKER, 1) >= 0);
    }

    #[test]
    fn equal_ids_of_two_clusters_are_noticed() {
        crate::mutation::assert_noticed(
            "equal_ids_of_two_clusters_are_noticed",
            &[(crate::mutation::Mutation::SameProducerIds, the_ranges_of_two_clusters_differ)],
        );
    }

    #[test]
    fn no_id_lies_in_a_range_of_a_release_without_masks() {
        let was_reachable = |id: ProducerId| (id >> 24) % (1 << 19) < 1 << 18;
        for (cluster, number) in (0..100).flat_map(|cluster| [0, 1, (1 << 18) - 1].map(|number| (cluster, number))) {
            let old = ids(511, number, 0);
            let new = ProducerIds::new(BrokerId(511));
            new.begin_in(&cluster.to_string(), number);
            for _start_then_reserved_range in 0..2 {
                assert!(old.next().is_ok_and(was_reachable));
                assert!(new.next().is_ok_and(|id| !was_reachable(id) && id < 1 << 53));
                old.continue_with(number);
                new.continue_with(number);
            }
        }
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
