//! The last stable offsets that follow from a ledger.

use millrace_types::Offset;

use super::{Entry, Kind, Ledger};

impl Ledger {
    /// The last stable offset of a replica that has all batches and the high watermark `high_watermark`.
    #[must_use]
    pub fn stable_at(&self, high_watermark: Offset) -> Offset {
        let unended = self.ended.iter().rev().take_while(|(_, marker)| *marker >= high_watermark);
        let open = self.open().map(|entry| entry.batch.offsets.start);
        unended.map(|(first, _)| *first).chain(open).fold(high_watermark, Offset::min)
    }

    /// As [`Self::stable_at`], for a replica that has never seen the batches below `start`.
    #[must_use]
    pub fn stable_between(&self, start: Offset, high_watermark: Offset) -> Offset {
        let stable = self.stable_at(high_watermark);
        if start <= stable {
            return stable;
        }
        let is_unended = |entry: &&Entry| {
            entry.batch.kind == Kind::Transactional && entry.marker.is_none_or(|marker| marker >= high_watermark)
        };
        let entries = self.entries.range(stable..high_watermark).map(|(_, entry)| entry);
        let first = entries.filter(is_unended).find(|entry| entry.batch.offsets.end > start);
        first.map_or(high_watermark, |entry| entry.batch.offsets.start.max(start)).min(high_watermark)
    }

    /// The highest last stable offset that any replica may report. It ignores deleted batches (transactions T12).
    #[must_use]
    pub fn readable(&self) -> Offset {
        self.stable_between(self.start, self.end)
    }

    /// The offset below which every transaction has ended.
    #[must_use]
    pub fn stable(&self) -> Offset {
        self.stable_at(self.end)
    }
}
