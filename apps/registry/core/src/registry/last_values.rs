//! Finds the records that compaction would remove, for a log whose history is too large for the memory.

use std::collections::BTreeMap;

use millrace_types::Offset;

use super::record::Record;

/// The estimated bytes of a key beside its own.
const KEY_BYTES: usize = 64;

/// The keys that have a value at some offset of the log.
#[derive(Default)]
pub(super) struct LastValues {
    /// The length of each key's last value. An earlier value of that length takes no more memory, so it may pass.
    lengths: BTreeMap<Box<[u8]>, usize>,
    pub(super) bytes: usize,
    /// The offset up to which the log is noted, once that is its end.
    pub(super) end: Option<Offset>,
}

impl LastValues {
    pub(super) fn note(&mut self, Record { key, value }: &Record) {
        if self.lengths.remove(&key[..]).is_some() {
            self.bytes -= KEY_BYTES + key.len();
        }
        if let Some(value) = value {
            self.lengths.insert(key[..].into(), value.len());
            self.bytes += KEY_BYTES + key.len();
        }
    }

    /// Whether a later record replaces `record`, which lies below the offset `below`.
    pub(super) fn replaces(&self, Record { key, value }: &Record, below: Offset) -> bool {
        let is_last = value.as_ref().is_none_or(|value| self.lengths.get(&key[..]) == Some(&value.len()));
        !is_last && self.end.is_some_and(|end| below <= end)
    }
}
