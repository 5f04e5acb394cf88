//! Relates queues and their topics.

use std::sync::Arc;

use crate::Image;
use crate::config::is_queue_key;
use crate::topic::Topic;

impl Image {
    /// Whether `group` has a key that only queues have.
    #[must_use]
    pub fn is_queue(&self, group: &str) -> bool {
        self.group_configs().get(group).is_some_and(|own| own.keys().any(|key| is_queue_key(key)))
    }

    /// The topics that name the queue `group` in `queue.names`, sorted by name. This visits every topic.
    #[must_use]
    pub fn queue_topics(&self, group: &str) -> Vec<&Arc<Topic>> {
        let names_it = |topic: &&Arc<Topic>| self.queues_of(topic).any(|name| **name == *group);
        let mut topics: Vec<_> = self.unsorted_topics().filter(names_it).collect();
        topics.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        topics
    }

    /// The queues whose jobs `topic` holds. A name whose group is no queue does not count.
    pub fn queues_of<'a>(&'a self, topic: &'a Topic) -> impl Iterator<Item = &'a Arc<str>> {
        topic.settings.queues.iter().filter(|name| self.is_queue(name))
    }
}
