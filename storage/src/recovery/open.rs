//! Opens a log: loads its segments in order, scans the segments that may hold unflushed records, and truncates whatever
//! follows the last valid batch.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Now, Offset, TopicPartition};

use super::epochs::{Epochs, merge};
use super::files::{Files, remove_segment};
use super::salvage::salvage;
use super::scan::{InvalidBytes, Scan, ScanParameters, scan};
use super::{Recovery, RecoveryInput, TruncatedTail};
use crate::config::LogConfig;
use crate::corruption::Corruption;
use crate::disk::{DiskError, ReadAhead, read_around_errors};
use crate::epoch_cache::EpochCache;
use crate::error::LogError;
use crate::producer_state::{ProducerLimits, ProducerState, find_aborted, rebuild};
use crate::segment::offset_notes::read_idle_note;
use crate::segment::{Content, FileKind, Segment, SegmentDirectory, file_name};
use crate::wal;

/// How often a log is scanned at most, if pages of it are dropped each time.
const MAX_SCANS: usize = 8;

/// The reason reported when a valid batch is truncated because a flush failed.
const UNFLUSHED: &str = "a flush failed: the data in the page cache may not be on the disk";
/// The reason reported when a valid batch is removed to finish an interrupted truncation.
const INTERRUPTED: &str = "a truncation was begun here and not finished";

/// The batches of scanned segments whose checksums a recovery verifies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checksums {
    /// Those that a crash may have torn.
    Doubtful,
    /// All, also below a recovery point, since the disk has already returned wrong bytes.
    All,
}

/// The parts of an opened log.
#[derive(Debug)]
pub(crate) struct Opened {
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) epochs: EpochCache,
    pub(crate) producers: ProducerState,
    pub(crate) start: Offset,
    pub(crate) end: Offset,
    pub(crate) flushed: Offset,
    /// Sealed segments without an index file, or with unused space.
    pub(crate) unfinished: Vec<Arc<Segment>>,
    /// Whether recovery rewrote all records above the flushed offset in place, so that the next flush covers them.
    pub(crate) rewritten: bool,
    /// Offsets of the producer snapshots that are not at a segment boundary, sorted.
    pub(crate) odd_snapshots: Vec<Offset>,
    /// The segment and the position in it at which the first corrupt batch belongs.
    pub(crate) corrupt_range_place: (Offset, u64),
    pub(crate) recovery: Recovery,
}

/// Opens the log in `home`.
///
/// # Errors
/// When the disk fails. Corruption is not an error: the records below it can be read.
pub(crate) fn open(
    home: &SegmentDirectory,
    partition: TopicPartition,
    config: &LogConfig,
    known: &RecoveryInput,
    mut checksums: Checksums,
    now: Now,
) -> Result<Opened, LogError> {
    let mut known = Cow::Borrowed(known);
    for _ in 0..MAX_SCANS {
        if let Some(opened) = try_open(home, partition, config, &known, checksums, now)? {
            return Ok(opened);
        }
        known.to_mut().clean = false;
        checksums = Checksums::All;
    }
    Err(LogError::Layout(format!("{}: the records change while they are read", home.dir.display())))
}

/// Returns `None` if the page cache has lost a part of the scanned records.
fn try_open(
    home: &SegmentDirectory,
    partition: TopicPartition,
    config: &LogConfig,
    known: &RecoveryInput,
    checksums: Checksums,
    now: Now,
) -> Result<Option<Opened>, LogError> {
    let start = known.local_start();
    let files = Files::list(home)?;
    let listed = files.is_some();
    let files = files.unwrap_or_default();
    let mut opening = OpeningLog {
        lens: files.lens.clone(),
        indexes: &files.indexes,
        point: None,
        replayed: Vec::new(),
        home,
        config,
        known,
        checksums,
        now,
        segments: Vec::new(),
        unfinished: Vec::new(),
        next: start,
        epoch: 0,
        scanned: 0,
        tail: None,
        corruption: None,
        corrupt_segments: Vec::new(),
        rewritten: false,
        snapshots: Vec::new(),
    };
    let mut rest: Vec<Offset> = files.logs.iter().copied().collect();
    opening.remove_below(&mut rest, start)?;
    rest.reverse();
    while let Some(base) = rest.pop() {
        while opening.accept_missing(base, &files) {}
        let following = rest.last().copied();
        if !opening.take_segment(base, following)? {
            rest.push(base);
            break;
        }
    }
    opening.check_end(start)?;
    if opening.corruption.is_none() {
        opening.truncate(&files, &rest, listed)?;
        match opening.rewrite()? {
            Rewrite::Stale => return Ok(None),
            rewrite => opening.rewritten = rewrite == Rewrite::Done,
        }
    }
    opening.snapshots = opening.useful_snapshots(&files);
    opening.finish(partition, start, &files).map(Some)
}

/// The bad bytes at the end of a segment.
#[derive(Debug)]
pub(super) struct Tail {
    /// Base offset of the segment.
    pub(super) base: Offset,
    /// Position of the first bad byte in the segment's file.
    pub(super) position: u64,
    pub(super) bad: InvalidBytes,
}

/// The result of [`OpeningLog::rewrite`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rewrite {
    /// The next flush writes all records above the flushed offset.
    Done,
    /// Nothing was written.
    Skipped,
    /// The kernel has dropped a page since the scan, and the disk had older bytes. The scan's result is void.
    Stale,
}

/// A log while it is being opened.
pub(super) struct OpeningLog<'a> {
    pub(super) home: &'a SegmentDirectory,
    pub(super) config: &'a LogConfig,
    pub(super) known: &'a RecoveryInput,
    pub(super) checksums: Checksums,
    pub(super) now: Now,
    /// Lengths of the files by the base offsets of their segments.
    pub(super) lens: BTreeMap<Offset, u64>,
    /// The base offsets of the index files.
    pub(super) indexes: &'a BTreeSet<Offset>,
    /// The base offset of the last segment whose scan began at a recovery point, and the offset of that point.
    pub(super) point: Option<(Offset, Offset)>,
    /// The offsets at which no producer snapshot is needed or trusted; see [`OpeningLog::doubt_snapshots`].
    pub(super) replayed: Vec<RangeInclusive<Offset>>,
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) unfinished: Vec<Arc<Segment>>,
    /// The offset after the last good batch.
    pub(super) next: Offset,
    /// The leader epoch of the last good batch.
    pub(super) epoch: LeaderEpoch,
    scanned: u64,
    pub(super) tail: Option<Tail>,
    corruption: Option<Corruption>,
    /// Corrupt sealed segments that stay in the log, to be repaired later.
    pub(super) corrupt_segments: Vec<Corruption>,
    rewritten: bool,
    /// Offsets of the producer snapshots that recovery may need, sorted.
    snapshots: Vec<Offset>,
}

impl OpeningLog<'_> {
    pub(super) fn flushed(&self) -> Offset {
        self.known.flushed.unwrap_or(0)
    }

    /// Whether a flush of this log failed in this boot of the operating system. If so, records above the flushed offset
    /// may be readable from the page cache but missing on the disk.
    #[mutation(TrustSuspect => false)]
    pub(super) fn is_suspect(&self) -> bool {
        self.known.suspect
    }

    /// The target offset of a truncation that an earlier process began but did not finish, if any.
    #[mutation(ForgetTruncation => None)]
    pub(super) fn truncating(&self) -> Option<Offset> {
        self.known.truncating.map(|(to, _)| to)
    }

    /// The highest log end offset that recovery may accept, and the reason: a failed flush or an interrupted
    /// truncation, whichever gives the lower offset.
    fn bound(&self) -> (Offset, &'static str) {
        let unflushed = self.is_suspect().then(|| (self.flushed(), UNFLUSHED));
        let truncating = self.truncating().map(|to| (to, INTERRUPTED));
        truncating.into_iter().chain(unflushed).min().unwrap_or((Offset::MAX, ""))
    }

    /// Whether acknowledged records may be missing because the page cache was lost or a flush failed.
    fn lacks_acknowledged(&self) -> bool {
        self.lost_unflushed() || (self.known.volatile && (!self.known.clean || self.known.suspect))
    }

    /// Whether recovery truncated records above the WAL's flushed offset because a flush had failed. That offset can
    /// lag, so some of these records may have been acknowledged.
    #[mutation(TrustFlushedNote => false)]
    fn lost_unflushed(&self) -> bool {
        self.bound().1 == UNFLUSHED && self.tail.as_ref().is_some_and(|tail| tail.bad.extent > 0)
    }

    /// Removes the segments that lie entirely below the local start. They were deleted before the restart, but
    /// their files still exist.
    fn remove_below(&self, bases: &mut Vec<Offset>, start: Offset) -> Result<(), DiskError> {
        let below = bases.windows(2).take_while(|pair| pair.last().is_some_and(|next| *next <= start)).count();
        bases.drain(..below).try_for_each(|base| remove_segment(&self.home.disk, &self.home.dir, base))
    }

    /// Loads segment `base` into the log. Returns `false` if the log ends before or inside this segment.
    fn take_segment(&mut self, base: Offset, following: Option<Offset>) -> Result<bool, DiskError> {
        let first = self.segments.is_empty();
        let continues = if first { base <= self.next } else { base == self.next };
        if !continues {
            let reason = format!("the file begins at offset {base}, {} is expected", self.next);
            self.ends_at(&file_name(base, FileKind::Log), 0, reason);
            return Ok(false);
        }
        if first {
            self.next = base;
        }
        if let Some(next) = following.filter(|next| *next <= self.flushed())
            && self.accept_sealed(base, next)
        {
            return Ok(true);
        }
        self.scan_segment(base, following)
    }

    fn scan_segment(&mut self, base: Offset, following: Option<Offset>) -> Result<bool, DiskError> {
        let sealed = following.is_some();
        let content = Content::new(base, self.config.index_interval_bytes);
        let segment = Segment::new(self.home, content, self.config.segment_limit(), true, self.now.wall);
        let file = segment.file()?;
        segment.raise_limit(file.len());
        let (upto, why) = self.bound();
        let expected = ScanParameters {
            offset: base,
            epoch: self.epoch,
            epochs: Epochs::new(self.known),
            trusted_below: if self.trusts_flushed() { self.flushed() } else { base },
            whole_tail: !self.known.clean,
            upto,
            why,
            file: Some(&ReadAhead::new(file)),
        };
        let scan = match self.resume(&segment, expected, following)? {
            Some(scan) => scan,
            None => self.scan_whole(&segment, expected, following)?,
        };
        self.doubt_snapshots(&segment);
        self.scanned += scan.scanned;
        self.next = scan.next;
        self.epoch = scan.epoch;
        segment.set_sealed(sealed);
        if sealed {
            self.unfinished.push(segment.clone());
        }
        self.segments.push(segment);
        let Some(bad) = scan.bad else { return Ok(true) };
        // If the next segment continues the log, the invalid bytes at the end of this segment are harmless. They are a
        // torn batch that an earlier recovery zeroed, but the zeros were lost because they were not flushed. The bytes
        // go away when the sealed segment's file is shrunk to its used length.
        if following == Some(scan.next) {
            return Ok(true);
        }
        let position = scan.position as u64;
        self.ends_at(&file_name(base, FileKind::Log), position, bad.reason.clone());
        self.tail = Some(Tail { base, position, bad });
        Ok(false)
    }

    /// Fills the empty `segment` by a scan of its whole file.
    fn scan_whole(
        &self,
        segment: &Arc<Segment>,
        expected: ScanParameters<'_>,
        following: Option<Offset>,
    ) -> Result<Scan, DiskError> {
        let file = segment.file()?;
        let bytes = file.read(0, usize::try_from(file.len()).unwrap_or(usize::MAX))?;
        let mut last_base = segment.base();
        let first = scan(&bytes, expected, |header| {
            last_base = header.base_offset;
            segment.add_batch(header);
        });
        if !self.must_verify_last_batch(first.next, following) {
            return Ok(first);
        }
        *segment.content().write() = Content::new(segment.base(), self.config.index_interval_bytes);
        let expected = ScanParameters { trusted_below: last_base, ..expected };
        // The first scan may have stopped at an unreadable page, and each read of such a page can take seconds. So the
        // second scan ends where the first one did.
        let verified = scan(&bytes[..first.position], expected, |header| segment.add_batch(header));
        Ok(if verified.next < first.next { verified } else { first })
    }

    /// Whether the last batch before `end` must still have its checksum verified. This is the case if the scan skipped
    /// the checksums of flushed batches and then stopped at corruption.
    ///
    /// The corruption may begin inside that batch's header and falsify its last offset. The log would then end in the
    /// middle of one of the leader's batches, and this replica could never append the records that it fetches.
    fn must_verify_last_batch(&self, end: Offset, following: Option<Offset>) -> bool {
        self.trusts_flushed() && following != Some(end) && self.lacks_flushed(end)
    }

    fn trusts_flushed(&self) -> bool {
        self.known.clean && self.checksums == Checksums::Doubtful
    }

    /// Whether flushed records are missing if the log ends at `end`. Deleted records do not count.
    pub(super) fn lacks_flushed(&self, end: Offset) -> bool {
        end < self.flushed() && self.flushed() > self.known.local_start()
    }

    /// Called when no valid batch follows offset `self.next`. Records corruption if flushed records are missing.
    /// Otherwise this is just the end of the log, or a torn tail.
    fn ends_at(&mut self, file: &str, position: u64, reason: String) {
        if self.lacks_flushed(self.next) {
            self.report(file, position, reason);
        }
    }

    fn report(&mut self, file: &str, position: u64, reason: String) {
        let file = self.home.dir.join(file);
        let offset = self.next;
        let flushed = self.flushed();
        self.corruption.get_or_insert(Corruption { file, position, offset, flushed, reason });
    }

    /// Whether the scan has stopped at a corrupt deleted batch, with the intact record at `start` behind it. The WAL's
    /// flushed offset can lag, so that record may have been acknowledged.
    fn hides_start(&self, start: Offset) -> Result<bool, DiskError> {
        let is_short = self.corruption.is_none() && self.next < start.min(self.flushed());
        if !is_short {
            return Ok(false);
        }
        let Some(last) = self.segments.last() else { return Ok(false) };
        let rest = read_around_errors(&last.file()?, last.used()..u64::MAX)?;
        Ok(salvage(&rest, self.next, self.known).iter().any(|run| run.offsets.contains(&start)))
    }

    /// Records corruption if the loaded segments end below the flushed offset. Otherwise empties the log if they end
    /// below the local start `start`, or if an interrupted truncation was to remove all records.
    fn check_end(&mut self, start: Offset) -> Result<(), DiskError> {
        let position = self.segments.last().map_or(0, |segment| segment.used());
        let file = file_name(self.segments.last().map_or(start, |segment| segment.base()), FileKind::Log);
        self.ends_at(&file, position, "the file ends, or is missing".to_owned());
        if self.hides_start(start)? {
            self.report(&file, position, "a deleted batch is corrupt".to_owned());
        }
        if self.corruption.is_none() && (self.next < start || self.truncating().is_some_and(|to| to <= start)) {
            // Either all records were deleted and a crash brought some files back, or an interrupted truncation was
            // meant to empty the log.
            for segment in std::mem::take(&mut self.segments) {
                remove_segment(&self.home.disk, &self.home.dir, segment.base())?;
            }
            self.unfinished.clear();
            self.next = start;
            self.tail = None;
            self.point = None;
        }
        Ok(())
    }

    pub(super) fn has(&self, base: Offset) -> bool {
        self.segments.binary_search_by_key(&base, |segment| segment.base()).is_ok()
    }

    fn finish(mut self, partition: TopicPartition, start: Offset, files: &Files) -> Result<Opened, LogError> {
        // In a corrupt log, the last good batch may end below the log start offset. The log is then treated as empty.
        let end = self.next.max(start);
        // A segment that was loaded from its index file has no index in memory, and must keep its extent.
        let scanned = self.segments.last().filter(|last| last.content().read().index().is_some());
        let corrupt_range_place = scanned.map_or((self.next, 0), |last| (last.base(), last.used()));
        if let Some(last) = self.segments.last() {
            last.set_sealed(false);
            self.unfinished.retain(|segment| segment.base() != last.base());
        } else {
            let content = Content::new(end, self.config.index_interval_bytes);
            let limit = self.config.segment_limit();
            self.segments.push(Segment::new(self.home, content, limit, false, self.now.wall));
        }
        let (mut epochs, dropped) = merge(&self.known.epochs, &self.batch_epochs(), end);
        let latest = epochs.latest();
        let records = self.truncation_record(partition, end, latest, dropped).into_iter().collect();
        let flushed = self.flushed_after_scan(start, end);
        let start = self.known.log_start.unwrap_or(0).max(0);
        epochs.raise_start(start);
        let snapshots = std::mem::take(&mut self.snapshots);
        let is_odd = |offset: &Offset| !self.has(*offset) && *offset != self.known.tier.local_start;
        let odd_snapshots = snapshots.iter().copied().filter(is_odd).collect();
        let markers_from = self.known.compacted.markers_from(start);
        // The note is void if the log has other records there by now.
        let noted = if files.has_idle_note { read_idle_note(&self.home.disk, &self.home.dir) } else { None };
        let noted = noted.filter(|&(at, epoch)| at <= end && (at <= start || epochs.epoch_at(at - 1) == Some(epoch)));
        let limits = ProducerLimits { idle_below: noted.map_or(0, |(at, _)| at), ..ProducerLimits::of(self.config) };
        let producers = match find_aborted(self.home, &self.segments, end, limits, &snapshots, markers_from)? {
            Some(producers) => producers,
            None => rebuild(self.home, &self.segments, end, limits, &snapshots, markers_from)?,
        };
        let suffix_lost = self.lacks_acknowledged();
        let torn_tail = if self.corruption.is_none() { self.tail.as_ref() } else { None };
        let truncated = torn_tail.map(|tail| TruncatedTail {
            to: end,
            epoch: latest,
            bytes: tail.bad.extent,
            file: self.home.dir.join(file_name(tail.base, FileKind::Log)),
            position: tail.position,
            reason: tail.bad.reason.clone(),
        });
        let recovery = Recovery {
            truncated,
            records,
            scanned_bytes: self.scanned,
            flush: None,
            corruption: self.corruption,
            corrupt_segments: self.corrupt_segments,
            suffix_lost,
        };
        let Self { segments, unfinished, rewritten, .. } = self;
        Ok(Opened {
            segments,
            epochs,
            producers,
            start,
            end,
            flushed,
            unfinished,
            rewritten,
            odd_snapshots,
            corrupt_range_place,
            recovery,
        })
    }

    /// Returns the `Truncated` WAL record if recovery truncated the log, dropped an epoch (rule W5) or finished a
    /// truncation.
    ///
    /// After a failed flush the record is returned even if nothing was truncated, since it clears the log's `suspect`
    /// flag in the WAL.
    #[mutation(NoTruncRecord => None)]
    fn truncation_record(
        &self,
        tp: TopicPartition,
        to: Offset,
        epoch: LeaderEpoch,
        dropped_epoch: bool,
    ) -> Option<wal::Record> {
        let truncated = self.tail.is_some() || dropped_epoch || self.is_suspect() || self.truncating().is_some();
        (truncated && self.corruption.is_none()).then_some(wal::Record::Truncated { tp, to, epoch })
    }

    /// The flushed offset of the recovered log: the recorded one, clamped to the log's range. Records that the scan
    /// found above it may be in the page cache only, so they do not count as flushed yet.
    #[mutation(NoFdatasyncAfterScan => end)]
    fn flushed_after_scan(&self, start: Offset, end: Offset) -> Offset {
        self.flushed().clamp(start, end)
    }

    /// The first offset of each leader epoch that has records.
    fn batch_epochs(&self) -> Vec<(LeaderEpoch, Offset)> {
        let mut all: Vec<(LeaderEpoch, Offset)> = Vec::new();
        for segment in &self.segments {
            for entry in segment.content().read().epochs() {
                if all.last().is_none_or(|last| last.0 < entry.0) {
                    all.push(*entry);
                }
            }
        }
        all
    }
}
