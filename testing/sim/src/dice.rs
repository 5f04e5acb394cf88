//! The only source of randomness in a run.

use millrace_client::core::Random;

/// A seeded random number generator.
#[derive(Debug, Clone)]
pub struct Dice(Random);

impl Dice {
    /// Creates the generator for `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(Random::new(seed))
    }

    /// Returns an independent generator, so that extra draws in one part of a run do not affect the other parts.
    #[must_use]
    pub fn split(&mut self) -> Self {
        Self::new(self.number())
    }

    /// Draws any `u64`.
    pub fn number(&mut self) -> u64 {
        self.0.number()
    }

    /// Draws a number below `bound`. Returns 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        let product = u128::from(self.number()) * u128::from(bound);
        u64::try_from(product >> 64).unwrap_or(0)
    }

    /// Draws a number in `low..=high`. Returns `low` if `high` is smaller.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low).saturating_add(1))
    }

    /// Returns `true` with a probability of `percent` percent.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Draws one of `choices`, which must not be empty.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        let at = usize::try_from(self.below(choices.len() as u64)).unwrap_or(0);
        choices[at.min(choices.len() - 1)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_cover_exactly_their_range() {
        let mut dice = Dice::new(1);
        let seen: std::collections::BTreeSet<u64> = (0..200).map(|_| dice.between(3, 6)).collect();
        assert_eq!(seen, (3..=6).collect());
        assert_eq!((dice.below(0), dice.between(5, 5)), (0, 5));
        assert!(!dice.chance(0) && dice.chance(100));
    }

    #[test]
    fn a_split_generator_is_independent_of_its_parent() {
        let mut parent = Dice::new(9);
        let mut child = parent.split();
        let mut again = Dice::new(9);
        let mut same = again.split();
        parent.number();
        assert_eq!(child.number(), same.number());
    }
}
