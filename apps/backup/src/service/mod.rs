//! Backups, restore points, undos and the broker's part in a restore (`apps/backup/core/`).

mod broker;
mod changelogs;
mod contents;
pub(crate) mod continuity;
mod group;
mod outlook;
mod points;
mod topic;

pub use broker::restore_step;
pub(crate) use broker::run;
pub use contents::{PointContents, PointGroup, PointRange, PointTopic, show_point};
pub use group::{GroupRestore, GroupRestoreOrder, restore_group};
pub use millrace_backup::restore::{Step, StepResult};
pub(crate) use outlook::Points;
pub(crate) use points::questions;
pub use points::{Erasure, PointOrder, RestorePoints, delete_point, erase_topic, restore_points};
pub use topic::{RestoreProgress, RestoreState, TopicRestore, TopicRestoreOrder, restore_progress, restore_topic};
