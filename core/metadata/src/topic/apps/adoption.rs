//! The questions about a topic that was created as a mirror.

use std::sync::Arc;

use millrace_types::{LeaderEpoch, TopicId, generation_of};

use crate::config::Origin;
use crate::topic::Topic;

impl Topic {
    /// Whether the topic is adopted, and its promotion has not been ordered.
    #[must_use]
    pub fn is_mirror(&self) -> bool {
        self.origin() == Origin::Mirror
    }

    /// The id by which clients know the topic (rule E5).
    #[must_use]
    pub fn public_id(&self) -> TopicId {
        self.adopted.as_ref().and_then(|adopted| adopted.source_id).unwrap_or(self.id)
    }

    /// Whether `epoch` is a leader epoch of the topic's source (rule E4).
    #[must_use]
    pub fn is_foreign(&self, epoch: LeaderEpoch) -> bool {
        self.adopted.is_some() && epoch >= 0 && generation_of(epoch) < self.first_generation
    }

    /// The leader epoch below which all records are restored ones (rule B21). It is 0 for an adopted topic, whose
    /// producers continue their sequences.
    #[must_use]
    pub fn restored_below(&self) -> LeaderEpoch {
        if self.adopted.is_some() { 0 } else { millrace_types::first_epoch(self.first_generation) }
    }

    pub(crate) fn carried_producers(&self) -> Option<Arc<[millrace_types::ProducerId]>> {
        let carried = &self.adopted.as_ref()?.carried;
        (!carried.is_empty()).then(|| carried.iter().map(|one| one.producer).collect())
    }

    pub(crate) fn origin(&self) -> Origin {
        match &self.adopted {
            None => Origin::Own,
            Some(adopted) if adopted.promotion.is_none() => Origin::Mirror,
            Some(_) => Origin::Promoted,
        }
    }
}
