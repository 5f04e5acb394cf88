//! The health of the whole cluster, by cause.
//!
//! Every broker knows the leaders and the in-sync replicas of all partitions, and asks the others about their disks and
//! sessions (`report.rs`). `survey.rs` counts the affected partitions, and `causes.rs` words the result.
//! `stopping.rs` tells from the same survey whether a broker may stop.

mod causes;
mod electing;
mod holdings;
mod lost;
mod placement;
mod preview;
mod report;
mod room;
mod stopping;
mod survey;
#[cfg(test)]
mod tests;

pub use causes::{Cause, Status, Verdict, judge, status};
pub(crate) use preview::preview_moves;
pub use preview::preview_operation;
pub(crate) use report::questions;
pub use stopping::{StopVerdict, admit_drain, may_stop};
pub(crate) use survey::survey;
