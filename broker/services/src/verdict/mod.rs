//! The health of the whole cluster, by cause.
//!
//! Every broker knows the leaders and the in-sync replicas of all partitions, and asks the others about their disks and
//! sessions (`report.rs`). `survey.rs` counts the affected partitions, and `causes.rs` words the result.

mod causes;
mod report;
mod survey;

pub use causes::{Cause, Status, Verdict, judge};
pub(crate) use report::questions;
pub(crate) use survey::survey;
