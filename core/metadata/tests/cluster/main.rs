//! Tests clusters of real metadata logs on a simulated network and simulated journals. The tests use seeded random
//! faults, scripted scenarios (stories), and deliberately broken rules. `random_commands` tests the image alone.
//!
//! | command | runs |
//! | --- | --- |
//! | `cargo test -p millrace-metadata --test cluster` | 10 seeds, and each story with and without the rule that it is about |
//! | `MILLRACE_SEEDS=0..100000 cargo test --release -p millrace-metadata --test cluster seeds` | more seeds |
//! | `cargo test --release -p millrace-metadata --test cluster -- --ignored --nocapture` | every mutation, with the seed that notices it |

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod faults;
mod force;
mod history;
mod host;
mod mutations;
mod plan;
mod random_commands;
mod seeds;
mod stories;
mod world;

/// Reads a test setting from the environment variable `name`.
pub(crate) fn setting(name: &str) -> Option<String> {
    std::env::var_os(name)?.into_string().ok()
}
