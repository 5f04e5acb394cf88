//! Tells the metadata core what a start has found on the disk.

use std::collections::BTreeSet;

use millrace_types::{BrokerId, TopicPartition};

use super::MetadataCore;
use crate::metadata_core::orphans::Orphans;
use crate::metadata_core::unknown::UnknownLogs;

impl MetadataCore {
    /// Adds all that a start has found on the disk: the `orphans` that stay, and the `peers` in the write-ahead log.
    #[must_use]
    pub fn with_found(mut self, orphans: &Orphans, peers: BTreeSet<BrokerId>) -> Self {
        self.unknown = UnknownLogs::found(orphans.unknown.clone());
        self.log.remember_peers(peers);
        self.with_left_behind(orphans.left_behind())
    }

    /// Lets the process register only after the event `HoldRegistration` has allowed it, if it `is_held`.
    #[must_use]
    pub const fn with_held_registration(mut self, is_held: bool) -> Self {
        self.log.hold_registration(is_held);
        self
    }

    /// Returns the logs that the published metadata neither list nor have deleted, if they have changed.
    pub fn take_unknown_logs(&mut self) -> Option<Vec<TopicPartition>> {
        if self.serving { self.unknown.take_changed() } else { None }
    }
}
