//! The topics whose backups or restores tie the cluster to its remote store (rule B16).

use crate::config::{CONDITIONAL_APPEND_ENABLE, REMOTE_BACKUP_ALL_ENABLE};
use crate::image::Image;
use crate::name::apps::SCHEMAS;
use crate::topic::Topic;

/// Whether the topic gives tokens or ids. If it was restored, these rely on its folder.
fn is_numbered(topic: &Topic) -> bool {
    &*topic.name == SCHEMAS || CONDITIONAL_APPEND_ENABLE.is_true_in(&topic.overrides)
}

fn is_restored(topic: &Topic) -> bool {
    topic.tiering.folder.as_ref().is_some_and(|folder| folder.is_restored)
}

impl Image {
    /// Whether some topic's uploads go on, whichever brokers have a store.
    pub(crate) fn wants_uploads(&self) -> bool {
        self.layers().get(REMOTE_BACKUP_ALL_ENABLE)
            || self.unsorted_topics().any(|topic| topic.is_tiered() || (is_restored(topic) && is_numbered(topic)))
    }

    /// Whether every topic with a folder is tiered. Otherwise a folder may be only for restore points (rule B27).
    pub(crate) fn is_folder_proof_of_tiering(&self) -> bool {
        !self.tiering().backs_up_all
    }

    /// A topic whose uploads cannot end without a loss.
    pub(crate) fn topic_that_needs_store(&self) -> Option<&Topic> {
        let needs = |topic: &&Topic| {
            (topic.is_tiered() && !topic.settings.compact) || (is_restored(topic) && is_numbered(topic))
        };
        self.topics().map(|topic| &**topic).find(needs)
    }

    /// The topics that have a folder only because they were restored, if some broker could not upload to it. They give
    /// it up, since nobody has asked for their backup.
    pub fn stranded_topics(&self) -> impl Iterator<Item = &Topic> {
        let tiering = self.tiering();
        let has_any = tiering.topics > 0
            && !tiering.backs_up_all
            && !tiering.is_restoring
            && !self.brokers_without_store().is_empty();
        let topics = has_any.then(|| self.topics()).into_iter().flatten().map(|topic| &**topic);
        topics.filter(move |topic| {
            is_restored(topic)
                && !topic.is_tiered()
                && !is_numbered(topic)
                && !tiering.copies.contains_key(&*topic.name)
        })
    }
}
