//! Generations: the ranges of leader epochs that keep a partition's histories apart (rule R15).

use crate::id::LeaderEpoch;

/// The number of epochs reserved for each generation of configurations: generation `g` begins at
/// `g * EPOCHS_PER_GENERATION`.
///
/// A new generation begins when an operator forces a configuration after losing a majority. Nobody knows which epochs
/// the lost voters have used, so the unused epochs of the old generation are skipped. The number is large enough that
/// elections never use up a generation's epochs.
const EPOCHS_PER_GENERATION: LeaderEpoch = 1 << 20;

/// The generation of `epoch`. An unknown epoch counts as generation 0.
#[must_use]
pub fn generation_of(epoch: LeaderEpoch) -> u32 {
    u32::try_from(epoch / EPOCHS_PER_GENERATION).unwrap_or(0)
}

/// The epochs that the only voter of a restored directory skips at least. Such a leap tells later leaders that the end
/// of the log may be lost.
pub const SKIPPED_EPOCHS: i64 = 1_024;

/// The first generation whose epochs all lie above `epoch`.
#[must_use]
pub fn generation_above(epoch: LeaderEpoch) -> u32 {
    generation_of(epoch) + 1
}

/// The start of the epochs of `generation`. Generation 0 starts at epoch 0, although its first leader has epoch 1.
#[must_use]
pub fn first_epoch(generation: u32) -> LeaderEpoch {
    LeaderEpoch::try_from(generation).unwrap_or(LeaderEpoch::MAX).saturating_mul(EPOCHS_PER_GENERATION)
}

/// The epoch in which a partition is restored into `generation` (rule B18): the last one before it, or 0.
#[must_use]
pub fn restore_epoch(generation: u32) -> LeaderEpoch {
    (first_epoch(generation) - 1).max(0)
}

/// Whether a restore has written `epoch`, and no leader.
#[must_use]
pub fn is_restore_epoch(epoch: LeaderEpoch) -> bool {
    epoch == restore_epoch(generation_above(epoch))
}
