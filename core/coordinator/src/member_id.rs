//! Member ids: the client's name, a dash, and a UUID from a seeded generator.

use std::sync::Arc;

use millrace_types::Random;
use uuid::Builder;

/// The longest prefix of a member id that is taken from the client's name. The limit ensures that every id fits into a
/// record.
const MAX_NAME_BYTES: usize = 1_024;

/// Length of the dash and the UUID.
const DRAWN_BYTES: usize = 37;

/// An upper bound on the length of a member id generated for `name`; it may be a few bytes too high.
pub(crate) fn drawn_len(name: &str) -> usize {
    name.len().min(MAX_NAME_BYTES) + DRAWN_BYTES
}

/// Generates member ids: `<client id or instance id>-<version 4 UUID>`, as Kafka's coordinator names members.
///
/// The same seed gives the same ids, so the coordinator needs a new seed each time it loads a partition. Otherwise a
/// new member could get the id of a member from before the restart.
#[derive(Debug)]
pub(crate) struct MemberIds {
    random: Random,
}

impl Default for MemberIds {
    fn default() -> Self {
        Self::new(0)
    }
}

impl MemberIds {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: Random::new(seed) }
    }

    /// Generates a member id that begins with at most [`MAX_NAME_BYTES`] bytes of `name`.
    pub(crate) fn draw(&mut self, name: &str) -> Arc<str> {
        let name = &name[..name.floor_char_boundary(MAX_NAME_BYTES)];
        let mut bytes = [0; 16];
        let (high, low) = bytes.split_at_mut(8);
        high.copy_from_slice(&self.random.number().to_be_bytes());
        low.copy_from_slice(&self.random.number().to_be_bytes());
        let uuid = Builder::from_random_bytes(bytes).into_uuid();
        format!("{name}-{uuid}").into()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn ids_are_distinct_and_depend_on_the_seed_alone() {
        let draw = |seed| {
            let mut ids = MemberIds::new(seed);
            (0..1_000).map(|_| ids.draw("app")).collect::<BTreeSet<_>>()
        };
        assert_eq!(draw(1).len(), 1_000);
        assert_eq!(draw(1), draw(1));
        assert!(draw(1).is_disjoint(&draw(2)));
    }

    #[test]
    fn an_id_consists_of_the_name_and_a_uuid() {
        let id = MemberIds::new(7).draw("my-app");
        assert_eq!(id.len(), drawn_len("my-app"));
        assert_eq!(MemberIds::new(7).draw(&"x".repeat(9_000)).len(), drawn_len(&"x".repeat(9_000)));
        let uuid = id.strip_prefix("my-app-").unwrap();
        assert_eq!(uuid::Uuid::parse_str(uuid).unwrap().get_version_num(), 4);
    }
}
