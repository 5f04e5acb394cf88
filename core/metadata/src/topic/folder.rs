//! The questions about a topic's folder that need the cluster's tiering state.

use super::Topic;
use crate::config::is_tiered;
use crate::name::holds_state;
use crate::tiering::{Folder, MAX_PURGES, Tiering};

impl Tiering {
    /// Whether an undo has created `topic`, and has yet to give its groups their offsets.
    #[must_use]
    pub fn awaits_offsets(&self, topic: &Topic) -> bool {
        self.copies
            .get(&*topic.name)
            .is_some_and(|copy| copy.running_undo().is_some() && topic.tiering.has(&copy.folder))
    }

    /// Whether an unfinished undo has put `topic` in the place of another one.
    pub(crate) fn is_replacing(&self, topic: &Topic) -> bool {
        self.awaits_offsets(topic)
            && self.copies.get(&*topic.name).and_then(|copy| copy.running_undo()?.replaces).is_some()
    }

    /// Whether `topic` must get a folder, or give its folder up.
    #[must_use]
    pub fn is_folder_due(&self, topic: &Topic) -> bool {
        let is_tiered = is_tiered(&topic.overrides);
        let is_backed_up = self.backs_up_all && !holds_state(&topic.name);
        // Compaction waits for uploads, so a store that nobody has reached must give no folder.
        let may_begin = self.store_id.is_some() && self.purges.len() < MAX_PURGES;
        // The replicas of a restored topic may still need its folder.
        let is_needless = |folder: &Folder| !is_tiered && !is_backed_up && !folder.is_restored;
        topic.tiering.folder.as_deref().map_or(is_tiered || (is_backed_up && may_begin), is_needless)
    }
}
