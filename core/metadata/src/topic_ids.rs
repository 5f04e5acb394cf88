//! Topic ids derived from a seed.

use millrace_types::{Secret, TopicId};
use sha2::{Digest as _, Sha256};
use uuid::{Builder, Uuid};

/// Generates topic ids. The same seed gives the same ids, and without the seed they are unpredictable.
///
/// The host draws a new 128-bit random seed at each start, so that ids do not repeat after a restart.
#[derive(Clone)]
pub struct TopicIds {
    seed: u128,
    drawn: u64,
}

impl TopicIds {
    /// A generator for this seed.
    #[must_use]
    pub const fn new(seed: u128) -> Self {
        Self { seed, drawn: 0 }
    }

    /// Returns 32 bytes that cannot be guessed without the seed, even with all topic ids.
    pub(crate) fn secret(&self) -> Secret<Vec<u8>> {
        Sha256::new().chain_update(self.seed.to_be_bytes()).chain_update(b"decoy secret").finalize().to_vec().into()
    }

    /// Returns the next topic id, a version 4 UUID. Skips ids whose base64url form (Kafka's notation) begins with a
    /// dash, because a command line would mistake them for an option.
    pub fn draw(&mut self) -> TopicId {
        loop {
            self.drawn += 1;
            let mut hasher = Sha256::new();
            hasher.update(self.seed.to_be_bytes());
            hasher.update(self.drawn.to_be_bytes());
            let digest: [u8; 32] = hasher.finalize().into();
            let mut bytes = [0; 16];
            bytes.copy_from_slice(&digest[..16]);
            let id: Uuid = Builder::from_random_bytes(bytes).into_uuid();
            if id.as_bytes()[0] >> 2 != BASE64_DASH {
                return TopicId(id);
            }
        }
    }
}

// The seed is left out, because a secret is derived from it.
impl std::fmt::Debug for TopicIds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TopicIds").field("drawn", &self.drawn).finish_non_exhaustive()
    }
}

/// Value of the dash in the base64url alphabet.
const BASE64_DASH: u8 = 62;

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn ids_depend_on_the_seed_alone() {
        let draw = |seed: u128| {
            let mut ids = TopicIds::new(seed);
            (0..1_000).map(|_| ids.draw()).collect::<BTreeSet<_>>()
        };
        assert_eq!(draw(1).len(), 1_000);
        assert_eq!(draw(1), draw(1));
        assert!(draw(1).is_disjoint(&draw(2)));
        assert!(draw(3).iter().all(|id| id.0.as_bytes()[0] >> 2 != 62));
    }
}
