//! Random numbers from a seed. A deterministic state machine is given its seed and has no other source of randomness.

use std::time::Duration;

/// A seeded random number generator that yields the same sequence on every machine (SplitMix64, Steele et al. 2014). It
/// is not cryptographically secure.
#[derive(Debug, Clone)]
pub struct Random {
    state: u64,
}

impl Random {
    /// Creates a generator from `seed`.
    ///
    /// Related seeds may give the same sequence, shifted by some steps. This can happen if they are close to each
    /// other, or differ by a multiple of the `SplitMix64` increment. A program that needs many sequences should make
    /// their seeds with [`Random::seed`].
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// Hashes `parts`, in order, into a seed. Similar inputs give unrelated sequences, because the seeds are spread
    /// over all 2^64 values.
    #[must_use]
    pub fn seed(parts: &[u64]) -> u64 {
        parts.iter().fold(0, |seed, part| Self::new(seed ^ part).number())
    }

    /// Returns the next random number.
    pub fn number(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A random number below `bound`; 0 for a bound of 0.
    pub fn below(&mut self, bound: usize) -> usize {
        let product = u128::from(self.number()) * (bound as u128);
        (product >> 64) as usize
    }

    /// A random delay below `limit`, in whole microseconds; zero for a limit of zero.
    pub fn delay_below(&mut self, limit: Duration) -> Duration {
        let micros = u64::try_from(limit.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.number().checked_rem(micros).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_is_splitmix64() {
        let mut random = Random::new(1_234_567);
        let first: Vec<u64> = (0..3).map(|_| random.number()).collect();
        assert_eq!(first, [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423]);
    }

    #[test]
    fn sequences_of_near_seeds_share_nothing() {
        let pairs = (0..32).flat_map(|high| (0..32).map(move |low| [high, low]));
        let first = |parts: [u64; 2]| {
            let mut random = Random::new(Random::seed(&parts));
            (0..32).map(|_| random.number()).collect::<Vec<_>>()
        };
        let drawn: std::collections::BTreeSet<u64> = pairs.flat_map(first).collect();
        assert_eq!(drawn.len(), 32 * 32 * 32);
    }

    #[test]
    fn bounds_hold() {
        let mut random = Random::new(3);
        assert!((0..1000).all(|_| random.below(7) < 7));
        assert_eq!(random.below(0), 0);
        let limit = Duration::from_millis(5);
        assert!((0..1000).all(|_| random.delay_below(limit) < limit));
        assert_eq!(random.delay_below(Duration::ZERO), Duration::ZERO);
    }
}
