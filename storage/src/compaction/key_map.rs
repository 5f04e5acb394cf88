//! The key map: the last offset of each key among the dirty records (compaction K6).
//!
//! An entry has 24 bytes: a 128-bit hash of the key and an offset. Keys are not stored, so two keys with the same hash
//! count as one. The hash is keyed with a random secret, so a producer cannot construct such a pair.

use std::hash::{BuildHasher, RandomState};

use millrace_types::Offset;
use siphasher::sip128::SipHasher13;

/// The hash of a key.
pub(super) type KeyHash = (u64, u64);

/// The words of a slot: the two halves of the hash, and the offset plus 1. The last word is 0 in a free slot.
const WORDS: usize = 3;
const SLOT_BYTES: u64 = 24;

/// A hash table of a fixed size with linear probing. Invariant: `len <= capacity < slots`.
#[derive(Debug)]
pub(super) struct KeyMap {
    hasher: SipHasher13,
    words: Vec<u64>,
    len: usize,
    capacity: usize,
}

impl KeyMap {
    /// Creates a map for up to `keys` keys. It holds fewer if they would need more than `max_bytes`.
    pub(super) fn new(keys: u64, max_bytes: u64) -> Self {
        let slots = keys.saturating_mul(2).min(max_bytes / SLOT_BYTES).clamp(2, u64::from(u32::MAX));
        let slots = usize::try_from(slots).unwrap_or(2);
        // The secret decides only where an entry lies in the table. The result of a pass does not depend on it.
        let secret = RandomState::new();
        let hasher = SipHasher13::new_with_keys(secret.hash_one(0), secret.hash_one(1));
        // Probe sequences get long in a table that is more than four fifths full.
        Self { hasher, words: vec![0; slots * WORDS], len: 0, capacity: slots * 4 / 5 }
    }

    pub(super) const fn bytes(&self) -> u64 {
        (self.words.len() / WORDS) as u64 * SLOT_BYTES
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn hash(&self, key: &[u8]) -> KeyHash {
        self.hasher.hash(key).as_u64()
    }

    /// Loads the slots of `hashes` into the processor's cache. These loads overlap, whereas each lookup alone would
    /// wait for the main memory.
    pub(super) fn prefetch(&self, hashes: impl Iterator<Item = KeyHash>) {
        std::hint::black_box(hashes.fold(0, |sum, hash| sum ^ self.words[self.home(hash) + 2]));
    }

    /// Sets the last offset of a key. Returns `false` and changes nothing if the key is new and the map is full.
    pub(super) fn insert(&mut self, hash: KeyHash, offset: Offset) -> bool {
        let at = self.find(hash);
        if self.words[at + 2] == 0 {
            if self.len == self.capacity {
                return false;
            }
            self.len += 1;
        }
        self.words[at..at + WORDS].copy_from_slice(&[hash.0, hash.1, offset.cast_unsigned() + 1]);
        true
    }

    /// The last offset of a key, if it is in the map.
    pub(super) fn get(&self, hash: KeyHash) -> Option<Offset> {
        self.words[self.find(hash) + 2].checked_sub(1).map(u64::cast_signed)
    }

    /// Takes the offsets out of the map, which must not be used afterwards. They are sorted in the map's own memory.
    pub(super) fn take_offsets(&mut self) -> LastOffsets {
        let mut words = std::mem::take(&mut self.words);
        let mut len = 0;
        for at in (2..words.len()).step_by(WORDS) {
            if let Some(offset) = words[at].checked_sub(1) {
                words[len] = offset;
                len += 1;
            }
        }
        words.truncate(len);
        words.shrink_to_fit();
        words.sort_unstable();
        LastOffsets { sorted: words, passed: 0 }
    }

    /// The first word of the slot at which the search for `hash` begins.
    fn home(&self, hash: KeyHash) -> usize {
        let slot = ((hash.0 >> 32) * (self.words.len() / WORDS) as u64) >> 32;
        usize::try_from(slot).unwrap_or(0) * WORDS
    }

    /// The first word of the slot that holds `hash`, or else of the free slot that would take it.
    fn find(&self, hash: KeyHash) -> usize {
        let mut at = self.home(hash);
        while self.words[at + 2] != 0 && (self.words[at], self.words[at + 1]) != hash {
            at = if at + WORDS == self.words.len() { 0 } else { at + WORDS };
        }
        at
    }
}

/// The offsets of the dirty records that are the last ones of their keys.
///
/// They tell which dirty records stay. So the second phase hashes no dirty key again, and it does not even decompress a
/// batch that loses all its records.
#[derive(Debug)]
pub(super) struct LastOffsets {
    sorted: Vec<u64>,
    /// The number of offsets that are below the latest query.
    passed: usize,
}

impl LastOffsets {
    /// Whether one of the offsets lies in `first..=last`. `first` must not decrease from call to call.
    pub(super) fn has_any(&mut self, first: Offset, last: Offset) -> bool {
        while self.sorted.get(self.passed).is_some_and(|offset| offset.cast_signed() < first) {
            self.passed += 1;
        }
        self.sorted.get(self.passed).is_some_and(|offset| offset.cast_signed() <= last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_map_stays_within_its_memory_refuses_new_keys_and_updates_known_ones() {
        let mut map = KeyMap::new(1 << 40, 2400);
        let hashes: Vec<KeyHash> = (0..100_u8).map(|key| map.hash(&[key])).collect();
        let taken = (0..).zip(&hashes).take_while(|(offset, hash)| map.insert(**hash, *offset)).count();
        assert_eq!((taken, map.bytes()), (80, 2400));
        assert!(map.insert(hashes[3], 500));
        assert_eq!([0, 3, 80].map(|key| map.get(hashes[key])), [Some(0), Some(500), None]);
        let mut last = map.take_offsets();
        let found = [(2, 2), (3, 3), (3, 4), (80, 499), (81, 500)].map(|(first, end)| last.has_any(first, end));
        assert_eq!(found, [true, false, true, false, true]);
    }
}
