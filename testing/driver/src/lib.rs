//! The parts that `millrace-bench` and `millrace-histories` share: they supervise brokers, ask a cluster over a raw
//! connection, and collect the results of a run. They are not in the kit, so that its users need not compile them.

#![forbid(unsafe_code)]

pub mod brokers;
pub mod child;
pub mod clock;
pub mod error;
pub mod fleet;
pub mod generator;
pub mod machine;
pub mod owned;
pub mod parse;
pub mod process;
pub mod raw;
pub mod security;
pub mod stage;
pub mod stats;
pub mod stored;
pub mod tally;
pub mod topic;
pub mod values;
pub mod watched;
