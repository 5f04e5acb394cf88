//! The schemas that the registry has confirmed for topics with validation, so that only a first use has to ask it.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_types::schema::SchemaUse;
use parking_lot::RwLock;

/// The most confirmations that are kept.
const KEPT_MAX: usize = 16_384;

/// The confirmations of one broker, with the number of times that they were forgotten.
#[derive(Debug, Default)]
pub struct RegisteredSchemas(RwLock<(u64, BTreeSet<SchemaUse>)>);

impl RegisteredSchemas {
    pub(crate) fn has(&self, used: &SchemaUse) -> bool {
        self.0.read().1.contains(used)
    }

    /// The value to pass to [`Self::confirm`]. It must be read before the registry is.
    pub fn generation(&self) -> u64 {
        self.0.read().0
    }

    /// Keeps confirmations, unless the registry has changed since `generation`.
    pub fn confirm(&self, generation: u64, uses: impl Iterator<Item = SchemaUse>) {
        let (present, kept) = &mut *self.0.write();
        for used in uses.filter(|_| *present == generation) {
            if kept.len() == KEPT_MAX {
                kept.clear();
            }
            kept.insert(used);
        }
    }

    /// Drops all confirmations, after a change of the registry.
    pub fn forget(&self) {
        let (generation, kept) = &mut *self.0.write();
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
