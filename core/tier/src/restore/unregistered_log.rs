//! Writes the first log of a restored replica. Its batches depend only on the store, so all replicas get the same.
//!
//! A replica of a restored topic is new if the write-ahead log has no epoch for it. Before it votes or fetches, it is
//! *seeded*: it builds its log from the manifest that the restore has pinned. E is the restore's leader epoch (B21).
//!
//! 1. It removes the files of any earlier attempt, and stores the pinned manifest's last producer snapshot.
//! 2. It appends the objects after that snapshot. A replica of a compacted topic keeps its whole log on the disk (B17),
//!    so it skips the snapshot and appends all objects.
//! 3. It appends a marker of epoch E for each open transaction. In a restore to a point, the marker is an abort. The
//!    footers of the old objects may show such a transaction as committed, so the first leader uploads its records
//!    again, with footers that list it as aborted. In a restore without a point, the marker has the outcome that the
//!    last footer shows (B3).
//! 4. It flushes the files, and then records the log's epochs, its local start, its tiered offset and E in one write to
//!    the write-ahead log.
//!
//! A restored log forgets the sequences of the producers that wrote its records. After an undo, these producers may
//! still be running, and the log accepts their next batch whatever its sequence. A replica that has lost its disk (B22)
//! keeps the sequences, so that it recognizes retries.

use std::sync::Arc;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_storage::wal::{CompactionState, Record, TierState};
use millrace_storage::{Disk, Log, LogConfig, LogError, RecoveryInput, Walk, partition_dir, restored_snapshot};
use millrace_types::{
    Instant, LeaderEpoch, Marker, Now, Offset, Producer, Tiered, Timestamp, TopicPartition, TransactionFlow,
    TransactionOutcome,
};

use super::archive::RestoreError;
use crate::manifest::{Entry, Manifest};
use crate::object::Footer;

/// The offsets that the end of a lost log may have had.
const LOST_OFFSETS: Offset = 1 << 30;

/// A log of which the WAL knows nothing yet.
#[derive(Debug)]
pub(super) struct UnregisteredLog(Box<Log>);

impl UnregisteredLog {
    /// Opens an empty log at the offset of `tail` with its producer snapshot, or else at the manifest's start.
    pub(super) fn open(
        disk: &Arc<dyn Disk>,
        partition: TopicPartition,
        config: &LogConfig,
        manifest: &Manifest,
        tail: Option<(Offset, Bytes)>,
    ) -> Result<Self, RestoreError> {
        let tier = TierState { local_start: tail.as_ref().map_or(0, |tail| tail.0), ..TierState::default() };
        let known =
            RecoveryInput { log_start: Some(manifest.log_start), tier, clean: true, ..RecoveryInput::default() };
        let open = || Log::open(disk, &partition_dir(partition), partition, config.clone(), &known, at(0));
        if let Some((offset, snapshot)) = tail {
            // After a lost disk the topic's own producers stay, so that their retries are recognized (rule B22).
            let is_own = config.restored_below == 0
                || manifest.epochs.iter().any(|mark| mark.epoch >= config.restored_below && mark.start < offset);
            let snapshot = if is_own { snapshot } else { restored_snapshot(offset, snapshot) };
            open()?.0.store_tail(offset, snapshot).run()?;
        }
        Ok(Self(Box::new(open()?.0)))
    }

    pub(super) fn end(&self) -> Offset {
        self.0.log_end()
    }

    /// Appends those batches of `entry` in `blocks` that are neither deleted nor cut off.
    pub(super) fn append(&mut self, blocks: &Bytes, entry: &Entry) -> Result<(), RestoreError> {
        let offsets = self.end()..entry.end;
        let wanted = Walk::new(blocks).filter(|batch| offsets.contains(&batch.header.last_offset()));
        if let Some(range) = wanted.map(|batch| batch.position..batch.end()).reduce(|a, b| a.start..b.end) {
            self.0.append_replicated(&blocks.slice(range), at(entry.stored_at))?;
        }
        self.flush()
    }

    fn flush(&mut self) -> Result<(), RestoreError> {
        if let Some(work) = self.0.take_flush() {
            work.run()?;
            self.0.flushed(work.upto);
        }
        if self.0.unflushed_records() > 0 {
            return Err(LogError::Layout("the segments cannot be opened for their flush".to_owned()).into());
        }
        if let Some(job) = self.0.prepare() {
            self.0.prepared(job.run());
        }
        Ok(())
    }

    /// Ends the open transactions in `epoch`, and returns the WAL records of the log.
    ///
    /// Only records below the last stable offset are uploaded. So each of these transactions was decided, and the
    /// `footer` of the `last` object lists it if it was aborted. Those of a restore point are all aborted.
    ///
    /// If the log `replaces` a lost one, a filler follows. Groups may have offsets in the lost end, and would skip as many
    /// new records.
    pub(super) fn complete(
        mut self,
        manifest: &Manifest,
        epoch: LeaderEpoch,
        replaces: bool,
        last: &Entry,
        footer: &Footer,
    ) -> Result<Vec<Record>, RestoreError> {
        let tp = self.0.partition();
        let end = self.end();
        for open in self.0.producers().filter(|one| one.current_txn_start >= 0).collect::<Vec<_>>() {
            let mut across = footer.aborted.iter().filter(|one| one.first_offset < end && one.marker_offset >= end);
            let is_aborted = is_of_point(manifest) || across.any(|one| one.producer_id == open.producer_id);
            let marker = Marker {
                producer: Producer { id: open.producer_id, epoch: open.producer_epoch },
                outcome: if is_aborted { TransactionOutcome::Abort } else { TransactionOutcome::Commit },
                flow: TransactionFlow::V1,
                coordinator_epoch: i32::MAX,
                decided_at: None,
            };
            self.0.append_marker(marker, epoch, at(last.stored_at))?;
        }
        if replaces {
            self.0.append_copied(&[], self.end() + LOST_OFFSETS, epoch, at(last.stored_at))?;
        }
        self.flush()?;
        let mut records = Vec::new();
        for mark in manifest.epochs.iter().filter(|mark| mark.start < end) {
            records.push(Record::Epoch { tp, epoch: mark.epoch, start: mark.start });
            records.extend((mark.nonce != 0).then_some(Record::EpochNonce {
                tp,
                epoch: mark.epoch,
                nonce: mark.nonce,
            }));
        }
        let folder = self.0.config().tier.as_ref().map_or(0, |tier| tier.folder);
        let decided = manifest.undecided.unwrap_or(end).min(end);
        let tiered = Tiered { folder, offset: if decided > manifest.log_start { decided } else { 0 } };
        let compared = manifest.compared.min(end);
        let purged = manifest.purged.min(end);
        records.extend([
            Record::Epoch { tp, epoch, start: end },
            Record::LogStart { tp, offset: manifest.log_start },
            Record::Tiered { tp, state: TierState { tiered, ..self.0.tier_state() } },
            Record::Compacted { tp, state: CompactionState { compared, purged, ..CompactionState::default() } },
            Record::Flushed { tp, upto: self.end() },
            Record::Vote { tp, epoch, voted_for: None },
        ]);
        if let Some(job) = self.0.clean_stop() {
            job.run();
        }
        Ok(records)
    }
}

/// A transaction that was open at a point has its other records, and its offsets, only in part (rule B21).
#[mutation(CommitUndecided => false)]
fn is_of_point(manifest: &Manifest) -> bool {
    manifest.undecided.is_some()
}

const fn at(wall: Timestamp) -> Now {
    Now { instant: Instant::ZERO, wall }
}
