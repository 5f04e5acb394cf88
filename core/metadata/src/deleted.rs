//! The recorded deletions of topics. A broker removes a log only if it finds its topic here (rule W11).

use std::collections::{BTreeSet, VecDeque};

use millrace_types::TopicId;

/// The most deletions that are kept. A broker that misses more keeps the logs of the earlier ones, and reports them.
const MAX_DELETED: usize = 16_384;

/// The ids of the topics that were deleted last.
///
/// Brokers may differ in how far the list reaches back, since a snapshot by release 0.1.3 or earlier has none. So no
/// entry may depend on it.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeletedTopics {
    oldest_first: VecDeque<TopicId>,
    ids: BTreeSet<TopicId>,
}

impl DeletedTopics {
    pub(crate) fn record(&mut self, id: TopicId) {
        if self.ids.insert(id) {
            self.oldest_first.push_back(id);
        }
        if self.oldest_first.len() > MAX_DELETED
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.ids.remove(&oldest);
        }
    }

    pub(crate) fn contains(&self, id: TopicId) -> bool {
        self.ids.contains(&id)
    }

    pub(crate) fn to_vec(&self) -> Vec<TopicId> {
        self.oldest_first.iter().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_deletion_makes_room() {
        let id = |number: usize| TopicId(uuid::Uuid::from_u128(number as u128));
        let mut deleted = DeletedTopics::default();
        for number in 0..=MAX_DELETED {
            deleted.record(id(number));
        }
        assert_eq!([0, 1, MAX_DELETED].map(|number| deleted.contains(id(number))), [false, true, true]);
        assert_eq!(deleted.to_vec().len(), MAX_DELETED);
    }
}
