//! The restore of a lost cluster into a new one (rules B18, B21).
//!
//! | file | runs in | holds |
//! | --- | --- | --- |
//! | `source.rs` | the command | the backups and points of the lost cluster, and the earlier restores |
//! | `plan.rs` | the command | the choice of a point, and the claims |
//! | `steps.rs`, `settings.rs` | a broker | the changes of the metadata |

mod plan;
mod settings;
mod source;
mod steps;

pub use plan::{ParallelFor, Plan, PlannedTopic, RestoreChoices};
pub use source::{RESTORES, Source, newest_backup};
pub use steps::{Step, StepResult, take_step};
