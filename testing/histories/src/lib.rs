//! Checks of correctness on real brokers, while processes, networks and disks fail.
//!
//! The binary `millrace-bench` offers them as `history`, `exactly-once` and `membership --story churn`.

#![forbid(unsafe_code)]

pub mod churn;
pub mod exactly_once;
pub mod history;
