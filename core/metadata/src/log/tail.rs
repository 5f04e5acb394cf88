//! The last entries, kept in memory for brokers that are behind.

use std::collections::VecDeque;

use crate::ballot::Value;
use crate::chain::ChainHash;
use crate::entry::Entry;
use crate::identity::Proposal;

use super::settings::Settings;

/// The most recent entries in their proposer's encoding, each with the chain hash at its epoch.
#[derive(Debug, Default)]
pub(super) struct Tail {
    /// The epoch before the first entry.
    base: u64,
    entries: VecDeque<(Value, ChainHash)>,
    bytes: usize,
}

impl Tail {
    /// Creates an empty list whose first entry will have the epoch `base + 1`.
    pub(super) fn starting_after(base: u64) -> Self {
        Self { base, ..Self::default() }
    }

    pub(super) fn push(&mut self, value: Value, hash: ChainHash, settings: &Settings) {
        self.bytes += value.len();
        self.entries.push_back((value, hash));
        while self.entries.len() > settings.tail_entries.max(1) || self.bytes > settings.tail_bytes.max(1) {
            let Some((value, _)) = self.entries.pop_front() else { break };
            self.bytes -= value.len();
            self.base += 1;
        }
    }

    /// Removes the entries after `epoch`.
    pub(super) fn truncate(&mut self, epoch: u64) {
        while self.base + self.entries.len() as u64 > epoch {
            let Some((value, _)) = self.entries.pop_back() else {
                self.base = epoch;
                break;
            };
            self.bytes -= value.len();
        }
    }

    fn get(&self, epoch: u64) -> Option<&(Value, ChainHash)> {
        self.entries.get(usize::try_from(epoch.checked_sub(self.base + 1)?).ok()?)
    }

    /// The hash chain after `epoch`, if it is known.
    pub(super) fn hash(&self, epoch: u64) -> Option<ChainHash> {
        Some(self.get(epoch)?.1)
    }

    /// Returns the proposal that was chosen for `epoch`. Returns `None` if the entry is not in memory, and `Some(None)`
    /// if the entry names no proposal.
    pub(super) fn proposal(&self, epoch: u64) -> Option<Option<Proposal>> {
        let (value, _) = self.get(epoch)?;
        Some(Entry::decode(value).ok().and_then(|entry| entry.proposal()))
    }

    /// Returns as many entries of the epochs `after + 1..=last` as fit into `limit` bytes, and the chain hash at the
    /// last entry returned. Returns `None` if the range is empty, or its first entry is not in memory or exceeds
    /// `limit`.
    pub(super) fn after(&self, after: u64, last: u64, limit: usize) -> Option<(Vec<Value>, ChainHash)> {
        let mut values = Vec::new();
        let mut size = 0;
        let mut hash = None;
        for epoch in after + 1..=last {
            let Some((value, chain)) = self.get(epoch) else { break };
            size += value.len() + 4;
            if size > limit {
                break;
            }
            values.push(value.clone());
            hash = Some(*chain);
        }
        hash.map(|hash| (values, hash))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(text: &str) -> Value {
        Value::from(text.as_bytes())
    }

    #[test]
    fn the_tail_keeps_the_last_entries_within_its_bounds() {
        let settings = Settings { tail_entries: 3, tail_bytes: 5, ..Settings::default() };
        let mut tail = Tail::starting_after(7);
        let hash = ChainHash::default();
        for text in ["[]", "[1]", "[]"] {
            tail.push(value(text), hash.extend(text.as_bytes()), &settings);
        }
        assert_eq!(tail.hash(8), None, "the three entries exceed the limit of five bytes");
        assert_eq!(tail.hash(9), Some(hash.extend(b"[1]")));
        assert_eq!(tail.after(8, 10, 100).unwrap().0, [value("[1]"), value("[]")]);
        assert_eq!(tail.after(8, 10, 8).unwrap().0, [value("[1]")]);
        assert_eq!(tail.after(8, 10, 6), None, "the first exceeds the limit");
        assert_eq!(tail.after(7, 10, 100), None, "the first is not kept");
        tail.truncate(9);
        assert_eq!((tail.hash(9).is_some(), tail.hash(10)), (true, None));
        tail.truncate(3);
        assert_eq!(tail.after(3, 10, 100), None);
    }
}
