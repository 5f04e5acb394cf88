//! Opening a log after any kind of stop.

use std::path::Path;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{Now, Offset, TopicPartition};

use super::Log;
use super::allocation::Room;
use super::compaction_progress::CompactionProgress;
use super::corrupt_range::CorruptRange;
use super::flush::FlushState;
use super::note_files::{CommittedNote, StartNote};
use super::prepare::BackgroundWork;
use super::recovery_point::RecoveryPoints;
use super::removal::Removal;
use super::upkeep::Upkeep;
use crate::config::LogConfig;
use crate::disk::{Disk, DiskError};
use crate::error::LogError;
use crate::flush_work::FlushWork;
use crate::recovery::{Checksums, Opened, Recovery, RecoveryInput, open};
use crate::segment::SegmentDirectory;
use crate::segment_lock::SegmentLock;
use crate::swap::finish_interrupted;
use crate::view::PublishedLog;

impl Log {
    /// Opens and recovers the log in `dir`, after a clean stop or a crash. `dir` is relative to the disk's root and
    /// holds only this log; if it is missing, the first append creates it. This may block on disk I/O.
    ///
    /// The caller must write `Recovery::records` durably to the write-ahead log before anything is appended or
    /// acknowledged. It must also run `Recovery::flush` before it calls [`Log::flushed`] with the log end offset.
    ///
    /// # Errors
    /// When the disk fails. Corruption is not an error, see `Recovery::corruption`.
    pub fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        partition: TopicPartition,
        config: LogConfig,
        known: &RecoveryInput,
        now: Now,
    ) -> Result<(Self, Recovery), LogError> {
        let home = config.home(disk, dir, partition);
        release_earlier(&home)?;
        finish_interrupted(&home, known.compacted, known.local_start())?;
        let opened = open(&home, partition, &config, known, Checksums::Doubtful, now)?;
        let (log, recovery) = Self::of(home, config, PublishedLog::empty(), opened, known, now)?;
        if known.tier.local_start > 0 {
            log.notice_lost_producers(known.tier, now);
            log.ahead.snapshot_turn().copy(&log.home, Some(known.local_start()));
        }
        Ok((log, recovery))
    }

    /// Continues with the result of another recovery. The views of the log show that from now on.
    pub(super) fn reopen(
        &mut self,
        home: SegmentDirectory,
        opened: Opened,
        known: &RecoveryInput,
        now: Now,
    ) -> Result<Recovery, LogError> {
        if self.active.kept_len() > 0 {
            // Readers may hold bytes of the old segments, which are the same files.
            for segment in &opened.segments {
                segment.keep_len(u64::MAX);
            }
        }
        let (mut log, recovery) = Self::of(home, self.config.clone(), self.published.clone(), opened, known, now)?;
        log.notice_lost_producers(known.tier, now);
        // The recovery may have finished a swap, so earlier reads no longer fit to later ones.
        log.compaction.removals = self.compaction.removals;
        log.compaction.removals.begin();
        log.compaction.removals.end();
        log.clock_doubt = self.clock_doubt;
        *self = log;
        Ok(recovery)
    }

    fn of(
        home: SegmentDirectory,
        config: LogConfig,
        published: Arc<PublishedLog>,
        opened: Opened,
        known: &RecoveryInput,
        now: Now,
    ) -> Result<(Self, Recovery), LogError> {
        let partition = home.partition;
        let corrupt_range = CorruptRange::of(&opened, known);
        let mut recovery = opened.recovery;
        let latest_epoch = opened.epochs.latest();
        let Some(active) = opened.segments.last().cloned() else {
            return Err(LogError::Layout(format!("{}: no segment to append to", home.dir.display())));
        };
        let mut flush = FlushState::new(opened.flushed);
        // This can fail, so it comes before anything is published.
        if recovery.corruption.is_none() {
            flush.recovered(&opened.segments, now.instant);
            let work = flush.take(opened.end, latest_epoch, &home, &home.poison)?;
            recovery.flush = work.map(|work| FlushWork { rewritten: opened.rewritten, ..work });
        }
        published.load(opened.segments, opened.epochs, opened.start, opened.end);
        published.set_tier(known.tier.truncated(opened.end));
        published.set_high_watermark(published.local_start());
        published.set_max_message_bytes(config.batch_limit());
        published.corruption.store(recovery.corruption.clone().map(Arc::new));
        for segment in &recovery.corrupt_segments {
            published.quarantine(segment.offset..segment.flushed);
        }
        if let Some(last_marker) = opened.producers.last_marker_bound() {
            published.unstable.hold(opened.start, last_marker);
            flush.ended(opened.start..last_marker, active.base());
        }
        let ahead = BackgroundWork::new(opened.unfinished, Room::new(&home, config.initial_segment_bytes));
        let points = RecoveryPoints::new(&active, opened.odd_snapshots, now.instant);
        let producers = opened.producers;
        let poison = home.poison.clone();
        let compaction = CompactionProgress::new(known.compacted, opened.end);
        published.set_compacted(&compaction.state);
        let mut log = Self {
            home,
            partition,
            config,
            published,
            active,
            latest_epoch,
            producers,
            flush,
            poison,
            ahead,
            points,
            upkeep: Upkeep::new(now.instant),
            grown_from: opened.end,
            scrub_at: None,
            removal: Removal::default(),
            shrinking: None,
            segment_lock: SegmentLock::default(),
            compaction,
            committed: CommittedNote::default(),
            start_note: StartNote::default(),
            clock_doubt: 0,
            corrupt_range,
        };
        log.restore_transactions();
        log.restore_committed();
        log.restore_high_watermark();
        log.count_unused(1);
        log.schedule_upkeep(now.instant);
        Ok((log, recovery))
    }
}

/// An earlier replica of the partition may have left entries in the shared journal, for files of the same names. A log
/// whose entries could not be replayed stays closed (rule F3).
#[mutation(OpenWithEntries => Ok(()))]
fn release_earlier(home: &SegmentDirectory) -> Result<(), DiskError> {
    home.release(Offset::MAX)
}
