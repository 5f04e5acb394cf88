//! The consumer group of a run, and the epochs of its coordinators.

use millrace_types::{Instant, LeaderEpoch};

use super::Context;

/// The id of the only consumer group.
pub const GROUP: &str = "readers";

/// The partition of `__consumer_offsets` that stores [`GROUP`]. Like Kafka, this uses Java's string hash.
#[must_use]
pub fn group_partition(partitions: u64) -> i32 {
    let hash = GROUP.bytes().fold(0_i32, |hash, byte| hash.wrapping_mul(31).wrapping_add(i32::from(byte)));
    hash.wrapping_abs().max(0) % i32::try_from(partitions).unwrap_or(1).max(1)
}

impl Context<'_> {
    /// Returns a lower bound on the epoch of the coordinator that sent the current response. This is the latest epoch
    /// that the responding broker had coordinated at `asked`, when the request was sent.
    #[must_use]
    pub fn epoch_since(&self, asked: Instant) -> LeaderEpoch {
        let known = self.coordinated.partition_point(|(since, _)| *since <= asked).saturating_sub(1);
        self.coordinated.get(known).map_or(0, |(_, epoch)| *epoch)
    }

    /// Returns an upper bound on the epoch of the coordinator that sent the current response. This is the latest epoch
    /// that the responding broker has coordinated so far.
    #[must_use]
    pub fn epoch_by_now(&self) -> LeaderEpoch {
        self.coordinated.last().map_or(0, |(_, epoch)| *epoch)
    }
}
