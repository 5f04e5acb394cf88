//! Closes a corrupt range: corrupt flushed records at which a recovery had to stop (rule W8).
//!
//! The log ends at the corrupt range for now, and all its files stay. Replicas hold the same bytes for an offset and an
//! epoch. So borrowed batches fit exactly into the place of the corrupt ones, and the next recovery goes on behind
//! them. Only corrupt bytes are overwritten, so a crash at any point costs nothing.

mod give_up;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, HEADER_LEN};
use millrace_types::{LeaderEpoch, Now, Offset, ProducerId};

use super::Log;
use crate::config::LogConfig;
use crate::disk::{DiskError, FileRef, unreadable_pages};
use crate::error::LogError;
use crate::layout::SetAside;
use crate::recovery::{Checksums, Files, Opened, Recovery, RecoveryInput, intact_batch, open};
use crate::segment::{FileKind, SegmentDirectory, file_name};

/// The place at which a log goes on.
#[derive(Debug, Clone)]
pub(super) struct CorruptRange {
    known: RecoveryInput,
    /// The offset of the first batch that is missing.
    next: Offset,
    /// The base offset of the file in which that batch belongs, and its position there.
    place: (Offset, u64),
    /// Whether the files have changed since the log was opened.
    has_written: bool,
}

impl CorruptRange {
    pub(super) fn of(opened: &Opened, known: &RecoveryInput) -> Option<Box<Self>> {
        let next = opened.recovery.corruption.as_ref()?.offset;
        Some(Box::new(Self { known: known.clone(), next, place: opened.corrupt_range_place, has_written: false }))
    }

    fn flushed(&self) -> Offset {
        self.known.flushed.unwrap_or(0)
    }

    fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.known.epochs.iter().rfind(|(_, start)| *start <= offset).map(|(epoch, _)| *epoch)
    }
}

/// The work of a [`CorruptRangeJob`].
#[derive(Debug)]
pub enum CorruptRangeWork {
    /// Writes batches of another replica into the corrupt range.
    Fill {
        /// Whole batches, from the first missing offset on.
        records: Bytes,
        /// Whether the last flushed batch may be replaced; see [`CorruptRangeStep::AtEnd`].
        may_end: bool,
    },
    /// Lets the log begin behind the corrupt range, if all records up to there are deleted.
    PassDeleted,
    /// Gives the corrupt records of one file up, puts fillers in their place, and reports the loss in `set-aside/`.
    GiveUp,
    /// Only finds out whether [`CorruptRangeWork::GiveUp`] would be refused.
    WeighGivingUp,
    /// Reads intact batches behind the corrupt range for another replica, from this offset on.
    RepairRead(Offset),
    /// Copies the intact batches behind the corrupt range to `set-aside/`, so that the log can be truncated.
    SetAside,
}

/// The outcome of a [`CorruptRangeJob`].
#[derive(Debug)]
pub enum CorruptRangeStep {
    /// The corrupt range is still there, and may have become smaller.
    Open,
    /// The borrowed batches are not those of this log.
    Refused,
    /// The corruption reaches the last flushed batch, which was not replaced. It may also have taken later records,
    /// whose flushed offset was not durable yet. So the replica must first record that it is recovering.
    AtEnd,
    /// The corrupt records are not given up. Without a marker, an aborted transaction could count as committed.
    Kept,
    /// The corrupt records can be given up.
    MayGiveUp,
    /// The batches to serve, if the first one is intact.
    RepairData(Bytes),
    /// The log was recovered again. It may have another corrupt range.
    Reopened(Box<Recovery>),
    /// This file is durable.
    SetAside(SetAside),
}

/// Blocking work on a corrupt range. A log has one such job at a time.
#[derive(Debug)]
pub struct CorruptRangeJob {
    home: SegmentDirectory,
    config: LogConfig,
    corrupt_range: CorruptRange,
    /// The producers whose transactions are open at the corrupt range.
    open_transactions: BTreeSet<ProducerId>,
    work: Option<CorruptRangeWork>,
    now: Now,
}

/// The result of a [`CorruptRangeJob`], for [`Log::corrupt_range_done`].
#[derive(Debug)]
pub struct CorruptRangeDone(Box<(CorruptRange, Result<Outcome, LogError>)>);

#[derive(Debug)]
enum Outcome {
    Step(CorruptRangeStep),
    Opened(Box<Opened>),
}

impl Log {
    /// The offsets from the corrupt range to the flushed offset, if the log has a corrupt range.
    #[must_use]
    pub fn corrupt_range(&self) -> Option<std::ops::Range<Offset>> {
        self.corrupt_range.as_ref().map(|corrupt_range| corrupt_range.next..corrupt_range.flushed())
    }

    /// Returns a job for `work`, if the log has a corrupt range.
    #[must_use]
    pub fn corrupt_range_job(&self, work: CorruptRangeWork, now: Now) -> Option<CorruptRangeJob> {
        let mut corrupt_range = CorruptRange::clone(self.corrupt_range.as_ref()?);
        corrupt_range.known.compacted = self.compaction.state;
        let open_transactions = self.producers.open_transactions().map(|open| open.producer.id).collect();
        Some(CorruptRangeJob {
            home: self.home.clone(),
            config: self.config.clone(),
            corrupt_range,
            open_transactions,
            work: Some(work),
            now,
        })
    }

    /// Applies the result of a job. Views of the log stay valid.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn corrupt_range_done(
        &mut self,
        CorruptRangeDone(done): CorruptRangeDone,
        now: Now,
    ) -> Result<CorruptRangeStep, LogError> {
        let (corrupt_range, outcome) = *done;
        let known = corrupt_range.known.clone();
        self.corrupt_range = Some(Box::new(corrupt_range));
        match outcome? {
            Outcome::Step(step) => Ok(step),
            Outcome::Opened(opened) => {
                let found = self.reopen(self.home.clone(), *opened, &known, now)?;
                Ok(CorruptRangeStep::Reopened(found.into()))
            }
        }
    }
}

impl CorruptRangeJob {
    /// Does the work on the calling thread.
    #[must_use]
    pub fn run(mut self) -> CorruptRangeDone {
        let outcome = self.step().and_then(|step| match step {
            Some(step) => Ok(Outcome::Step(step)),
            None => {
                open(&self.home, self.home.partition, &self.config, &self.corrupt_range.known, Checksums::All, self.now)
                    .map(|log| Outcome::Opened(log.into()))
            }
        });
        CorruptRangeDone(Box::new((self.corrupt_range, outcome)))
    }

    /// Returns `None` if the log is to be recovered again.
    fn step(&mut self) -> Result<Option<CorruptRangeStep>, LogError> {
        let files = Files::list(&self.home)?.unwrap_or_default().lens;
        Ok(match self.work.take() {
            Some(CorruptRangeWork::Fill { records, may_end }) => self.fill(&records, may_end, &files)?,
            // The other work needs a log that shows its files as they are.
            _ if self.corrupt_range.has_written => None,
            Some(CorruptRangeWork::PassDeleted) => (!self.pass_deleted()?).then_some(CorruptRangeStep::Open),
            Some(CorruptRangeWork::GiveUp) => (!self.give_up(&files)?).then_some(CorruptRangeStep::Kept),
            Some(CorruptRangeWork::WeighGivingUp) => {
                Some(self.replacement(&files)?.map_or(CorruptRangeStep::Kept, |_| CorruptRangeStep::MayGiveUp))
            }
            Some(CorruptRangeWork::RepairRead(from)) => {
                Some(CorruptRangeStep::RepairData(self.read_for_repair(from, &files)?))
            }
            Some(CorruptRangeWork::SetAside) => Some(CorruptRangeStep::SetAside(self.set_aside(&files)?)),
            None => None,
        })
    }

    fn path(&self, base: Offset) -> PathBuf {
        self.home.dir.join(file_name(base, FileKind::Log))
    }

    /// Returns the header of the first of `records`, if it is the missing batch.
    ///
    /// A repair source may have other records at these offsets, so the epoch must be known, also for deleted records. A
    /// batch without records may stand for deleted ones there, unless it has the size of a filler.
    #[mutation(FillCorruptRangeWithAnyBatch => BatchHeader::parse(records).ok())]
    fn missing(&self, records: &[u8]) -> Option<BatchHeader> {
        let CorruptRange { next, known, .. } = &self.corrupt_range;
        intact_batch(records, *next, known).filter(|header| {
            let is_original = header.records > 0 || header.size() == HEADER_LEN;
            // The known epochs can begin inside the batch with the log start offset.
            let epoch =
                self.corrupt_range.epoch_at(*next).or_else(|| self.corrupt_range.epoch_at(header.last_offset()));
            is_original && header.last_offset() < self.corrupt_range.flushed() && epoch == Some(header.leader_epoch)
        })
    }

    /// A log without its first file ends at its start offset. That can lie inside the first of `records`.
    fn begin_at_batch(&mut self, records: &[u8], files: &BTreeMap<Offset, u64>) {
        let start = self.corrupt_range.next;
        let has_start = |header: &BatchHeader| header.base_offset < start && start <= header.last_offset();
        if let Some(header) = BatchHeader::parse(records).ok().filter(has_start)
            && files.range(..=start).next().is_none()
        {
            self.corrupt_range.next = header.base_offset;
            let next = if self.missing(records).is_some() { header.base_offset } else { start };
            self.corrupt_range.next = next;
            self.corrupt_range.place = (next, 0);
        }
    }

    fn fill(
        &mut self,
        records: &Bytes,
        may_end: bool,
        files: &BTreeMap<Offset, u64>,
    ) -> Result<Option<CorruptRangeStep>, DiskError> {
        let mut rest = &records[..];
        let mut step = CorruptRangeStep::Refused;
        let mut has_passed = false;
        let mut written: Option<FileRef> = None;
        self.begin_at_batch(records, files);
        while let Some(header) = self.missing(rest) {
            let Some((batch, later)) = rest.split_at_checked(header.size()) else { break };
            let file = self.file_for(batch.len() as u64, files, &mut written)?;
            let range = self.corrupt_range.place.1..self.corrupt_range.place.1 + batch.len() as u64;
            let own = file.copy(range.start.min(file.len())..range.end.min(file.len())).unwrap_or_default();
            if own == batch {
                has_passed = true;
            } else if intact_batch(&own, self.corrupt_range.next, &self.corrupt_range.known).is_some() {
                break;
            } else if header.last_offset() + 1 == self.corrupt_range.flushed() && !may_end {
                step = CorruptRangeStep::AtEnd;
                break;
            } else {
                self.corrupt_range.has_written = true;
                file.allocate(range.end)?;
                // The kernel cannot write a part of a page that it cannot read.
                unreadable_pages(&file, range.clone()).into_iter().try_for_each(|page| file.zero(page))?;
                file.write_at(range.start, &[batch])?;
            }
            self.corrupt_range.next = header.last_offset() + 1;
            self.corrupt_range.place.1 = range.end;
            rest = later;
            step = CorruptRangeStep::Open;
        }
        let Some(file) = written else { return Ok(Some(step)) };
        flush_filled(&file)?;
        self.home.dir.ancestors().try_for_each(|dir| self.home.disk.sync_dir(dir))?;
        // Other replicas may wait for the records behind the corrupt range, and can borrow them only from a reopened
        // log.
        let ends_file =
            self.corrupt_range.next == self.corrupt_range.flushed() || files.contains_key(&self.corrupt_range.next);
        let is_closed = has_passed || ends_file || self.has_next(&file);
        Ok((matches!(step, CorruptRangeStep::AtEnd) || !is_closed).then_some(step))
    }

    /// Whether `file` has an intact batch where the log goes on.
    fn has_next(&self, file: &FileRef) -> bool {
        let own = |len: usize| file.copy(self.corrupt_range.place.1..self.corrupt_range.place.1 + len as u64).ok();
        let header = own(HEADER_LEN).and_then(|bytes| BatchHeader::parse(&bytes).ok());
        let size =
            header.map(|header| header.size()).filter(|size| self.corrupt_range.place.1 + *size as u64 <= file.len());
        size.and_then(own)
            .is_some_and(|batch| intact_batch(&batch, self.corrupt_range.next, &self.corrupt_range.known).is_some())
    }

    /// Moves on to the file in which the next batch of `size` bytes belongs, and keeps it in `open`.
    fn file_for(
        &mut self,
        size: u64,
        files: &BTreeMap<Offset, u64>,
        open: &mut Option<FileRef>,
    ) -> Result<FileRef, DiskError> {
        let next = self.corrupt_range.next;
        let (base, position) = self.corrupt_range.place;
        let is_full =
            position >= files.get(&base).copied().unwrap_or(0) && position + size > self.config.segment_limit();
        if base != next && (files.contains_key(&next) || is_full) {
            self.corrupt_range.place = (next, 0);
            open.take().iter().try_for_each(flush_filled)?;
        }
        if let Some(file) = open {
            return Ok(file.clone());
        }
        let disk = &self.home.disk;
        let path = self.path(self.corrupt_range.place.0);
        let file = match disk.open(&path, 0) {
            Err(error) if error.is_not_found() => {
                self.corrupt_range.has_written = true;
                disk.create_dir(&self.home.dir)?;
                disk.create(&path, size, size)?
            }
            file => file?,
        };
        Ok(open.insert(file).clone())
    }
}

/// Flushes borrowed batches. They lie below the flushed offset, so no later flush is due for them.
#[mutation(CorruptRangeNotFlushed => Ok(()))]
fn flush_filled(file: &FileRef) -> Result<(), DiskError> {
    file.flush()
}
