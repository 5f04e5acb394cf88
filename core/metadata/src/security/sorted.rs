//! A sorted list whose clones share their content.
//!
//! Every change of the metadata makes a new image while readers continue with the old one. The list is split into
//! chunks, so a change copies only the pointers of one chunk and one pointer for each other chunk. Unlike the hashed
//! sets of topics, it can be searched for ranges and prefixes.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// The most items of a chunk. A longer chunk is split in half.
const MAX_CHUNK: usize = 512;

/// Items in an order that the caller defines. Each method takes a `probe`, which compares an item with the sought one.
///
/// No chunk is empty.
#[derive(Clone)]
pub(super) struct Sorted<T> {
    chunks: Vec<Arc<Vec<Arc<T>>>>,
    len: usize,
}

impl<T> Sorted<T> {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.chunks.iter().flat_map(|chunk| chunk.iter().map(Arc::as_ref))
    }

    /// Returns the items for which `probe` returns `Equal`.
    pub(super) fn range(&self, probe: impl Fn(&T) -> Ordering) -> impl Iterator<Item = &T> {
        let (chunk, at) = self.locate(|item| probe(item).is_lt());
        let first = self.chunks.get(chunk).and_then(|chunk| chunk.get(at..)).unwrap_or_default();
        let later = self.chunks.get(chunk + 1..).unwrap_or_default().iter().flat_map(|chunk| chunk.iter());
        first.iter().chain(later).map(Arc::as_ref).take_while(move |item| probe(item).is_eq())
    }

    /// Returns the first item for which `probe` returns `Equal`.
    pub(super) fn get(&self, probe: impl Fn(&T) -> Ordering) -> Option<&T> {
        self.range(probe).next()
    }

    /// Returns the last item for which `probe` returns `Less` or `Equal`.
    pub(super) fn floor(&self, probe: impl Fn(&T) -> Ordering) -> Option<&T> {
        let found = match self.locate(|item| probe(item).is_le()) {
            (chunk, 0) => self.chunks.get(chunk.checked_sub(1)?)?.last(),
            (chunk, at) => self.chunks.get(chunk)?.get(at - 1),
        };
        found.map(Arc::as_ref)
    }

    /// Inserts `item`, in place of an equal one if there is one. Returns whether the list has grown.
    pub(super) fn put(&mut self, item: Arc<T>, probe: impl Fn(&T) -> Ordering) -> bool {
        let (number, at) = match (self.locate(|known| probe(known).is_lt()), self.chunks.last()) {
            ((number, _), Some(last)) if number == self.chunks.len() => (number - 1, last.len()),
            (place, _) => place,
        };
        if self.chunks.is_empty() {
            self.chunks.push(Arc::default());
        }
        let chunk = Arc::make_mut(&mut self.chunks[number]);
        if let Some(known) = chunk.get_mut(at).filter(|known| probe(known).is_eq()) {
            *known = item;
            return false;
        }
        chunk.insert(at, item);
        if chunk.len() > MAX_CHUNK {
            let upper = chunk.split_off(MAX_CHUNK / 2);
            self.chunks.insert(number + 1, Arc::new(upper));
        }
        self.len += 1;
        true
    }

    /// Removes the first item for which `probe` returns `Equal`. Returns whether there was one.
    pub(super) fn remove(&mut self, probe: impl Fn(&T) -> Ordering) -> bool {
        let (number, at) = self.locate(|item| probe(item).is_lt());
        let has_item = |chunk: &&mut Arc<Vec<Arc<T>>>| chunk.get(at).is_some_and(|item| probe(item).is_eq());
        let Some(chunk) = self.chunks.get_mut(number).filter(has_item) else { return false };
        Arc::make_mut(chunk).remove(at);
        self.len -= 1;
        if chunk.is_empty() {
            self.chunks.remove(number);
        } else {
            self.merge_with_next(number);
        }
        self.merge_with_next(number.saturating_sub(1));
        true
    }

    /// Joins two neighbours that are small together, so that removals do not leave many tiny chunks.
    fn merge_with_next(&mut self, number: usize) {
        if let Some([one, next]) = self.chunks.get(number..number + 2)
            && one.len() + next.len() <= MAX_CHUNK / 2
        {
            let next = self.chunks.remove(number + 1);
            Arc::make_mut(&mut self.chunks[number]).extend(next.iter().cloned());
        }
    }

    /// Returns the chunk and the position of the first item for which `is_before` is false.
    fn locate(&self, is_before: impl Fn(&T) -> bool) -> (usize, usize) {
        let chunk = self.chunks.partition_point(|chunk| chunk.last().is_some_and(|last| is_before(last)));
        (chunk, self.chunks.get(chunk).map_or(0, |chunk| chunk.partition_point(|item| is_before(item))))
    }

    /// Returns the number of chunks, and the number of those that are not shared with `other`.
    #[cfg(test)]
    pub(super) fn chunks_apart_from(&self, other: &Self) -> (usize, usize) {
        let is_own = |chunk: &&Arc<Vec<Arc<T>>>| !other.chunks.iter().any(|known| Arc::ptr_eq(known, chunk));
        (self.chunks.len(), self.chunks.iter().filter(is_own).count())
    }
}

impl<T> Default for Sorted<T> {
    fn default() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }
}

// The borders of the chunks depend on the order of past changes, so equality and `Debug` ignore them.
impl<T: PartialEq> PartialEq for Sorted<T> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<T: Eq> Eq for Sorted<T> {}

impl<T: fmt::Debug> fmt::Debug for Sorted<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}
