//! A copy-on-write set, split into shards. Clones of the set share the shards, and a write copies only one shard.
//!
//! Every change of the metadata makes a new image while readers continue with the old one. With a single tree, creating
//! the n-th topic would copy n elements. With shards it copies `n / SHARDS` elements, and references the other shards.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The number of shards. Cloning a set increments one reference count per shard.
const SHARDS: usize = 64;

/// A set whose elements are distributed over shards by their hashes. The caller passes the hash, which must be the same
/// for equal elements.
#[derive(Debug, Clone)]
pub(crate) struct ShardedSet<T> {
    shards: Vec<Arc<BTreeSet<T>>>,
    len: usize,
}

impl<T: Ord + Clone> ShardedSet<T> {
    /// The empty set.
    pub(crate) fn new() -> Self {
        Self { shards: vec![Arc::default(); SHARDS], len: 0 }
    }

    /// The number of elements.
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// The element equal to `key`.
    pub(crate) fn get<Q: Ord + ?Sized>(&self, hash: u64, key: &Q) -> Option<&T>
    where
        T: Borrow<Q>,
    {
        self.shards.get(shard_of(hash))?.get(key)
    }

    /// Inserts an element, in place of an equal one if there is one.
    pub(crate) fn replace(&mut self, hash: u64, element: T) {
        if let Some(shard) = self.shards.get_mut(shard_of(hash)) {
            let replaced = Arc::make_mut(shard).replace(element);
            self.len += usize::from(replaced.is_none());
        }
    }

    /// Removes and returns the element equal to `key`.
    pub(crate) fn take<Q: Ord + ?Sized>(&mut self, hash: u64, key: &Q) -> Option<T>
    where
        T: Borrow<Q>,
    {
        let shard = self.shards.get_mut(shard_of(hash)).filter(|shard| shard.contains(key))?;
        let taken = Arc::make_mut(shard).take(key);
        self.len -= usize::from(taken.is_some());
        taken
    }

    /// All elements, shard by shard.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.shards.iter().flat_map(|shard| shard.iter())
    }
}

/// Computes the FNV-1a hash of `bytes`, which is the same on every machine and in every release.
pub(crate) fn hash(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

fn shard_of(hash: u64) -> usize {
    // The middle bits of FNV-1a are nearly equal for short inputs. The multiplication mixes all bits into the upper
    // half.
    let mixed = hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    usize::try_from(mixed % SHARDS as u64).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn of(number: u16) -> u64 {
        hash(number.to_be_bytes().into_iter())
    }

    proptest! {
        #[test]
        fn it_behaves_like_a_set(operations in proptest::collection::vec((any::<bool>(), 0..300_u16), 0..400)) {
            let mut shards = ShardedSet::new();
            let mut model = BTreeSet::new();
            let mut kept = Vec::new();
            for (put, number) in operations {
                if put {
                    shards.replace(of(number), number);
                    model.insert(number);
                } else {
                    prop_assert_eq!(shards.take(of(number), &number), model.take(&number));
                }
                prop_assert_eq!(shards.len(), model.len());
                prop_assert_eq!(shards.get(of(number), &number), model.get(&number));
                kept.push((shards.clone(), model.clone()));
            }
            for (shards, model) in kept {
                let elements: BTreeSet<u16> = shards.iter().copied().collect();
                prop_assert_eq!(elements, model, "a clone does not see later changes");
            }
        }
    }

    #[test]
    fn elements_are_spread_over_the_shards() {
        let mut shards = ShardedSet::new();
        for number in 0..10_000 {
            shards.replace(of(number), number);
        }
        let largest = shards.shards.iter().map(|shard| shard.len()).max().unwrap();
        assert!(largest < 2 * 10_000 / SHARDS, "{largest}");
    }
}
