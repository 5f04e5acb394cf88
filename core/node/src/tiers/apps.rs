//! The state of the backups on this broker, for metrics and the HTTP interface.

use std::time::Duration;

use millrace_cluster::Directory;
use millrace_metadata::config::REMOTE_BACKUP_INTERVAL_MS;
use millrace_tier::PointStatus;
use millrace_types::Instant;

use super::{is_idle, needs_store};

/// The backups of a broker.
#[derive(Debug, Default)]
pub struct BackupState {
    /// The reason why backups keep failing, or why the newest restore point is out of date.
    pub failure: Option<String>,
    /// The state of the restore points.
    pub points: PointStatus,
    /// The age above which the newest restore point is out of date.
    pub max_age: Duration,
}

impl BackupState {
    /// Returns the present state, which is empty if this broker has no work in a store.
    #[must_use]
    pub fn of(directory: &Directory, now: Instant) -> Self {
        let image = directory.image();
        if !needs_store(&image) || is_idle(directory, &image) {
            return Self::default();
        }
        let interval = Duration::from_millis(image.local().config.get(REMOTE_BACKUP_INTERVAL_MS).unsigned_abs());
        let points = directory.store().points();
        let failure = points.overdue(now, interval).or_else(|| directory.store().backup_failure());
        Self { failure, points, max_age: PointStatus::limit(interval) }
    }
}
