//! Backups and restore points in the remote store, and the restore of a cluster from them
//! (`docs/design/remote_data.md`).
//!
//! Nothing here has a socket, clock or thread. A broker's jobs are async functions over [`Host`], and the command's part
//! of a restore calls a blocking `Archive`. So the simulator runs both.

#![forbid(unsafe_code)]

pub mod alive;
mod backup_folder;
mod error;
mod format;
mod groups;
mod host;
pub mod mutation;
pub mod point;
pub mod restore;
pub mod undo;
mod writer;

use futures_util::future::{LocalBoxFuture, join4};
use millrace_host::Host;

pub use backup_folder::{BackupFolder, PointKind, find_point, point_id, taken_at};
pub use error::Error;
pub use format::{Backup, LeftOut, SavedEnd, SavedGroup, SavedTopic};

/// Takes backups and restore points, and carries undos out, for as long as it is polled.
pub fn run(host: &dyn Host) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move { join4(writer::run(host), point::run(host), undo::run(host), alive::run(host)).await.0 })
}
