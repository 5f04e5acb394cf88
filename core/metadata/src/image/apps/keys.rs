//! Keeps the tokens of a key-value store above those of earlier stores of its name (rule C10).

use std::collections::BTreeMap;

use crate::config::{CLEANUP_POLICY, CONDITIONAL_APPEND_ENABLE};
use crate::image::Image;
use crate::membership::Feature;
use crate::topic::Topic;

/// Whether a topic with these `overrides` is a store. Its resolved settings can differ between brokers, and this
/// result must not.
pub(crate) fn is_store(overrides: &BTreeMap<String, String>) -> bool {
    CONDITIONAL_APPEND_ENABLE.is_true_in(overrides)
        && overrides.get(CLEANUP_POLICY.name).is_none_or(|policy| policy.contains("compact"))
}

impl Image {
    /// If `topic` is a store: the generation in which the next store of its name would begin.
    #[must_use]
    pub fn successor_generation(&self, topic: &Topic) -> Option<u32> {
        let membership = self.membership();
        // A forced recovery may have used the generation in between.
        (is_store(&topic.overrides) && membership.supports(Feature::DeletedStores))
            .then(|| (topic.first_generation + 2).max(membership.store_generation(&topic.name)))
    }
}
