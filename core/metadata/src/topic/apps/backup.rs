//! The questions about a topic that an undo has created.

use crate::tiering::Tiering;
use crate::topic::Topic;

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
}
