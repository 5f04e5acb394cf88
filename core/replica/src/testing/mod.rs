//! Hosts for tests: they run replicas on simulated disks, step by step and in a fixed order.
//!
//! Storage work is normally done at once. A test can hold it back, to inspect the state between two pieces of work. A
//! crash keeps the durable data and drops everything else. Other crates use these hosts through the `testing` feature.
#![allow(clippy::expect_used, reason = "tests stop at what they do not expect")]

mod batches;
mod cluster;
mod cold;
mod moving;
mod storage;
mod world;
mod writing;

pub use batches::{batch, keyed, sequenced};
pub use cluster::{Cluster, Node, records};
pub use cold::Memory;
pub use storage::{Done, Storage, Work};
pub use world::World;

use millrace_types::{BrokerId, DirectoryId, Instant, Now, Timestamp};

/// The default broker id in tests.
pub const BROKER: BrokerId = BrokerId(1);
/// The directory id of the default test broker.
pub const DIRECTORY: DirectoryId = DirectoryId::from_u128(0xd1);
/// The wall clock at the start of every test.
pub const START_WALL: Timestamp = 1_700_000_000_000;

/// The moment `ms` milliseconds after the start of a test.
#[must_use]
pub fn at_ms(ms: u64) -> Now {
    Now { instant: Instant::from_micros(1_000_000 + ms * 1_000), wall: START_WALL + i64::try_from(ms).expect("small") }
}
