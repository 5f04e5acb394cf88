//! The link and the adopted topics of an image.

use std::sync::Arc;

use millrace_types::shell::fill;
use millrace_types::{ErrorCode, Timestamp, TopicId};

use crate::adoption::{ImportedIds, Link, ReturnStage};
use crate::image::Image;
use crate::item_error::ItemError;
use crate::topic::Topic;

impl Image {
    /// The link to the cluster that this one follows.
    #[must_use]
    pub fn link(&self) -> Option<&Link> {
        self.adoption.link.as_ref()
    }

    /// The link, if it leads to the cluster from which `topic` was adopted.
    #[must_use]
    pub fn link_of(&self, topic: &Topic) -> Option<&Link> {
        let adopted = topic.adopted.as_ref()?;
        self.link().filter(|link| link.cluster_id == adopted.source_cluster)
    }

    /// Whether `topic` is a mirror of the link's source.
    #[must_use]
    pub fn feeds(&self, topic: &Topic) -> bool {
        topic.is_mirror() && self.link_of(topic).is_some()
    }

    /// Whether a promoted topic of this name was deleted here. The link does not mirror it again.
    #[must_use]
    pub fn is_retired(&self, name: &str) -> bool {
        self.adoption.retired.contains(name)
    }

    /// The groups have the offsets that they had at the source at this time, or newer ones (rule E10).
    #[must_use]
    pub fn imported_offsets_at(&self) -> Option<Timestamp> {
        self.adoption.offsets_at
    }

    /// An import that was read before this metadata epoch adds no offset (rule E10).
    #[must_use]
    pub fn import_floor(&self) -> u64 {
        self.adoption.import_floor.unwrap_or(0)
    }

    /// The answer to a producer, if `topic` has returned to the link's source (rule E15).
    #[must_use]
    pub fn return_refusal(&self, topic: &Topic) -> Option<ItemError> {
        if topic.adopted.as_ref()?.return_stage != Some(ReturnStage::Done) {
            return None;
        }
        let name = &topic.name;
        let link = &self.link_of(topic)?.name;
        let text = format!(
            "Topic '{name}' has returned to the source of the link '{link}'. Write there. `millrace adopt recopy \
             TOPIC` begins another move."
        );
        Some(ItemError::new(ErrorCode::PolicyViolation, fill(&text, &[("TOPIC", name)])))
    }

    /// Tells which imported transactional ids count (rule E17). `None` until a promotion has said so.
    #[must_use]
    pub fn imported_ids(&self) -> Option<ImportedIds> {
        Some(self.adoption.imported_ids).filter(|ids| *ids != ImportedIds::default())
    }

    /// The latest time at which a promoted topic had all records of its source.
    #[must_use]
    pub fn promoted_level_at(&self) -> Option<Timestamp> {
        *self.promoted_level_at.get_or_init(|| {
            let adopted = self.unsorted_topics().filter_map(|topic| topic.adopted.as_ref());
            adopted.filter(|one| one.promotion.is_some()).map(|one| one.level_at).max()
        })
    }

    /// The topic that clients know by this id (rule E5).
    #[must_use]
    pub fn topic_by_public_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        match self.by_source_id.get(&id) {
            Some(own) => self.topic_by_id(*own),
            None => self.topic_by_id(id).filter(|topic| topic.public_id() == id),
        }
    }

    /// The most bytes that this broker may fetch from the source in a second.
    #[must_use]
    pub fn adopt_bytes_per_second(&self) -> Option<u64> {
        self.defaults.adopt_bytes_per_second
    }

    /// The answer to a client that tries to change the mirror `topic` (rule E7).
    #[must_use]
    pub fn mirror_refusal(&self, topic: &Topic) -> ItemError {
        let name = &topic.name;
        let text = match self.link_of(topic) {
            Some(link) => format!(
                "Topic '{name}' is a read-only mirror of the link '{}'. Use the source, or run `millrace adopt promote \
                 TOPIC`.",
                link.name
            ),
            None => format!(
                "Topic '{name}' is a read-only mirror whose link has ended. Run `millrace adopt promote TOPIC \
                 --accept-loss` to make it writable."
            ),
        };
        ItemError::new(ErrorCode::PolicyViolation, fill(&text, &[("TOPIC", name)]))
    }
}
