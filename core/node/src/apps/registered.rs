//! The schemas that the registry has confirmed for topics with validation, so that only a first use has to ask it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::Image;
use millrace_types::schema::SchemaUse;
use parking_lot::{Mutex, RwLock};

/// The most confirmations that are kept.
const KEPT_MAX: usize = 16_384;

/// The most topics whose refusals are counted.
const COUNTED_MAX: usize = 1_000;

/// The confirmations and the refusals of one broker.
#[derive(Debug, Default)]
pub struct RegisteredSchemas {
    /// The confirmations, after the number of times that they were forgotten.
    confirmed: RwLock<(u64, BTreeSet<SchemaUse>)>,
    /// The number of refused batches of each topic.
    refused: Mutex<BTreeMap<Arc<str>, u64>>,
}

impl RegisteredSchemas {
    pub(crate) fn has(&self, used: &SchemaUse) -> bool {
        self.confirmed.read().1.contains(used)
    }

    /// The value to pass to [`Self::confirm`]. It must be read before the registry is.
    pub fn generation(&self) -> u64 {
        self.confirmed.read().0
    }

    /// Keeps confirmations, unless the registry has changed since `generation`.
    pub fn confirm(&self, generation: u64, uses: impl Iterator<Item = SchemaUse>) {
        let (present, kept) = &mut *self.confirmed.write();
        if *present != generation {
            return;
        }
        for used in uses {
            if kept.len() == KEPT_MAX {
                kept.clear();
            }
            kept.insert(used);
        }
    }

    /// Counts a refused batch. If there is no room for its topic, the topic with the fewest is dropped.
    pub(crate) fn count_refusal(&self, topic: &Arc<str>) {
        let mut all = self.refused.lock();
        if all.len() >= COUNTED_MAX && !all.contains_key(topic) {
            let least = all.iter().min_by_key(|(_, count)| **count).map(|(name, _)| Arc::clone(name));
            all.retain(|name, _| Some(name) != least.as_ref());
        }
        *all.entry(Arc::clone(topic)).or_default() += 1;
    }

    /// Returns the number of refused batches of each topic, and forgets the topics that `image` lacks.
    pub fn refusals(&self, image: &Image) -> BTreeMap<Arc<str>, u64> {
        let mut all = self.refused.lock();
        all.retain(|name, _| image.topic(name).is_some());
        all.clone()
    }

    /// Drops all confirmations, after a change of the registry.
    pub fn forget(&self) {
        let (generation, kept) = &mut *self.confirmed.write();
        *generation += 1;
        kept.clear();
    }
}

/// Encodes the registry's answer: for each schema, the reason why it is refused, if it is.
#[must_use]
pub fn encode(objections: &[Option<String>]) -> Bytes {
    objections.iter().flat_map(|one| [one.as_deref().unwrap_or_default(), "\0"]).collect::<String>().into()
}

pub(crate) fn decode(answer: &[u8]) -> Option<Vec<Option<&str>>> {
    Some(
        str::from_utf8(answer)
            .ok()?
            .split_terminator('\0')
            .map(|one| Some(one).filter(|one| !one.is_empty()))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use millrace_types::schema::{Part, SchemaId, Strategy};

    use super::*;

    #[test]
    fn a_confirmation_from_before_a_change_is_not_kept_and_their_number_is_bounded() {
        let used =
            |id| SchemaUse { id: SchemaId::Number(id), part: Part::Key, strategy: Strategy::Topic, topic: "t".into() };
        let registered = RegisteredSchemas::default();
        let before = registered.generation();
        registered.forget();
        registered.confirm(before, [used(1)].into_iter());
        assert!(!registered.has(&used(1)));
        registered.confirm(registered.generation(), (0..=KEPT_MAX as i32).map(used));
        assert!(!registered.has(&used(1)) && registered.has(&used(KEPT_MAX as i32)));
    }
}
