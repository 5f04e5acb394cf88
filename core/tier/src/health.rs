//! Whether this broker's store is that of its cluster (rule B16).

use parking_lot::RwLock;

pub(crate) const UNREAD: &str = "the broker has not read the id of the store yet";

/// The result of reading the store's id. All replicas of a broker share it.
#[derive(Debug)]
pub struct StoreHealth {
    id: RwLock<Result<(), String>>,
    purge_failure: RwLock<Option<String>>,
    backup_failure: RwLock<Option<String>>,
}

impl Default for StoreHealth {
    fn default() -> Self {
        Self {
            id: RwLock::new(Err(UNREAD.to_owned())),
            purge_failure: RwLock::default(),
            backup_failure: RwLock::default(),
        }
    }
}

impl StoreHealth {
    /// Whether the broker has found its cluster's id in the store. Until then it uploads nothing and deletes no local
    /// segment.
    #[must_use]
    pub fn is_verified(&self) -> bool {
        self.id.read().is_ok()
    }

    /// The reason why the store is not verified.
    #[must_use]
    pub fn doubt(&self) -> Option<String> {
        self.id.read().clone().err()
    }

    /// Publishes the result of reading the id.
    pub fn set(&self, result: Result<(), String>) {
        *self.id.write() = result;
    }

    /// The reason why this broker's last attempt to empty a folder has failed.
    #[must_use]
    pub fn purge_failure(&self) -> Option<String> {
        self.purge_failure.read().clone()
    }

    /// The reason why this broker's backups keep failing.
    #[must_use]
    pub fn backup_failure(&self) -> Option<String> {
        self.backup_failure.read().clone()
    }

    /// Publishes or withdraws that reason.
    pub fn set_backup_failure(&self, cause: Option<String>) {
        *self.backup_failure.write() = cause;
    }

    pub(crate) fn set_purge_failure(&self, cause: Option<String>) {
        *self.purge_failure.write() = cause;
    }
}
