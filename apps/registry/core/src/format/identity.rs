//! The fingerprints by which two schemas are the same.
//!
//! The registry treats two schemas as the same if they have the same *fingerprint*, a hash of the schema after its
//! names and references are resolved. Docs, defaults and unknown properties count as differences; the list below has
//! what does not. If a client looks a schema up and several versions match, the registry prefers one with the very same
//! text, and then the one that needs the least normalization to match.
//!
//! - Avro: whitespace, comments, the order of keys and aliases, full or short names, `{"type":"int"}` for `"int"`,
//!   `"order":"ascending"`. A request may lack keys that Java drops, such as the `name` of an array. Within a subject,
//!   a request that spells out the referenced types inline matches the version that references them.
//! - Protobuf: whitespace, comments, text or descriptor, full or short names, the file's name, the order of options,
//!   and how fields, oneofs, messages and enums are interleaved. With `normalize`, only the order of messages counts.
//! - JSON Schema: whitespace, the order of keys.
//!
//! Numbers in JSON are compared as 64-bit integers or doubles. A Protobuf schema is compared in its *canonical form*,
//! the text that Millrace prints for it. That text also leaves out the options of extension ranges. If the schema came
//! as a descriptor, it leaves out the options that no import defines.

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
