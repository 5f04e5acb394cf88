//! Chooses the partition of a record.
//!
//! By default, records with a key use the same hash as the Java client. Keyless records stick to one partition until they would
//! fill a batch. The next partition is then chosen at random, favouring shorter queues (KIP-480, KIP-794).
//!
//! For that choice, the producer draws four partitions, and takes the one whose queue is shortest.

use crate::core::Random;
pub use crate::murmur::{murmur2, partition_of_key};

/// The number of partitions that are drawn for records without a key. The one with the shortest queue is chosen.
const RANDOM_CHOICES: usize = 4;

/// The sticky partition for records without a key. It changes after one batch's worth of bytes.
#[derive(Debug, Default)]
pub(super) struct Sticky {
    /// The partition, and whether it had a leader when it was chosen.
    current: Option<(usize, bool)>,
    bytes: usize,
}

impl Sticky {
    /// Returns one of `count` partitions. `queue_of` returns the number of waiting batches of one that has a leader.
    pub(super) fn choose(
        &mut self,
        random: &mut Random,
        batch_size: usize,
        count: usize,
        queue_of: impl Fn(usize) -> Option<usize>,
    ) -> usize {
        if let Some((current, had_leader)) = self.current.filter(|(at, _)| self.bytes < batch_size && *at < count)
            && (!had_leader || queue_of(current).is_some())
        {
            return current;
        }
        let drawn: [usize; RANDOM_CHOICES] = std::array::from_fn(|_| random.below(count));
        let shortest = drawn.into_iter().filter_map(|at| Some((at, queue_of(at)?))).min_by_key(|(_, length)| *length);
        let [first, ..] = drawn;
        let led =
            shortest.map(|(at, _)| at).or_else(|| (first..count).chain(0..first).find(|at| queue_of(*at).is_some()));
        self.current = Some((led.unwrap_or(first), led.is_some()));
        self.bytes = 0;
        led.unwrap_or(first)
    }

    /// Counts `bytes` towards the threshold at which a new sticky partition is chosen.
    pub(super) fn used(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Chooses again for the next record, if no partition had a leader.
    pub(super) fn forget_leaderless(&mut self) {
        self.current.take_if(|(_, had_leader)| !*had_leader);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn murmur2_matches_the_java_client() {
        // The values of UtilsTest.testMurmur2 in Apache Kafka.
        for (text, hash) in [
            ("21", -973_932_308i32),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
            ("abc", 479_470_107),
        ] {
            assert_eq!(murmur2(text.as_bytes()) as i32, hash, "{text}");
        }
    }

    #[test]
    fn a_key_always_has_the_same_partition() {
        assert_eq!(partition_of_key(b"foobar", 3), ((-790_332_482i32 & 0x7fff_ffff) % 3));
        assert_eq!(partition_of_key(b"any", 0), 0);
    }

    #[test]
    fn records_without_a_key_use_one_partition_until_a_batch_is_full() {
        let mut random = Random::new(1);
        let mut sticky = Sticky::default();
        let queues = |_| Some(0);
        let first = sticky.choose(&mut random, 100, 3, queues);
        sticky.used(99);
        assert_eq!(sticky.choose(&mut random, 100, 3, queues), first);
        sticky.used(1);
        let mut counts = [0u32; 3];
        for _ in 0..3000 {
            let chosen = sticky.choose(&mut random, 100, 3, queues);
            counts[chosen] += 1;
            sticky.used(100);
        }
        assert!(counts.iter().all(|count| (800..1200).contains(count)), "{counts:?}");
    }

    #[test]
    fn a_long_queue_gets_fewer_records() {
        let mut random = Random::new(1);
        let mut sticky = Sticky::default();
        let mut counts = [0u32; 2];
        for _ in 0..3000 {
            let chosen = sticky.choose(&mut random, 1, 2, |at| Some([9, 0][at]));
            counts[chosen] += 1;
            sticky.used(1);
        }
        assert!(counts[1] > 7 * counts[0], "{counts:?}: expected 15 to 1");
    }
}
