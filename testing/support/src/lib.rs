//! Helpers for the tests of every layer. The crate depends only on `millrace-types`, so that the cores can use it.

#![forbid(unsafe_code)]

mod harness;
mod network;
mod rng;
mod scheduler;

pub use harness::{assert_passed, in_own_process, seeds, skip, skip_unless_required, test_name};
pub use network::Network;
pub use rng::SeededRng;
pub use scheduler::Scheduler;
