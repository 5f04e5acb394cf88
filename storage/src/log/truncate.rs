//! Truncates the end of a log durably, so that removed records cannot reappear after a crash (rule W3).
//!
//! Rule W4 has these details:
//!
//! - `Truncating` is written only after a running flush of the log has ended. That flush notes its end offset in a
//!   `Flushed` record of the WAL. If this came after `Truncating`, a start would miss flushed records, and report
//!   corruption (W8).
//! - A follower that drops its whole log puts three records into one WAL write: `Truncating`, with the new log start
//!   offset and epoch 0; `LogStart`; and the `Epoch` that begins below the new log start.
//! - Old batches must not reappear behind new ones. So the zeros reach to the end of the file's allocated space, and no
//!   file is reused without being zeroed. As a further guard, a recovery stops reading at a batch whose epoch is lower
//!   than the previous one.

use std::ops::Range;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset, Tiered};

use super::Log;
use crate::aborted::AbortedList;
use crate::corruption::Corruption;
use crate::disk::DiskError;
use crate::error::LogError;
use crate::failure::Activity;
use crate::producer_state::{ProducerLimits, ProducerState, list_snapshots, rebuild, replay_start};
use crate::recovery::{Producers, flush_truncated, sync_removed, zero_from};
use crate::recovery::{remove_segment, remove_segments_but, remove_snapshot, remove_snapshots_above};
use crate::segment::{Content, FileKind, START_SNAPSHOT, Segment, SegmentDirectory, file_name, index_file_head};
use crate::segment_lock::SegmentLock;
use crate::wal;

/// A truncation that has been planned but not yet applied.
#[derive(Debug)]
#[must_use = "the records must be durable before the truncation is applied"]
pub struct Truncation {
    /// WAL records to make durable, in one write, before the truncation is applied. They let recovery finish the
    /// truncation after a crash (rule W4).
    pub records: Vec<wal::Record>,
    /// The log end offset after the truncation: the start of a batch, at or below the requested offset, or the log
    /// start offset.
    pub to: Offset,
    epoch: LeaderEpoch,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    /// Drops the records from `to` on.
    Suffix,
    /// Truncates at the first corrupt offset. Recovery stopped loading segments there, so the directory may hold later
    /// segment files that the log does not know.
    Corruption,
    /// Drops all records and restarts the log at `to`. The value is the last leader epoch that began before `to`, with
    /// its start offset, if there is one.
    Reset(Option<(LeaderEpoch, Offset)>),
    /// Drops all segments and continues the log at `to`, with the epochs that began on the way (rule B8).
    Skip(wal::TierState, Vec<(LeaderEpoch, Offset)>),
}

impl Log {
    /// Plans a truncation to offset `to`, rounded down to the start of a batch. Epochs newer than the last remaining
    /// record's epoch are dropped. Make the returned WAL records durable, then call [`Log::apply_truncation`].
    ///
    /// # Errors
    /// When `to` is outside of the log, or the log is corrupt or cannot be read.
    pub fn truncate_to(&mut self, to: Offset) -> Result<Truncation, LogError> {
        let epoch = self.published.epochs.read().epoch_at(to.saturating_sub(1)).unwrap_or(0);
        self.truncate_to_epoch(to, epoch)
    }

    /// Like [`Log::truncate_to`], but keeps the epochs up to `epoch`. A follower uses this when the leader reports a
    /// diverging epoch (rule W1).
    ///
    /// # Errors
    /// As [`Log::truncate_to`].
    pub fn truncate_to_epoch(&mut self, to: Offset, epoch: LeaderEpoch) -> Result<Truncation, LogError> {
        self.check_truncatable()?;
        let start = self.local_start();
        let end = self.log_end();
        if to < start || to > end {
            return Err(LogError::OutOfRange { offset: to, start, end });
        }
        let to = self.batch_start(to)?.max(start);
        let epoch = epoch.min(self.latest_epoch);
        let record = wal::Record::Truncating { tp: self.partition, to, epoch };
        Ok(Truncation { records: vec![record], to, epoch, kind: Kind::Suffix })
    }

    /// Plans a reset, which drops all records and restarts the log at `start`, above or below its current end.
    ///
    /// `below` is the last leader epoch that began before `start`, with its start offset (rule R6). As after
    /// [`Log::truncate_to`], make the WAL records durable and then call [`Log::apply_truncation`].
    ///
    /// # Errors
    /// When the log is corrupt or poisoned.
    pub fn reset_to(&mut self, start: Offset, below: Option<(LeaderEpoch, Offset)>) -> Result<Truncation, LogError> {
        self.check_truncatable()?;
        let tp = self.partition;
        let mut records =
            vec![wal::Record::Truncating { tp, to: start, epoch: 0 }, wal::Record::LogStart { tp, offset: start }];
        records.extend(below.map(|(epoch, start)| wal::Record::Epoch { tp, epoch, start }));
        let epoch = below.map_or(0, |known| known.0);
        Ok(Truncation { records, to: start, epoch, kind: Kind::Reset(below) })
    }

    /// Plans to continue the log at `tail`, above its end, because the store has the records in between. `epochs` begin
    /// among them. Run the job of [`Log::store_tail`] first, and then go on as after [`Log::truncate_to`].
    ///
    /// # Errors
    /// When the log is corrupt or poisoned.
    pub fn skip_to(&mut self, tail: Tiered, epochs: Vec<(LeaderEpoch, Offset)>) -> Result<Truncation, LogError> {
        self.check_truncatable()?;
        let tp = self.partition;
        let state = wal::TierState { tiered: tail, local_start: tail.offset };
        // No `Truncating` is needed: recovery removes all segments below the local start.
        let starts = epochs.iter().map(|&(epoch, start)| wal::Record::Epoch { tp, epoch, start });
        let records = starts.chain([wal::Record::Tiered { tp, state }]).collect();
        let epoch = epochs.last().map_or(self.latest_epoch, |last| last.0);
        Ok(Truncation { records, to: tail.offset, epoch, kind: Kind::Skip(state, epochs) })
    }

    /// Plans the truncation of a corrupt log at its first corrupt offset; the records above are fetched again from
    /// other replicas. `None` when the log is not corrupt.
    ///
    /// Before calling [`Log::apply_truncation`], make a `Recovering` record durable along with the truncation's WAL
    /// records. That record says that the replica may lack acknowledged records. Without it, after a crash, the log
    /// would look as if it had never held them.
    pub fn truncate_to_corruption(&mut self) -> Option<Truncation> {
        self.published.corruption.load().as_ref()?;
        let tp = self.partition;
        let to = self.log_end();
        let epoch = self.latest_epoch;
        let records = vec![wal::Record::Truncating { tp, to, epoch }];
        Some(Truncation { records, to, epoch, kind: Kind::Corruption })
    }

    /// Checks that the log can be truncated. Also cancels swaps of segments, since the plan of a truncation is
    /// valid only for the present batches.
    fn check_truncatable(&self) -> Result<(), LogError> {
        self.segment_lock.revoke();
        if let Some(corruption) = &*self.published.corruption.load() {
            return Err(LogError::Corrupt(Box::new(Corruption::clone(corruption))));
        }
        match self.poison.cause() {
            Some(cause) => Err(LogError::Disk(cause.clone())),
            None => Ok(()),
        }
    }

    /// The base offset of the batch that holds `offset`, or `offset` at the end of the log.
    fn batch_start(&self, offset: Offset) -> Result<Offset, DiskError> {
        let segments = self.segments();
        let Some(segment) = segments.iter().rev().find(|segment| segment.base() <= offset) else { return Ok(offset) };
        if offset == segment.base() || offset >= segment.next() || !segment.is_created() {
            return Ok(offset);
        }
        let _walks_all_without_it = segment.load_index();
        let mut walk = segment.walk_from(offset)?;
        while let Some(walked) = walk.next()? {
            if walked.header.last_offset() >= offset {
                return Ok(walked.header.base_offset);
            }
        }
        Ok(offset)
    }

    /// Truncates the log durably, blocking on disk I/O. Runs [`Log::begin_truncation`], [`TruncationJob::run`] and
    /// [`Log::finish_truncation`] in sequence.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn apply_truncation(&mut self, truncation: Truncation) -> Result<wal::Record, LogError> {
        let done = self.begin_truncation(truncation).run();
        self.finish_truncation(done)
    }

    /// Truncates the log in memory, and returns the job that truncates it on the disk.
    ///
    /// Nothing may be appended, flushed or removed until the job's result has been passed to
    /// [`Log::finish_truncation`].
    pub fn begin_truncation(&mut self, truncation: Truncation) -> TruncationJob {
        let to = truncation.to;
        self.ahead.void();
        self.segment_lock.revoke();
        self.compaction.state.truncate(to);
        self.committed.truncate(to);
        // If `known` is `Some`, the job removes every segment file that is not in that list. For a corrupt log, the
        // list holds the current segments, so the job removes the files that recovery did not load. For a reset, the
        // list is empty. This also removes leftover files of deleted segments, whose names new segments may reuse.
        let current = || self.segments().iter().map(|segment| segment.base()).collect();
        let drops_all = matches!(truncation.kind, Kind::Reset(_) | Kind::Skip(..));
        let known = drops_all.then(Vec::new).or_else(|| matches!(truncation.kind, Kind::Corruption).then(current));
        if drops_all {
            self.removal.void();
        }
        self.hide_dropped(&truncation);
        let mut kept = self.segments();
        // A reset or a truncation to the local start leaves no record, so all segments are dropped. The first
        // segment cannot simply be truncated, because the log start offset may lie inside a batch.
        let keeps_none = to == self.local_start() || drops_all;
        let keeps = if keeps_none { 0 } else { kept.iter().take_while(|s| s.base() < to).count() };
        let later = kept.split_off(keeps);
        // A sealed segment that ends at `to` stays as it is, corrupt or not.
        let sealed = kept.last().filter(|last| last.is_sealed() && last.next() == to).cloned();
        let shortened = if sealed.is_none() { kept.last() } else { None };
        for segment in later.iter().chain(shortened) {
            SegmentLock::take_back(segment);
            segment.keep_len(segment.used());
        }
        let index_interval_bytes = self.config.index_interval_bytes;
        let limit = self.config.segment_limit();
        let has_new_segment = kept.is_empty() || sealed.is_some();
        if has_new_segment {
            let content = Content::new(to, index_interval_bytes);
            kept.push(Segment::new(&self.home, content, limit, false, self.active.opened_at()));
        }
        if let Some(last) = kept.last() {
            self.active = Arc::clone(last);
        }
        self.flush.truncate(to, &kept);
        self.continue_at(&truncation);
        self.published.set_segments(kept.clone());
        self.published.corruption.store(None);
        self.corrupt_range = None;
        self.grown_from = to;
        self.published.truncate_quarantine(if drops_all { Offset::MIN } else { to });
        let idle_below = self.producers.idle_below().min(to);
        let producer_limits = ProducerLimits { idle_below, ..ProducerLimits::of(&self.config) };
        TruncationJob {
            home: self.home.clone(),
            truncation,
            known,
            kept,
            later,
            sealed,
            has_new_segment,
            index_interval_bytes,
            limit,
            producer_limits,
            markers_from: self.compaction.state.markers_from(self.log_start()),
        }
    }

    /// Keeps readers away from the segments that `truncation` is about to drop.
    fn hide_dropped(&self, truncation: &Truncation) {
        let lowered = self.published.tier().truncated(truncation.to);
        let (tier, end) = match truncation.kind {
            Kind::Suffix | Kind::Corruption => (lowered, truncation.to),
            Kind::Reset(_) => (lowered, self.log_start()),
            Kind::Skip(state, _) => (state, truncation.to),
        };
        self.published.set_tier(tier);
        self.published.set_end(end);
    }

    /// Sets the offsets and epochs with which the log goes on after `truncation`.
    fn continue_at(&mut self, truncation: &Truncation) {
        let to = truncation.to;
        match &truncation.kind {
            Kind::Suffix | Kind::Corruption => drop(self.published.epochs.write().truncate(to, truncation.epoch)),
            Kind::Reset(below) => {
                self.flush.reset(to);
                self.published.reset(to);
                self.published.epochs.write().reset(*below);
            }
            Kind::Skip(_, epochs) => {
                self.flush.reset(to);
                for &(epoch, start) in epochs.iter() {
                    self.add_epoch(epoch, start);
                }
            }
        }
        self.latest_epoch = self.published.epochs.read().latest();
    }

    /// Applies the result of a truncation job and returns the `Truncated` WAL record, which must be durable before the
    /// next append. If the job failed, the log's end on disk is unknown: the log is poisoned, and the next recovery
    /// repeats the truncation.
    ///
    /// # Errors
    /// When the disk has failed.
    pub fn finish_truncation(&mut self, done: TruncationDone) -> Result<wal::Record, LogError> {
        let TruncationDone { to, epoch, sealed, producers } = done;
        self.producers = producers.map_err(|error| {
            self.poison.fail(Activity::Truncation, &error);
            LogError::Disk(error)
        })?;
        self.points.truncated(to, &self.active);
        self.upkeep.check_when_idle();
        if let Some(sealed) = sealed {
            // Queue the sealed segment again: the truncation may have cancelled the job that writes its index file.
            self.queue_seal(sealed);
        }
        self.restore_transactions();
        Ok(wal::Record::Truncated { tp: self.partition, to, epoch })
    }
}

/// The blocking disk I/O of a truncation. It can run on any thread.
#[derive(Debug)]
#[must_use = "the log is truncated when the job has run"]
pub struct TruncationJob {
    home: SegmentDirectory,
    truncation: Truncation,
    /// The segments that stay; the last one becomes the active one.
    kept: Vec<Arc<Segment>>,
    later: Vec<Arc<Segment>>,
    /// Base offsets of the log's own segments. Set only if the directory may hold other segment files, which must be
    /// removed.
    known: Option<Vec<Offset>>,
    /// The last segment that stays, if it is sealed and ends exactly at the truncation offset.
    sealed: Option<Arc<Segment>>,
    /// Whether the last segment of `kept` is a new, empty one, so that no existing file has to be truncated.
    has_new_segment: bool,
    index_interval_bytes: u32,
    limit: u64,
    producer_limits: ProducerLimits,
    /// Transaction markers below this offset may have been removed by compaction.
    markers_from: Offset,
}

/// The result of a [`TruncationJob`].
#[derive(Debug)]
#[must_use = "the result must be passed to the log"]
pub struct TruncationDone {
    to: Offset,
    epoch: LeaderEpoch,
    sealed: Option<Arc<Segment>>,
    producers: Result<ProducerState, DiskError>,
}

impl TruncationJob {
    /// Removes the segments after the truncation point, zeroes and flushes the tail of the last remaining segment, and
    /// rebuilds the producer state.
    pub fn run(self) -> TruncationDone {
        let producers = self.truncate();
        TruncationDone { to: self.truncation.to, epoch: self.truncation.epoch, sealed: self.sealed, producers }
    }

    fn truncate(&self) -> Result<ProducerState, DiskError> {
        let to = self.truncation.to;
        self.release()?;
        // After a reset the earlier producer state is unknown, so all producer snapshots are removed.
        let snapshots_above = if matches!(self.truncation.kind, Kind::Reset(_)) { -1 } else { to };
        if snapshots_above < 0 {
            self.home.disk.remove_if_there(&self.home.dir.join(START_SNAPSHOT))?;
        }
        if let Some(known) = &self.known {
            remove_snapshots_above(&self.home, snapshots_above)?;
            remove_segments_but(&self.home, known)?;
        }
        if matches!(self.truncation.kind, Kind::Skip(..)) {
            let mut older = list_snapshots(&self.home)?.into_iter().filter(|offset| *offset < to);
            older.try_for_each(|offset| remove_snapshot(&self.home, offset))?;
        }
        let last = if self.has_new_segment { None } else { self.kept.last() };
        if let Some(last) = last {
            last.load_all_aborted()?;
        }
        self.remove_later(snapshots_above, last)?;
        let snapshots = list_snapshots(&self.home)?;
        if let Some(last) = last {
            let (_, replayed_from) = replay_start(&self.home, &self.kept, to, &snapshots, self.markers_from)?;
            self.truncate_segment(last, replayed_from..to)?;
        }
        rebuild(&self.home, &self.kept, to, self.producer_limits, &snapshots, self.markers_from)
    }

    /// A replay of the shared journal would bring the removed records back (rule F3).
    #[mutation(TruncateWithEntries => Ok(()))]
    fn release(&self) -> Result<(), DiskError> {
        self.home.release(Offset::MAX)
    }

    /// Removes, durably, every file of the later segments, and the producer snapshots and the recovery point of `last`
    /// above `to`.
    fn remove_later(&self, to: Offset, last: Option<&Arc<Segment>>) -> Result<(), DiskError> {
        let home = &self.home;
        if !self.later.iter().chain(last).any(|segment| segment.is_created()) {
            return Ok(());
        }
        for segment in self.later.iter().rev() {
            remove_segment(&home.disk, &home.dir, segment.base())?;
        }
        if let Some(last) = last.filter(|last| !self.keeps_index_file(last)) {
            home.disk.remove_if_there(&home.dir.join(file_name(last.base(), FileKind::Index)))?;
        }
        remove_snapshots_above(home, to)?;
        sync_removed(home)
    }

    /// Whether the index file of `segment` describes only batches that stay (rule W13).
    #[mutation(KeepTruncatedPoint => true)]
    fn keeps_index_file(&self, segment: &Segment) -> bool {
        let head = index_file_head(&self.home.disk, &self.home.dir, segment.base());
        head.is_some_and(|head| head.summary.next <= self.truncation.to)
    }

    /// Truncates the segment that becomes the active one to the end of `replayed`. It reads only those batches, from
    /// which the producer state is then rebuilt.
    fn truncate_segment(&self, segment: &Arc<Segment>, replayed: Range<Offset>) -> Result<(), DiskError> {
        let to = replayed.end;
        if !segment.is_created() {
            return Ok(());
        }
        let mut content = segment.content().read().below(replayed.start, self.index_interval_bytes);
        let mut walk = segment.walk()?.at(content.used());
        let mut producers = Producers::default();
        while let Some(walked) = walk.next()?.filter(|walked| walked.header.base_offset < to) {
            // The producer state is rebuilt from these headers. The recovery that follows a failure doubts the same ones.
            let header = &walked.header;
            let is_doubted = !producers.expects(header) || header.is_control();
            if is_doubted && !walk.is_intact(&walked)? {
                break;
            }
            content.add(header);
        }
        drop(walk);
        if content.next() != to {
            // The batch headers do not lead to offset `to`, or one of them is corrupt.
            let why = std::io::Error::other("the records in front of a truncation are corrupt");
            return Err(DiskError::io(segment.path(), "truncate", why));
        }
        let position = content.used();
        let aborted = aborted_below(segment.content().read().aborted(), to);
        content.set_aborted(aborted);
        *segment.content().write() = content;
        segment.count_index();
        segment.reopen(self.limit);
        let file = segment.file()?;
        zero_from(&file, position)?;
        flush_truncated(&file)
    }
}

/// The aborted transactions that remain after a truncation to `to`. A transaction that loses its marker is open again.
#[mutation(KeepTruncatedAborts => aborted.clone())]
fn aborted_below(aborted: &AbortedList, to: Offset) -> AbortedList {
    aborted.iter().filter(|transaction| transaction.marker_offset < to).collect()
}

#[cfg(test)]
mod tests;
