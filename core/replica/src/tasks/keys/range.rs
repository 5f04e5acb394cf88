//! Loads a log whose history has more keys than fit in memory, one range of keys at a time (rule C6).
//!
//! A replica builds the key index by replaying its log from the start. On the way, the index holds keys that later
//! records delete, so it can be much larger than at the end. For these keys, the replay may take another quarter of the
//! limit, or 16 MiB if that is more. If that is not enough, it drops the keys that sort last, and reads the log another
//! time for them.

use millrace_types::Offset;

use super::index::Index;

/// The keys that the load takes now. Normally these are all.
#[derive(Debug, Default)]
pub(super) struct KeyRange {
    /// The keys below this one are loaded up to `end`.
    from: Box<[u8]>,
    /// The keys from this one on are left for a later range.
    upto: Option<Box<[u8]>>,
    /// The offset at which the first range has ended, and so every later one does.
    pub(super) end: Option<Offset>,
}

impl KeyRange {
    pub(super) const fn is_whole(&self) -> bool {
        self.upto.is_none() && self.end.is_none()
    }

    pub(super) fn takes(&self, key: &[u8], offset: Offset) -> bool {
        key >= &*self.from
            && self.upto.as_deref().is_none_or(|upto| key < upto)
            && self.end.is_none_or(|end| offset < end)
    }

    /// Gives up the greatest keys until `index` has at most `max_bytes`. The first key stays, so each range gets further.
    pub(super) fn narrow(&mut self, index: &mut Index, max_bytes: u64) {
        while index.bytes() > max_bytes
            && let Some(key) = index.pop_above(&self.from)
        {
            self.upto = Some(key);
        }
    }

    /// The keys that are left after this range has reached the offset `end`.
    pub(super) fn rest(self, end: Offset) -> Option<Self> {
        Some(Self { from: self.upto?, upto: None, end: Some(end) })
    }
}
