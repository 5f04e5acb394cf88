//! The restore of a lost cluster into a new one (rules B18, B21, B25).
//!
//! | file | runs in | holds |
//! | --- | --- | --- |
//! | `source.rs` | the command | the backups and points of the lost cluster, and the earlier restores |
//! | `plan.rs` | the command | the choice of a point |
//! | `transfer.rs` | the command | the copy of its records, or the claims of a takeover |
//! | `copies.rs` | a broker | the folders and the objects of a copy |
//! | `steps.rs`, `settings.rs` | a broker | the changes of the metadata |

mod copies;
mod plan;
mod settings;
mod source;
mod steps;
mod transfer;

pub(crate) use copies::register;
pub use copies::{Present, RestoredTopic, scratch_folder};
pub use plan::{ParallelFor, Plan, PlannedTopic, RestoreChoices};
pub(crate) use source::Restore;
pub use source::{RESTORES, Source, newest_backup};
pub(crate) use steps::new_topic;
pub use steps::{Step, StepResult, take_step};

/// The size of the objects of a copy.
pub const OBJECT_MEBIBYTES: u8 = 16;
