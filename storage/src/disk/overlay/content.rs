//! The byte ranges in which an overlay file differs from its base file.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

/// The in-memory changes to a file, as patches over the base file.
///
/// Invariant: patches do not overlap and do not reach beyond `len`. Every byte beyond the end of the base file is
/// covered by a patch.
#[derive(Debug, Default)]
pub(super) struct Content {
    len: u64,
    /// Patches, keyed by start position.
    patches: BTreeMap<u64, Patch>,
}

/// A changed range.
#[derive(Debug, Clone)]
struct Patch {
    len: u64,
    /// The new bytes; `None` for zeros.
    bytes: Option<Bytes>,
}

impl Patch {
    /// Clips this patch, which begins at position `start`, to `range`. Returns the new start and the clipped patch.
    fn part(&self, start: u64, range: &Range<u64>) -> (u64, Self) {
        let from = start.max(range.start);
        let to = (start + self.len).min(range.end);
        let skip = from - start;
        let len = to - from;
        let bytes = self.bytes.as_ref().map(|bytes| bytes.slice(skip as usize..(skip + len) as usize));
        (from, Self { len, bytes })
    }
}

impl Content {
    /// An unchanged file of `len` bytes.
    pub(super) const fn of_base(len: u64) -> Self {
        Self { len, patches: BTreeMap::new() }
    }

    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    /// Grows to `len`, filled with zeros.
    pub(super) fn grow(&mut self, len: u64) {
        if len > self.len {
            let grown = self.len..len;
            self.len = len;
            self.write(grown, None);
        }
    }

    /// Truncates to `len`.
    pub(super) fn truncate(&mut self, len: u64) {
        if len < self.len {
            self.clear(&(len..self.len));
            self.len = len;
        }
    }

    /// Overwrites `range` with `bytes`, or with zeros if `bytes` is `None`. The range must lie within the file.
    pub(super) fn write(&mut self, range: Range<u64>, bytes: Option<Bytes>) {
        if range.is_empty() {
            return;
        }
        self.clear(&range);
        self.patches.insert(range.start, Patch { len: range.end - range.start, bytes });
    }

    /// Whether `range` is unchanged.
    pub(super) fn is_base(&self, range: &Range<u64>) -> bool {
        self.overlapping(range).is_empty()
    }

    /// Applies the patches to `bytes`, which holds `range` of the base file.
    pub(super) fn apply_to(&self, range: &Range<u64>, bytes: &mut [u8]) {
        for start in self.overlapping(range) {
            let Some((from, part)) = self.patches.get(&start).map(|patch| patch.part(start, range)) else { continue };
            let at = (from - range.start) as usize;
            let Some(place) = bytes.get_mut(at..at + part.len as usize) else { continue };
            match &part.bytes {
                Some(bytes) => place.copy_from_slice(bytes),
                None => place.fill(0),
            }
        }
    }

    /// The start positions of the patches that overlap `range`.
    fn overlapping(&self, range: &Range<u64>) -> Vec<u64> {
        let before = self.patches.range(..range.start).next_back().filter(|(at, patch)| *at + patch.len > range.start);
        let inside = self.patches.range(range.clone());
        before.into_iter().chain(inside).map(|(start, _)| *start).collect()
    }

    /// Removes `range` from all patches.
    fn clear(&mut self, range: &Range<u64>) {
        for start in self.overlapping(range) {
            let Some(patch) = self.patches.remove(&start) else { continue };
            let end = start + patch.len;
            for rest in [start..range.start.max(start), range.end.min(end)..end] {
                if !rest.is_empty() {
                    let (at, part) = patch.part(start, &rest);
                    self.patches.insert(at, part);
                }
            }
        }
    }
}
