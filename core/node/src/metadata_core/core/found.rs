//! Tells the metadata core what the broker has found on its disk at the start.
//!
//! *Orphans* are the partitions on the disk that do not match the metadata. The start removes those that are deleted
//! or retired. Two kinds stay, and the core looks after them:
//!
//! - An *unknown log* belongs to a partition that the metadata neither list nor have deleted. No replica runs on it.
//! - A replica that is *left behind* is no longer assigned to this broker, but may still be in its Raft group.

use std::collections::BTreeSet;

use millrace_types::{BrokerId, TopicPartition};

use super::MetadataCore;
use crate::metadata_core::orphans::Orphans;
use crate::metadata_core::unknown::UnknownLogs;

impl MetadataCore {
    /// Adds the unknown logs and the left-behind replicas among `orphans`. `peers` are the brokers with which this data
    /// directory has had a session, according to the write-ahead log.
    #[must_use]
    pub fn with_found(mut self, orphans: &Orphans, peers: BTreeSet<BrokerId>) -> Self {
        self.unknown = UnknownLogs::found(orphans.unknown.clone());
        self.log.remember_peers(peers);
        self.with_left_behind(orphans.left_behind())
    }

    /// If `is_held`, this process does not register in the metadata until the event `HoldRegistration(false)` arrives.
    /// The broker asks for that if it may be running on a copy of a data directory.
    #[must_use]
    pub const fn with_held_registration(mut self, is_held: bool) -> Self {
        self.log.hold_registration(is_held);
        self
    }

    /// Returns all unknown logs that may have a directory, if the set of unknown logs has changed since the last call.
    /// Returns `None` otherwise, and until the core has published its first image.
    pub fn take_unknown_logs(&mut self) -> Option<Vec<TopicPartition>> {
        if self.serving { self.unknown.take_changed() } else { None }
    }
}
