//! The persisted state from which a replica or witness starts, as read from the write-ahead log.

use std::collections::BTreeSet;

use millrace_metadata::Image;
use millrace_mutation::mutation;
use millrace_raft::ReplicaInstance;
use millrace_replica::HardState;
use millrace_storage::{RecoveryInput, wal};
use millrace_types::{TopicPartition, restoration_of};

use crate::metadata_core::parts;

/// The state of a replica or a witness (a voter without a log) in the write-ahead log.
#[derive(Debug, Clone)]
pub struct StoredHardState {
    /// The stored state of the replica's log, from which recovery starts.
    pub known: RecoveryInput,
    /// The replica's hard state: vote, epochs and membership.
    pub hard_state: HardState,
}

impl Default for StoredHardState {
    /// The state of a replica with no entry in the write-ahead log. Such a replica has never acknowledged a record, so
    /// it cannot have lost one, and `clean` is true.
    fn default() -> Self {
        Self { known: RecoveryInput { clean: true, ..RecoveryInput::default() }, hard_state: HardState::default() }
    }
}

impl StoredHardState {
    /// Converts a partition's state as read from the write-ahead log at startup. `clean` means that no written record
    /// was lost; see [`RecoveryInput::from_state`].
    #[must_use]
    pub fn of(state: &wal::HardState, clean: bool) -> Self {
        Self { known: RecoveryInput::from_state(state, clean), hard_state: HardState::from(state) }
    }

    /// Returns the state for a replica or witness that was removed from this broker and is now assigned to it again. It
    /// has no log, but must honour its earlier votes.
    #[must_use]
    pub fn of_retired(hard_state: &HardState) -> Self {
        Self { hard_state: hard_state.clone(), ..Self::default() }
    }
}

/// The partitions that a restored data directory may have had without a trace, because it got them after the copy was
/// taken (rule R22).
///
/// They are those of the first published image, which follows the registration. Later starts doubt them too, since a
/// crash may have come between the registration and the first write of a replica.
#[derive(Debug, Default)]
pub(super) struct MaybeForgotten {
    older: Option<BTreeSet<TopicPartition>>,
    is_restored: bool,
    /// The partitions that a forced metadata log has, and this broker's history lacked (M18). The broker may have voted
    /// in them before it deleted their topic, or before the snapshot that split the log was put back.
    forced: BTreeSet<TopicPartition>,
    /// The metadata of the broker's own journal, until the first image is published.
    replayed: Option<Image>,
}

impl MaybeForgotten {
    pub(super) fn after(replayed: &Image) -> Self {
        Self { replayed: Some(replayed.clone()), ..Self::default() }
    }

    pub(super) fn published(&mut self, before: &Image, image: &Image, me: ReplicaInstance) {
        let replayed = self.replayed.take();
        // The process that loaded the forced log may have ended before the first write of a replica.
        if let Some(forced) = replayed.as_ref().filter(|replayed| replayed.generation() > 0) {
            self.forced.extend(parts(forced, me.key.broker).map(|(partition, _)| partition));
        }
        let before = replayed.as_ref().unwrap_or(before);
        if before.epoch() > 0 && before.generation() < image.generation() {
            let own = parts(image, me.key.broker).map(|(partition, _)| partition);
            self.forced.extend(own.filter(|partition| !before.lists(*partition)));
        }
        self.older.get_or_insert_with(|| parts(image, me.key.broker).map(|(partition, _)| partition).collect());
        self.is_restored = restoration_of(me.incarnation) > 0;
    }

    /// Whether the broker had `partition` before this process registered, on this disk or on another.
    pub(super) fn is_older(&self, partition: TopicPartition) -> bool {
        self.older.as_ref().is_some_and(|all| all.contains(&partition))
    }

    /// Returns the state from which a replica or witness starts. It is recovering if it may have forgotten its log.
    #[mutation(TrustForgottenPartition => stored.unwrap_or_default())]
    pub(super) fn doubt(&self, partition: TopicPartition, stored: Option<StoredHardState>) -> StoredHardState {
        let mut remembered = stored.unwrap_or_default();
        let is_doubted = (self.is_restored && self.is_older(partition)) || self.forced.contains(&partition);
        remembered.hard_state.recovering |= is_doubted && remembered.hard_state.epochs.is_empty();
        remembered
    }
}
