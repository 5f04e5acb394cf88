//! The line between a log's two tiers: which records are in the store, and which may leave the disk (rules B6, B9).

use millrace_mutation::mutation;
use millrace_types::{Instant, Offset, TierSettings, Tiered, Timestamp};

use super::Log;
use super::retention::newest;
use crate::wal::TierState;

impl Log {
    /// The first offset on this disk. The records from the log start offset up to it are only in the store.
    #[must_use]
    pub fn local_start(&self) -> Offset {
        self.published.local_start()
    }

    /// The records that this replica knows to be in the store.
    #[must_use]
    pub fn tiered(&self) -> Tiered {
        self.tier_state().tiered
    }

    /// The durable state of the tiers.
    #[must_use]
    pub fn tier_state(&self) -> TierState {
        self.published.tier()
    }

    /// Applies `state`, whose WAL record is durable. So is the producer snapshot at its local start.
    pub fn set_tier_state(&mut self, state: TierState, now: Instant) {
        self.published.set_tier(state);
        self.drop_below_start(now);
    }

    /// The offset after the sealed segments.
    #[must_use]
    pub fn sealed_end(&self) -> Offset {
        self.active.base()
    }

    /// The base offset of the segment that holds `offset`, or the local start if that is higher.
    #[must_use]
    pub fn segment_start(&self, offset: Offset) -> Offset {
        let segments = self.published.segments.load();
        let below = &segments[..segments.partition_point(|segment| segment.base() <= offset)];
        below.last().map_or(0, |segment| segment.base()).max(self.local_start())
    }

    /// The size of the segments that begin at `offset` or above.
    #[must_use]
    pub fn bytes_from(&self, offset: Offset) -> u64 {
        let segments = self.published.segments.load();
        segments.iter().rev().take_while(|segment| segment.base() >= offset).map(|segment| segment.used()).sum()
    }

    /// The size of the sealed segments with records from `offset` on, and the latest time at which the first of them
    /// can have been sealed.
    #[must_use]
    pub fn sealed_from(&self, offset: Offset) -> Option<(u64, Timestamp)> {
        let segments = self.published.segments.load();
        let first = offset.max(self.local_start());
        let from = &segments[segments.partition_point(|segment| segment.base() <= first).saturating_sub(1)..];
        Some((from.iter().rev().skip(1).map(|segment| segment.used()).sum(), from.get(1)?.opened_at()))
    }

    /// The local start that local retention asks for. It also passes corrupt segments, since the store has their
    /// records.
    #[must_use]
    pub fn evictable(&self, settings: &TierSettings, now: Timestamp) -> Offset {
        let segments = self.published.segments.load();
        let corrupt = self.published.quarantined();
        let limit = self.uploaded_end().min(self.published.high_watermark()).min(self.flushed_offset());
        let most = u64::try_from(settings.local_retention_bytes).unwrap_or(u64::MAX);
        let mut start = self.local_start();
        let mut surplus = self.size_bytes().saturating_sub(most);
        for [segment, next] in segments.array_windows().take_while(|[_, next]| next.base() <= limit) {
            // The age counts from the seal at the latest, or a timestamp in the future would fill the disk.
            let age = self.certain(now).saturating_sub(newest(segment).min(next.opened_at()));
            // A full disk keeps less than the limit instead of more.
            let is_surplus = segment.used() <= surplus || (surplus > 0 && self.is_disk_full());
            let is_due = (0..age).contains(&settings.local_retention_ms) || is_surplus;
            let is_corrupt = corrupt.iter().any(|range| range.start < next.base() && range.end > segment.base());
            if is_corrupt || (is_due && segment.base() <= start) {
                start = start.max(next.base());
            }
            surplus = surplus.saturating_sub(segment.used());
        }
        start
    }

    #[mutation(EvictAboveTiered => Offset::MAX)]
    fn uploaded_end(&self) -> Offset {
        self.tiered().offset
    }
}
