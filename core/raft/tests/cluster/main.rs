//! Runs clusters of real Raft state machines over a simulated network and simulated disks.
//!
//! A script or a random seed drives each run. Some runs break a rule on purpose (a mutation), to show that the tests
//! notice.
//!
//! | command | runs |
//! | --- | --- |
//! | `cargo test -p millrace-raft --test cluster` | the scripts of `core/raft/tests/golden/`, 100 seeds, the mutations that a script shows |
//! | `MILLRACE_SEEDS=0..100000 cargo test --release -p millrace-raft --test cluster seeds` | more seeds |
//! | `MILLRACE_BLESS=1 cargo test -p millrace-raft --test cluster golden` | updates the outcomes of the scripts, for review |
//! | `cargo test --release -p millrace-raft --test cluster -- --ignored --nocapture` | every mutation against its seeds |

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod counters;
mod faults;
mod golden;
mod host;
mod invariant;
mod mutations;
mod network;
mod plan;
mod print;
mod script;
mod seeds;
mod store;
mod world;

/// A setting from the environment.
pub(crate) fn setting(name: &str) -> Option<String> {
    std::env::var_os(name)?.into_string().ok()
}
