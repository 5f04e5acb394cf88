//! Deterministic simulation of one broker or a cluster.
//!
//! The real broker cores, storage code and client cores run on a simulated disk, network and clock. Faults are drawn
//! from a seed, and checkers verify the invariants. The same seed gives the same trace, byte for byte.

#![forbid(unsafe_code)]

pub mod accounts;
pub mod broker;
pub mod coverage;
pub mod ghost;
pub mod history;
pub mod invariant;
pub mod ledger;
pub mod mutation;
pub mod observed;
pub mod options;
pub mod queue;
pub mod sweep;
pub mod trace;
pub mod workload;
pub mod world;

pub use coverage::{Case, Coverage};
pub use invariant::delivered::Shared;
pub use invariant::jobs::JobCases;
pub use observed::{Guarded, Reached};
pub use world::{Changes, Counts, Report, run};
