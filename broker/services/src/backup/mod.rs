//! Backups of the metadata and of group offsets in the remote store, and the broker's part in a restore (rule B18).

mod format;
mod restore;
mod settings;
mod store;
mod writer;

pub use format::{Backup, SavedGroup, SavedTopic, backups_of};
pub use restore::{Step, StepResult, restore_step};
pub(crate) use writer::run;
