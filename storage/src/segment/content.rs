//! In-memory metadata of a segment: its size, offset range, greatest timestamp, epochs and index.

use std::ops::Range;

use millrace_protocol::BatchHeader;
use millrace_types::{LeaderEpoch, Offset, Timestamp};

use crate::aborted::{AbortedList, AbortedTransaction, MappedAborts};
use crate::index::{Entry, Index, NO_MAX, Summary};

/// Whether compaction has removed all records of the batch. Its timestamp then belongs to no record, so searches by
/// time and retention ignore it.
///
/// Compaction leaves two kinds of empty batches: the header of a producer's batch, and a filler, which has neither a
/// producer nor a timestamp. An empty batch with a timestamp but no producer is the placeholder of a repair. Its
/// timestamp still counts, as an upper bound for the batches that it replaces (see [`Content::join`]).
const fn is_emptied(header: &BatchHeader) -> bool {
    header.records == 0 && (header.has_producer() || header.max_timestamp < 0)
}

/// A segment's summary and index, updated with each batch. The index of a sealed segment is only in memory while it is
/// used.
#[derive(Debug, Clone)]
pub(crate) struct Content {
    summary: Summary,
    index: Option<Index>,
    interval: u32,
    /// The greatest timestamp of the first batch. Time-based rolling measures the segment's age from it.
    first_timestamp: Option<Timestamp>,
    /// Set if the timestamps of the summary and the index may be too low, because they have not counted every batch.
    /// The value is the greatest timestamp that recovery saw in the segment.
    ///
    /// That happens only if an earlier version of Millrace wrote the index file. The timestamps in such a file ignore
    /// batches whose headers have no max timestamp.
    uncounted: Option<Timestamp>,
    has_added_markers: bool,
    /// The offset and the position of the first batch that [`Content::add`] has seen. The batches before it are known
    /// from an index file.
    added_from: (Offset, u64),
}

impl Content {
    /// An empty segment with base offset `base`.
    pub(crate) fn new(base: Offset, interval: u32) -> Self {
        let epochs = Vec::new();
        let aborted = AbortedList::default();
        let summary = Summary { base, next: base, used: 0, max_timestamp: NO_MAX, estimated: false, epochs, aborted };
        Self { index: Some(Index::default()), ..Self::sealed(summary, interval, None) }
    }

    /// A sealed segment with only its summary in memory. If the summary's max timestamp leaves out some batches,
    /// `uncounted` is the greatest timestamp that recovery saw in the segment.
    pub(crate) const fn sealed(summary: Summary, interval: u32, uncounted: Option<Timestamp>) -> Self {
        let added_from = (summary.next, summary.used);
        Self { summary, index: None, interval, first_timestamp: None, uncounted, has_added_markers: false, added_from }
    }

    /// The beginning of a segment, as an index file describes it. `first` is the header of its first batch.
    pub(crate) fn resumed(summary: Summary, index: Index, interval: u32, first: &BatchHeader) -> Self {
        // The first timestamp is that of the first batch, unless that is emptied. The fallback is the first timestamp
        // that the index or the summary knows. That is the greatest one of several batches, so it may be too late.
        let from_index = index.entries().iter().map(|entry| entry.max_before).chain([summary.max_timestamp]);
        let of_first_batch = (!is_emptied(first)).then(|| first.latest_timestamp());
        let first_timestamp = of_first_batch.into_iter().chain(from_index).find(|timestamp| *timestamp != NO_MAX);
        Self { index: Some(index), first_timestamp, ..Self::sealed(summary, interval, None) }
    }

    /// The content up to the last index entry at or below `offset`, without aborted transactions. It is empty if the
    /// index does not tell enough of those batches.
    pub(crate) fn below(&self, offset: Offset, interval: u32) -> Self {
        let mut below = Self::new(self.base(), interval);
        let Some(index) = &self.index else { return below };
        let floor = index.floor_offset(u32::try_from(offset.saturating_sub(self.base()).max(0)).unwrap_or(u32::MAX));
        if self.is_estimated() || self.first_timestamp.is_none() || floor.max_before == NO_MAX {
            return below;
        }
        let next = self.base() + i64::from(floor.relative);
        below.summary.next = next;
        below.summary.used = u64::from(floor.position);
        below.summary.max_timestamp = floor.max_before;
        below.summary.epochs = self.epochs().iter().copied().filter(|(_, start)| *start < next).collect();
        below.index = Some(index.below(floor));
        below.first_timestamp = self.first_timestamp;
        below.added_from = (next, below.summary.used);
        below
    }

    /// The offset of the first batch that [`Content::add`] has seen.
    pub(crate) const fn added_from(&self) -> Offset {
        self.added_from.0
    }

    /// The size of the batches that are known from an index file. This process may never have read them.
    pub(crate) const fn unread_bytes(&self) -> u64 {
        self.added_from.1
    }

    /// Updates the summary and the index for a batch that is appended at the end of the segment.
    pub(crate) fn add(&mut self, header: &BatchHeader) {
        let relative = header.base_offset - self.summary.base;
        let position = self.summary.used;
        if let (Some(index), Ok(relative), Ok(position)) =
            (&mut self.index, u32::try_from(relative), u32::try_from(position))
        {
            index.add(Entry { relative, position, max_before: self.summary.max_timestamp }, self.interval);
        }
        if self.summary.epochs.last().is_none_or(|last| last.0 < header.leader_epoch) {
            self.summary.epochs.push((header.leader_epoch, header.base_offset));
        }
        if !is_emptied(header) {
            self.first_timestamp.get_or_insert_with(|| header.latest_timestamp());
            self.summary.max_timestamp = self.summary.max_timestamp.max(header.latest_timestamp());
        }
        self.summary.estimated |= !header.has_max_timestamp();
        self.summary.used += header.size() as u64;
        self.summary.next = header.last_offset() + 1;
        self.has_added_markers |= header.is_control();
    }

    /// Whether [`Content::add`] has seen a transaction marker. The caller of `add` must list the aborted transactions
    /// itself, because a batch header shows neither the outcome nor the first offset.
    pub(crate) const fn has_added_markers(&self) -> bool {
        self.has_added_markers
    }

    /// The transactions whose abort markers are in this segment.
    pub(crate) const fn aborted(&self) -> &AbortedList {
        &self.summary.aborted
    }

    /// Lists a transaction whose abort marker follows those of all listed ones.
    pub(crate) fn add_aborted(&mut self, transaction: AbortedTransaction) {
        self.summary.aborted.push(transaction);
    }

    pub(crate) fn set_aborted(&mut self, aborted: AbortedList) {
        self.summary.aborted = aborted;
    }

    /// Reads the aborted transactions from `mapped` from now on, which must have the same bytes.
    pub(super) fn map_aborted(&mut self, mapped: MappedAborts) {
        self.summary.aborted.use_mapped(mapped);
    }

    /// The epoch of the batch that holds `offset`.
    pub(crate) fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        let epochs = &self.summary.epochs;
        epochs.iter().rev().find(|(_, start)| *start <= offset).map_or(0, |(epoch, _)| *epoch)
    }

    /// Updates the epochs and the index after the batches in the byte range `positions`, which cover `offsets`, were
    /// replaced by a single batch.
    ///
    /// Returns an upper bound for the timestamps of the replaced batches.
    pub(crate) fn join(&mut self, positions: &Range<u64>, offsets: &Range<Offset>) -> Timestamp {
        // Epochs that began inside the range lose their batches. Only the last of them is kept, and it now starts at
        // the end of the range.
        let epochs = &mut self.summary.epochs;
        for (_, start) in epochs.iter_mut().filter(|(_, start)| offsets.contains(start) && *start > offsets.start) {
            *start = offsets.end;
        }
        epochs.reverse();
        epochs.dedup_by_key(|(_, start)| *start);
        epochs.reverse();
        let relative = u32::try_from(offsets.end - self.summary.base).unwrap_or(u32::MAX);
        let newest = self.summary.max_timestamp;
        self.index.as_mut().map_or(newest, |index| index.join(positions, relative, newest))
    }

    /// The number of entries that the index will have once another batch is appended.
    ///
    /// A large index is *thinned*: it drops entries to save memory. Those still count here, for `segment.index.bytes`.
    pub(crate) fn entries_after_next(&self) -> u64 {
        let position = u32::try_from(self.summary.used).unwrap_or(u32::MAX);
        self.index.as_ref().map_or(0, |index| {
            let added = index.entries().len() as u64 + u64::from(index.thinned);
            added + u64::from(index.needs_entry(position, self.interval))
        })
    }

    pub(crate) const fn base(&self) -> Offset {
        self.summary.base
    }

    pub(crate) const fn next(&self) -> Offset {
        self.summary.next
    }

    pub(crate) const fn used(&self) -> u64 {
        self.summary.used
    }

    /// The segment's greatest timestamp according to its batch headers. A batch whose header has no max timestamp may
    /// hold newer records.
    pub(crate) fn max_timestamp(&self) -> Timestamp {
        self.summary.max_timestamp.max(self.uncounted.unwrap_or(NO_MAX))
    }

    /// Whether some batch has left the max timestamp field of its header unset.
    pub(crate) const fn is_estimated(&self) -> bool {
        self.summary.estimated || self.uncounted.is_some()
    }

    /// Whether the timestamps in the index take every batch into account. If not, the segment must be scanned again
    /// for [`Content::count_all`].
    pub(crate) const fn counts_all(&self) -> bool {
        self.uncounted.is_none()
    }

    /// Makes the timestamps take every batch into account: replaces the index and the max timestamp with those of
    /// `rebuilt`, the result of rescanning the segment. If `rebuilt` is `None`, keeps the current ones as final.
    pub(crate) fn count_all(&mut self, rebuilt: Option<Self>) {
        if let Some(rebuilt) = rebuilt {
            self.summary.max_timestamp = rebuilt.summary.max_timestamp;
            self.summary.estimated = rebuilt.summary.estimated;
            self.index = rebuilt.index;
        }
        self.uncounted = None;
    }

    pub(crate) const fn first_timestamp(&self) -> Option<Timestamp> {
        self.first_timestamp
    }

    pub(crate) const fn interval(&self) -> u32 {
        self.interval
    }

    pub(crate) fn epochs(&self) -> &[(LeaderEpoch, Offset)] {
        &self.summary.epochs
    }

    /// Splits the part of `offsets` that lies in this segment into one range for each leader epoch.
    pub(crate) fn epoch_ranges(&self, offsets: Range<Offset>) -> Vec<(Range<Offset>, LeaderEpoch)> {
        let ends = self.epochs().iter().skip(1).map(|(_, start)| *start).chain([self.next()]);
        let epochs = self.epochs().iter().zip(ends);
        let ranges = epochs.map(|(&(epoch, start), end)| (start.max(offsets.start)..end.min(offsets.end), epoch));
        ranges.filter(|(range, _)| !range.is_empty()).collect()
    }

    pub(crate) fn summary(&self) -> Summary {
        self.summary.clone()
    }

    pub(crate) const fn index(&self) -> Option<&Index> {
        self.index.as_ref()
    }

    pub(super) const fn index_mut(&mut self) -> Option<&mut Index> {
        self.index.as_mut()
    }

    pub(crate) fn take_index(&mut self) -> Index {
        self.index.take().unwrap_or_default()
    }

    pub(crate) fn set_index(&mut self, index: Index) {
        self.index = Some(index);
    }

    pub(crate) fn drop_index(&mut self) {
        self.index = None;
    }
}
