//! The questions that the applications ask of an image, one file for each, and the policy that they give a topic.

mod adoption;
mod backup;
pub(crate) mod keys;
mod queues;

use super::Image;
use crate::topic::{Topic, TopicPolicy};

impl Image {
    /// Returns the policy that `topic` has in this image.
    pub(super) fn derive_policy(&self, topic: &Topic) -> TopicPolicy {
        TopicPolicy {
            is_adopted: topic.adopted.is_some(),
            is_replacing: self.tiering.is_replacing(topic),
            has_conditions: topic.settings.conditional_bytes.is_some(),
            is_scheduled: topic.settings.is_scheduled,
            is_of_registry: self.defaults.is_of_registry(&topic.name),
            validates_schemas: topic.settings.validation.map(|strategy| strategy.is_some()),
        }
    }

    /// Derives the policy of the topic `name` again, after a change that is not stored in that topic.
    pub(crate) fn refresh_policy(&mut self, name: &str) {
        if let Some(topic) = self.topic(name)
            && topic.policy != self.derive_policy(topic)
        {
            self.put(Topic::clone(topic));
        }
    }
}
