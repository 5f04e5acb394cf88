//! Backups and restore points in the remote store, and the restore of a cluster from them
//! (`docs/internals/restore.md`).
//!
//! Nothing here has a socket, clock or thread. A broker's jobs are async functions over [`Host`], and the command's part
//! of a restore calls a blocking `Archive`. So the simulator runs both.

#![forbid(unsafe_code)]

mod backup_folder;
mod error;
mod format;
mod groups;
mod host;
pub mod mutation;
pub mod point;
pub mod restore;
mod writer;

use futures_util::future::{LocalBoxFuture, join};

pub use backup_folder::{BackupFolder, taken_at};
pub use error::Error;
pub use format::{Backup, SavedEnd, SavedGroup, SavedTopic};
pub use host::{Host, Work};

/// Takes backups and restore points for as long as it is polled.
pub fn run(host: &dyn Host) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move { join(writer::run(host), point::run(host)).await.0 })
}
