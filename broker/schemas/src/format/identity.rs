//! The fingerprints by which two schemas are the same.

use sha2::{Digest, Sha256};

/// The fingerprints of a schema, from the strictest to the loosest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// Of the canonical form.
    pub canonical: u128,
    /// Of the form that is equal for a file and for that which a client's library prints for it.
    pub resolved: u128,
    /// Of the form in which no order counts that records do not depend on, and no key that Avro for Java drops.
    pub normal: u128,
}

/// A hash of a sequence of parts. Nobody can construct a second schema with the same one.
#[derive(Default)]
pub(super) struct Fingerprint(Sha256);

impl Fingerprint {
    pub(super) fn of(part: impl AsRef<[u8]>) -> u128 {
        let mut hash = Self::default();
        hash.add(part);
        hash.finish()
    }

    pub(super) fn add(&mut self, part: impl AsRef<[u8]>) {
        self.0.update(part.as_ref().len().to_le_bytes());
        self.0.update(part);
    }

    pub(super) fn finish(self) -> u128 {
        self.0.finalize().first_chunk().map_or(0, |half| u128::from_le_bytes(*half))
    }
}
