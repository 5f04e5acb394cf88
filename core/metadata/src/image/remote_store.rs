//! Brokers that have no remote store, as when they have joined a single broker that keeps one in its data directory
//! (rule B16).

use millrace_types::BrokerId;

use super::Image;
use crate::broker::Broker;
use crate::config::{BrokerConfig, CONDITIONAL_APPEND_ENABLE, REMOTE_BACKUP_ALL_ENABLE, REMOTE_STORE_URL};
use crate::name::SCHEMAS;
use crate::topic::Topic;

/// Whether the topic gives tokens or ids. If it was restored, these rely on its folder.
fn is_numbered(topic: &Topic) -> bool {
    &*topic.name == SCHEMAS || CONDITIONAL_APPEND_ENABLE.is_true_in(&topic.overrides)
}

fn is_restored(topic: &Topic) -> bool {
    topic.tiering.folder.as_ref().is_some_and(|folder| folder.is_restored)
}

impl Broker {
    /// The entry of [`Self::policy`] by which a broker states that it has no `remote.store.url`.
    pub(crate) const NO_STORE: &str = "remote.store.missing";
}

impl BrokerConfig {
    pub(crate) fn has_store(&self) -> bool {
        self.configured(REMOTE_STORE_URL).is_some_and(|url| !url.is_empty())
    }
}

impl Image {
    /// Whether records are uploaded. Otherwise at most the folders of earlier topics are left in the store.
    #[must_use]
    pub fn has_uploads(&self) -> bool {
        self.tiering.topics > 0 || self.tiering.backs_up_all
    }

    /// Whether this broker has work in the store. Without a store, it leaves the earlier folders to the others.
    #[must_use]
    pub fn uses_store_here(&self) -> bool {
        self.has_uploads() || (self.tiering.is_used() && self.local().config.has_store())
    }

    /// The data brokers that have no store, and are not leaving.
    #[must_use]
    pub fn brokers_without_store(&self) -> Vec<BrokerId> {
        let lacking = self.data_brokers().filter(|broker| broker.policy.contains_key(Broker::NO_STORE));
        lacking.map(|broker| broker.id).filter(|id| !self.membership().is_leaving(*id)).collect()
    }

    /// Whether some topic's uploads go on, whichever brokers have a store.
    pub(crate) fn wants_uploads(&self) -> bool {
        self.layers().get(REMOTE_BACKUP_ALL_ENABLE)
            || self.unsorted_topics().any(|topic| topic.is_tiered() || (is_restored(topic) && is_numbered(topic)))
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
