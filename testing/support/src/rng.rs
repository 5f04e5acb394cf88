//! Random choices from a seed, so that a run can be repeated.

use millrace_types::Random;

/// A source of random choices that depends on its seed alone. Every choice draws exactly one number.
///
/// Stored seeds name runs that have found a fault, so the sequence of a constructor must never change. New tests use
/// [`SeededRng::new`].
#[derive(Debug, Clone)]
pub struct SeededRng(Generator);

#[derive(Debug, Clone)]
enum Generator {
    Scaled(Random),
    Modular(Random),
    Congruential(u64),
    Xorshift(u64),
}

impl SeededRng {
    /// SplitMix64, scaled to each bound. The simulator's seeds use it.
    pub fn new(seed: u64) -> Self {
        Self(Generator::Scaled(Random::new(seed)))
    }

    /// SplitMix64, modulo each bound. The seeded clusters of `raft` and `metadata` use it.
    pub fn modular(seed: u64) -> Self {
        Self(Generator::Modular(Random::new(seed.wrapping_mul(0x2545_f491_4f6c_dd1d) ^ 0x6d69_6c6c)))
    }

    /// A linear congruential generator for bounds below 2^31. The tests of `replica`, `cluster` and `node` use it.
    pub fn congruential(seed: u64) -> Self {
        Self(Generator::Congruential(seed))
    }

    /// Xorshift64*, with a separate sequence for each `part` of a run. Histories and tests of real processes use it.
    pub fn xorshift(seed: u64, part: u64) -> Self {
        let mixed = (seed ^ part.rotate_left(32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self(Generator::Xorshift((mixed ^ (mixed >> 29)) | 1))
    }

    /// Returns an independent generator, so that extra draws in one part of a run do not affect the other parts.
    pub fn split(&mut self) -> Self {
        Self::new(self.number())
    }

    /// Draws any `u64`.
    pub fn number(&mut self) -> u64 {
        match &mut self.0 {
            Generator::Scaled(random) | Generator::Modular(random) => random.number(),
            Generator::Congruential(state) => {
                *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                *state
            }
            Generator::Xorshift(state) => {
                *state ^= *state >> 12;
                *state ^= *state << 25;
                *state ^= *state >> 27;
                state.wrapping_mul(0x2545_f491_4f6c_dd1d)
            }
        }
    }

    /// Draws a number below `bound`. Returns 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        let number = self.number();
        let bound = bound.max(1);
        match self.0 {
            Generator::Scaled(_) => ((u128::from(number) * u128::from(bound)) >> 64) as u64,
            Generator::Modular(_) => number % bound,
            Generator::Congruential(_) => (number >> 33) % bound,
            Generator::Xorshift(_) => (number >> 16) % bound,
        }
    }

    /// Like [`SeededRng::below`], for the length of a list.
    pub fn index(&mut self, length: usize) -> usize {
        self.below(length as u64) as usize
    }

    /// Draws a number in `low..=high`. Returns `low` if `high` is smaller.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low).saturating_add(1))
    }

    /// True with a probability of `percent` / 100.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// True with a probability of `per_mille` / 1000.
    pub fn per_mille(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// True with a probability of 1 / `times`.
    pub fn one_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    /// Draws one of `choices`, which must not be empty.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    /// Draws one of `choices`, if there are any.
    pub fn choose<'a, T>(&mut self, choices: &'a [T]) -> Option<&'a T> {
        choices.get(self.index(choices.len()))
    }

    /// Puts a list into a random order.
    pub fn shuffle<T>(&mut self, list: &mut [T]) {
        for last in (1..list.len()).rev() {
            list.swap(last, self.index(last + 1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_seeds_keep_their_sequences() {
        let list = [0, 1, 2, 3, 4, 5, 6];
        let hits = |draw: &mut dyn FnMut() -> bool| (0..1000).filter(|_| draw()).count() as u64;

        let mut rng = SeededRng::new(7);
        assert_eq!([rng.below(1000), rng.between(10, 99), rng.pick(&list)], [389, 11, 6]);
        assert_eq!([hits(&mut || rng.chance(30)), rng.split().number() % 100_000], [318, 74301]);

        let mut rng = SeededRng::modular(7);
        assert_eq!([rng.below(0), rng.below(1000), rng.between(10, 99), rng.pick(&list)], [0, 547, 78, 3]);
        assert_eq!([hits(&mut || rng.per_mille(30)), rng.number() % 100_000], [29, 45937]);

        let mut rng = SeededRng::congruential(7);
        assert_eq!([1000, 90, 7, 100_000].map(|bound| rng.below(bound)), [278, 71, 2, 18673]);

        let mut rng = SeededRng::xorshift(7, 3);
        let mut shuffled = list;
        rng.shuffle(&mut shuffled);
        assert_eq!(shuffled, [0, 2, 3, 6, 4, 1, 5]);
        assert_eq!([rng.below(1000), rng.between(10, 99), *rng.choose(&list).unwrap()], [453, 31, 5]);
        assert_eq!([hits(&mut || rng.one_in(30)), rng.number() % 100_000], [31, 14369]);
    }

    #[test]
    fn draws_cover_exactly_their_range() {
        let mut rng = SeededRng::new(1);
        let seen: std::collections::BTreeSet<u64> = (0..200).map(|_| rng.between(3, 6)).collect();
        assert_eq!(seen, (3..=6).collect());
        assert_eq!((rng.below(0), rng.between(5, 5)), (0, 5));
        assert!(!rng.chance(0) && rng.chance(100));
    }

    #[test]
    fn a_split_generator_is_independent_of_its_parent() {
        let mut parent = SeededRng::new(9);
        let mut child = parent.split();
        let mut again = SeededRng::new(9);
        let mut same = again.split();
        parent.number();
        assert_eq!(child.number(), same.number());
    }

    #[test]
    fn numbers_depend_on_seed_and_part() {
        let numbers = |seed, part| {
            let mut rng = SeededRng::xorshift(seed, part);
            (0..8).map(|_| rng.below(1000)).collect::<Vec<_>>()
        };
        assert_eq!(numbers(1, 2), numbers(1, 2));
        assert_ne!(numbers(1, 2), numbers(2, 2));
        assert_ne!(numbers(1, 2), numbers(1, 3));
    }

    #[test]
    fn numbers_are_in_their_bounds_and_reach_them() {
        let mut rng = SeededRng::xorshift(7, 0);
        let drawn: Vec<u64> = (0..1000).map(|_| rng.between(3, 5)).collect();
        assert_eq!((drawn.iter().min(), drawn.iter().max()), (Some(&3), Some(&5)));
        assert_eq!((rng.below(0), rng.choose::<u8>(&[])), (0, None));
        let mut list = [0, 1, 2, 3];
        rng.shuffle(&mut list);
        list.sort_unstable();
        assert_eq!(list, [0, 1, 2, 3]);
    }
}
