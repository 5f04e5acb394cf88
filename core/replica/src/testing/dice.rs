//! Random numbers for tests: a sequence that depends on its seed and nothing else.

/// A linear congruential generator: enough to choose among a few things, the same on every machine.
pub struct Dice(u64);

impl Dice {
    /// Creates a generator from `seed`.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// A number below `sides`.
    pub fn roll(&mut self, sides: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % sides
    }
}
