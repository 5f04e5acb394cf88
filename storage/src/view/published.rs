//! The state of a log that its owner publishes and its readers read.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use millrace_types::{Instant, Offset, Tiered, Timestamp};
use parking_lot::{Mutex, RwLock};

use super::unstable::UnstableTransactions;
use super::verified::Suspect;
use crate::corruption::Corruption;
use crate::epoch_cache::EpochCache;
use crate::segment::Segment;
use crate::wal::{CompactionState, TierState};

/// Segments in the order of their base offsets; the last one takes appends.
pub(crate) type Segments = Vec<Arc<Segment>>;

/// A producer snapshot that has no file. It is valid while `segment`, in which it ends, has the same life.
#[derive(Debug, Clone)]
pub(crate) struct ReplayedSnapshot {
    pub(crate) segment: Weak<Segment>,
    pub(crate) life: u64,
    pub(crate) offset: Offset,
    pub(crate) bytes: Bytes,
}

/// The log state that readers see. Invariant, except during an update: `log start <= high watermark <= log end`.
#[derive(Debug)]
pub(crate) struct PublishedLog {
    pub(crate) segments: ArcSwap<Segments>,
    pub(crate) epochs: RwLock<EpochCache>,
    /// The corruption that recovery found. Cleared when the corrupt part of the log is truncated.
    pub(crate) corruption: ArcSwapOption<Corruption>,
    /// Ranges of offsets that cannot be read: corrupt records that wait for their repair. There are few, if any.
    quarantined: RwLock<Vec<Range<Offset>>>,
    /// Start offset of the first quarantined range; `i64::MAX` if there is none.
    first_quarantined: AtomicI64,
    pub(super) suspect: Suspect,
    start: AtomicI64,
    /// See [`TierState::local_start`].
    evicted: AtomicI64,
    tiered: RwLock<Tiered>,
    end: AtomicI64,
    high_watermark: AtomicI64,
    pub(crate) unstable: UnstableTransactions,
    /// No aborted transaction spans more offsets than this, including its marker. It is 0 if there never was one. It
    /// rises before readers can see a longer transaction, and never falls.
    longest_aborted: AtomicI64,
    /// The compared offset. Only batches below it or below `copied_end` can be without records.
    compared: AtomicI64,
    /// The end of the batches that come from another cluster.
    copied_end: AtomicI64,
    size: AtomicU64,
    /// Maximum size of a batch (`max.message.bytes`).
    max_message_bytes: AtomicUsize,
    /// See [`super::LogView::set_short_of_segments`].
    pub(crate) is_short_of_segments: AtomicBool,
    /// When the producers were lost, and [`crate::Log::lost_producers_until`].
    pub(crate) lost_producers: OnceLock<(Timestamp, Instant)>,
    /// The result of the latest replay for an upload. Each further upload would otherwise replay the same batches
    /// again.
    pub(crate) replayed: Mutex<Option<ReplayedSnapshot>>,
}

impl PublishedLog {
    pub(crate) fn empty() -> Arc<Self> {
        Arc::new(Self {
            longest_aborted: AtomicI64::new(0),
            segments: ArcSwap::default(),
            epochs: RwLock::default(),
            corruption: ArcSwapOption::empty(),
            quarantined: RwLock::default(),
            first_quarantined: AtomicI64::new(Offset::MAX),
            suspect: Suspect::none(),
            start: AtomicI64::new(0),
            evicted: AtomicI64::new(0),
            tiered: RwLock::default(),
            end: AtomicI64::new(0),
            high_watermark: AtomicI64::new(0),
            unstable: UnstableTransactions::default(),
            compared: AtomicI64::new(0),
            copied_end: AtomicI64::new(0),
            size: AtomicU64::new(0),
            max_message_bytes: AtomicUsize::new(usize::MAX),
            is_short_of_segments: AtomicBool::new(false),
            lost_producers: OnceLock::new(),
            replayed: Mutex::default(),
        })
    }

    /// Publishes the result of a recovery. Readers get no records until the high watermark is raised again.
    pub(crate) fn load(&self, segments: Segments, epochs: EpochCache, start: Offset, end: Offset) {
        // The log end offset does not fall in between: a reader would take its own position for out of range.
        self.high_watermark.store(start, Ordering::Release);
        self.start.store(start, Ordering::Release);
        self.truncate_quarantine(Offset::MIN);
        self.note_aborted(&segments);
        self.set_segments(segments);
        *self.epochs.write() = epochs;
        self.set_end(end);
    }

    pub(crate) fn start(&self) -> Offset {
        self.start.load(Ordering::Acquire)
    }

    pub(crate) fn local_start(&self) -> Offset {
        self.start().max(self.evicted.load(Ordering::Acquire))
    }

    pub(crate) fn tier(&self) -> TierState {
        TierState { tiered: *self.tiered.read(), local_start: self.evicted.load(Ordering::Acquire) }
    }

    /// Publishes the local start. This comes before the segments below it are dropped.
    pub(crate) fn set_tier(&self, state: TierState) {
        *self.tiered.write() = state.tiered;
        self.evicted.store(state.local_start, Ordering::Release);
    }

    pub(crate) fn end(&self) -> Offset {
        self.end.load(Ordering::Acquire)
    }

    pub(crate) fn high_watermark(&self) -> Offset {
        self.high_watermark.load(Ordering::Acquire)
    }

    pub(crate) fn longest_aborted(&self) -> Offset {
        self.longest_aborted.load(Ordering::Acquire)
    }

    /// Makes readers search far enough for the aborted transactions of `segments`.
    pub(crate) fn note_aborted(&self, segments: &[Arc<Segment>]) {
        self.longest_aborted.fetch_max(longest_aborted_in(segments), Ordering::AcqRel);
    }

    pub(crate) fn copied_end(&self) -> Offset {
        self.copied_end.load(Ordering::Acquire)
    }

    pub(crate) fn set_copied_end(&self, end: Offset) {
        // A store after every event would take the cache line away from the readers.
        if self.copied_end() != end {
            self.copied_end.store(end, Ordering::Release);
        }
    }

    pub(crate) fn compared(&self) -> Offset {
        self.compared.load(Ordering::Acquire)
    }

    /// Publishes how far the log is compacted. This comes before the segments or appends that it describes.
    pub(crate) fn set_compacted(&self, state: &CompactionState) {
        self.compared.store(state.compared.max(state.cleaned), Ordering::Release);
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Relaxed)
    }

    pub(crate) fn max_message_bytes(&self) -> usize {
        self.max_message_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_max_message_bytes(&self, bytes: usize) {
        self.max_message_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_start(&self, start: Offset) {
        self.start.store(start, Ordering::Release);
        self.unstable.commit(start);
        self.high_watermark.fetch_max(start, Ordering::AcqRel);
    }

    /// Publishes the offsets of an empty log that begins at `start`, after a reset.
    pub(crate) fn reset(&self, start: Offset) {
        self.start.store(start, Ordering::Release);
        self.end.store(start, Ordering::Release);
        self.high_watermark.store(start, Ordering::Release);
    }

    /// Publishes the log end offset. All records below `end` must already be written, and their segments be in
    /// `segments`.
    pub(crate) fn set_end(&self, end: Offset) {
        self.end.store(end, Ordering::Release);
    }

    pub(crate) fn set_high_watermark(&self, to: Offset) {
        // The last stable offset is published first. A fetch that has seen the new high watermark waits for a higher
        // one, so it would miss a later change of the last stable offset.
        self.unstable.commit(to);
        self.high_watermark.store(to, Ordering::Release);
    }

    pub(crate) fn add_size(&self, bytes: u64) {
        self.size.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Refuses reads of `range` from now on.
    pub(crate) fn quarantine(&self, range: Range<Offset>) {
        self.change_quarantined(|ranges| {
            if !ranges.contains(&range) {
                ranges.push(range);
            }
        });
    }

    /// Allows reads of `range` again. This also removes a quarantined range with the same start and a lower end, since
    /// a truncation may have shortened it.
    pub(crate) fn release(&self, range: Range<Offset>) {
        self.change_quarantined(|ranges| ranges.retain(|one| one.start != range.start || one.end > range.end));
    }

    /// After a truncation to `to`, forgets the unreadable (quarantined) ranges at and above `to`. Their parts below
    /// `to` stay unreadable.
    pub(crate) fn truncate_quarantine(&self, to: Offset) {
        self.change_quarantined(|ranges| {
            for range in ranges.iter_mut() {
                range.end = range.end.min(to);
            }
            ranges.retain(|range| range.start < range.end);
        });
    }

    pub(crate) fn quarantined(&self) -> Vec<Range<Offset>> {
        self.quarantined.read().clone()
    }

    fn change_quarantined(&self, change: impl FnOnce(&mut Vec<Range<Offset>>)) {
        let mut ranges = self.quarantined.write();
        change(&mut ranges);
        let first = ranges.iter().map(|range| range.start).min();
        self.first_quarantined.store(first.unwrap_or(Offset::MAX), Ordering::Release);
    }

    /// Returns how far a read from `from` may go: to `upto`, or to the next quarantined range if that comes first.
    ///
    /// # Errors
    /// The quarantined range that holds `from`.
    pub(crate) fn readable(&self, from: Offset, upto: Offset) -> Result<Offset, Range<Offset>> {
        if upto <= self.first_quarantined.load(Ordering::Acquire) {
            return Ok(upto);
        }
        let ranges = self.quarantined.read();
        if let Some(range) = ranges.iter().find(|range| range.contains(&from)) {
            return Err(range.clone());
        }
        let next = ranges.iter().map(|range| range.start).filter(|start| *start > from).min();
        Ok(next.map_or(upto, |next| next.min(upto)))
    }

    /// Whether all of `segments` are in the log.
    pub(crate) fn holds(&self, segments: &[Arc<Segment>]) -> bool {
        let all = self.segments.load();
        segments.iter().all(|segment| {
            let at = all.partition_point(|other| other.base() < segment.base());
            all.get(at).is_some_and(|other| Arc::ptr_eq(other, segment))
        })
    }

    /// Adds an empty segment at the end of the log. A swap may replace older segments at the same time.
    pub(crate) fn push_segment(&self, segment: &Arc<Segment>) {
        self.segments.rcu(|all| all.iter().chain([segment]).cloned().collect::<Segments>());
    }

    /// Puts `new` in the place of the consecutive segments `old`. The owner may append and roll at the same time.
    pub(crate) fn replace_segments(&self, old: &[Arc<Segment>], new: &[Arc<Segment>]) {
        self.note_aborted(new);
        let base = old.first().map_or(0, |first| first.base());
        self.segments.rcu(|all| {
            let at = all.partition_point(|segment| segment.base() < base);
            all.iter().take(at).chain(new).chain(all.iter().skip(at + old.len())).cloned().collect::<Segments>()
        });
        let size = |segments: &[Arc<Segment>]| segments.iter().map(|segment| segment.used()).sum::<u64>();
        self.size.fetch_add(size(new).wrapping_sub(size(old)), Ordering::Relaxed);
    }

    /// Replaces the list of segments. No swap may be committed at the same time.
    pub(crate) fn set_segments(&self, segments: Segments) {
        let size = segments.iter().map(|segment| segment.used()).sum();
        self.size.store(size, Ordering::Relaxed);
        self.segments.store(Arc::new(segments));
    }
}

fn longest_aborted_in(segments: &[Arc<Segment>]) -> Offset {
    segments.iter().map(|segment| segment.content().read().aborted().longest()).max().unwrap_or(0)
}
