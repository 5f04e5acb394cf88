//! Closes a gap: corrupt flushed records at which a recovery had to stop (rule W8).
//!
//! The log ends at the gap for now, and all its files stay. Replicas hold the same bytes for an offset and an epoch. So
//! borrowed batches fit exactly into the place of the corrupt ones, and the next recovery goes on behind them. Only
//! corrupt bytes are overwritten, so a crash at any point costs nothing.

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
use crate::recovery::{Checksums, Files, Known, Opened, Recovery, intact_batch, open};
use crate::segment::{FileKind, Home, file_name};

/// The place at which a log goes on.
#[derive(Debug, Clone)]
pub(super) struct Gap {
    known: Known,
    /// The offset of the first batch that is missing.
    next: Offset,
    /// The base offset of the file in which that batch belongs, and its position there.
    place: (Offset, u64),
    /// Whether the files have changed since the log was opened.
    has_written: bool,
}

impl Gap {
    pub(super) fn of(opened: &Opened, known: &Known) -> Option<Box<Self>> {
        let next = opened.recovery.corruption.as_ref()?.offset;
        Some(Box::new(Self { known: known.clone(), next, place: opened.gap_place, has_written: false }))
    }

    fn flushed(&self) -> Offset {
        self.known.flushed.unwrap_or(0)
    }

    fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.known.epochs.iter().rfind(|(_, start)| *start <= offset).map(|(epoch, _)| *epoch)
    }
}

/// The work of a [`GapJob`].
#[derive(Debug)]
pub enum GapWork {
    /// Writes batches of another replica into the gap.
    Fill {
        /// Whole batches, from the first missing offset on.
        records: Bytes,
        /// Whether the last flushed batch may be replaced; see [`GapStep::AtEnd`].
        may_end: bool,
    },
    /// Lets the log begin behind the gap, if all records up to there are deleted.
    PassDeleted,
    /// Gives the corrupt records of one file up, puts fillers in their place, and reports the loss in `set-aside/`.
    GiveUp,
    /// Only finds out whether [`GapWork::GiveUp`] would be refused.
    WeighGivingUp,
    /// Reads intact batches behind the gap for another replica, from this offset on.
    Lend(Offset),
    /// Copies the intact batches behind the gap to `set-aside/`, so that the log can be truncated.
    SetAside,
}

/// The outcome of a [`GapJob`].
#[derive(Debug)]
pub enum GapStep {
    /// The gap is still there, and may have become smaller.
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
    /// The batches to lend, if the first one is intact.
    Lent(Bytes),
    /// The log was recovered again. It may have another gap.
    Reopened(Box<Recovery>),
    /// This file is durable.
    SetAside(SetAside),
}

/// Blocking work on a gap. A log has one such job at a time.
#[derive(Debug)]
pub struct GapJob {
    home: Home,
    config: LogConfig,
    gap: Gap,
    /// The producers whose transactions are open at the gap.
    open_transactions: BTreeSet<ProducerId>,
    work: Option<GapWork>,
    now: Now,
}

/// The result of a [`GapJob`], for [`Log::gap_done`].
#[derive(Debug)]
pub struct GapDone(Box<(Gap, Result<Outcome, LogError>)>);

#[derive(Debug)]
enum Outcome {
    Step(GapStep),
    Opened(Box<Opened>),
}

impl Log {
    /// The offsets from the gap to the flushed offset, if the log has a gap.
    #[must_use]
    pub fn gap(&self) -> Option<std::ops::Range<Offset>> {
        self.gap.as_ref().map(|gap| gap.next..gap.flushed())
    }

    /// Returns a job for `work`, if the log has a gap.
    #[must_use]
    pub fn gap_job(&self, work: GapWork, now: Now) -> Option<GapJob> {
        let mut gap = Gap::clone(self.gap.as_ref()?);
        gap.known.compacted = self.compacted;
        let open_transactions = self.producers.open_transactions().map(|open| open.producer.id).collect();
        Some(GapJob {
            home: self.home.clone(),
            config: self.config.clone(),
            gap,
            open_transactions,
            work: Some(work),
            now,
        })
    }

    /// Applies the result of a job. Views of the log stay valid.
    ///
    /// # Errors
    /// The disk has failed or is full.
    pub fn gap_done(&mut self, GapDone(done): GapDone, now: Now) -> Result<GapStep, LogError> {
        let (gap, outcome) = *done;
        let known = gap.known.clone();
        self.gap = Some(Box::new(gap));
        match outcome? {
            Outcome::Step(step) => Ok(step),
            Outcome::Opened(opened) => self.reopen(*opened, &known, now).map(|found| GapStep::Reopened(found.into())),
        }
    }
}

impl GapJob {
    /// Does the work on the calling thread.
    #[must_use]
    pub fn run(mut self) -> GapDone {
        let outcome = self.step().and_then(|step| match step {
            Some(step) => Ok(Outcome::Step(step)),
            None => open(&self.home, self.home.partition, &self.config, &self.gap.known, Checksums::All, self.now)
                .map(|log| Outcome::Opened(log.into())),
        });
        GapDone(Box::new((self.gap, outcome)))
    }

    /// Returns `None` if the log is to be recovered again.
    fn step(&mut self) -> Result<Option<GapStep>, LogError> {
        let files = Files::list(&self.home)?.unwrap_or_default().lens;
        Ok(match self.work.take() {
            Some(GapWork::Fill { records, may_end }) => self.fill(&records, may_end, &files)?,
            // The other work needs a log that shows its files as they are.
            _ if self.gap.has_written => None,
            Some(GapWork::PassDeleted) => (!self.pass_deleted()?).then_some(GapStep::Open),
            Some(GapWork::GiveUp) => (!self.give_up(&files)?).then_some(GapStep::Kept),
            Some(GapWork::WeighGivingUp) => {
                Some(self.replacement(&files)?.map_or(GapStep::Kept, |_| GapStep::MayGiveUp))
            }
            Some(GapWork::Lend(from)) => Some(GapStep::Lent(self.lend(from, &files)?)),
            Some(GapWork::SetAside) => Some(GapStep::SetAside(self.set_aside(&files)?)),
            None => None,
        })
    }

    fn path(&self, base: Offset) -> PathBuf {
        self.home.dir.join(file_name(base, FileKind::Log))
    }

    /// Returns the header of the first of `records`, if it is the missing batch.
    ///
    /// A lender may have other records at these offsets, so the epoch must be known, also for deleted records. A batch
    /// without records may stand for deleted ones there, unless it has the size of a filler.
    #[mutation(FillGapWithAnyBatch => BatchHeader::parse(records).ok())]
    fn missing(&self, records: &[u8]) -> Option<BatchHeader> {
        let Gap { next, known, .. } = &self.gap;
        intact_batch(records, *next, known).filter(|header| {
            let is_original = header.records > 0 || header.size() == HEADER_LEN;
            is_original
                && header.last_offset() < self.gap.flushed()
                && self.gap.epoch_at(*next) == Some(header.leader_epoch)
        })
    }

    fn fill(
        &mut self,
        records: &Bytes,
        may_end: bool,
        files: &BTreeMap<Offset, u64>,
    ) -> Result<Option<GapStep>, DiskError> {
        let (mut rest, mut step, mut has_passed) = (&records[..], GapStep::Refused, false);
        let mut written: Option<FileRef> = None;
        while let Some(header) = self.missing(rest) {
            let Some((batch, later)) = rest.split_at_checked(header.size()) else { break };
            let file = self.file_for(batch.len() as u64, files, &mut written)?;
            let range = self.gap.place.1..self.gap.place.1 + batch.len() as u64;
            let own = file.copy(range.start.min(file.len())..range.end.min(file.len())).unwrap_or_default();
            if own == batch {
                has_passed = true;
            } else if intact_batch(&own, self.gap.next, &self.gap.known).is_some() {
                break;
            } else if header.last_offset() + 1 == self.gap.flushed() && !may_end {
                step = GapStep::AtEnd;
                break;
            } else {
                self.gap.has_written = true;
                file.allocate(range.end)?;
                // The kernel cannot write a part of a page that it cannot read.
                unreadable_pages(&file, range.clone()).into_iter().try_for_each(|page| file.zero(page))?;
                file.write_at(range.start, &[batch])?;
            }
            (self.gap.next, self.gap.place.1) = (header.last_offset() + 1, range.end);
            (rest, step) = (later, GapStep::Open);
        }
        let Some(file) = written else { return Ok(Some(step)) };
        flush_filled(&file)?;
        self.home.dir.ancestors().try_for_each(|dir| self.home.disk.sync_dir(dir))?;
        // Other replicas may wait for the records behind the gap, and can borrow them only from a reopened log.
        let ends_file = self.gap.next == self.gap.flushed() || files.contains_key(&self.gap.next);
        let is_closed = has_passed || ends_file || self.has_next(&file);
        Ok((matches!(step, GapStep::AtEnd) || !is_closed).then_some(step))
    }

    /// Whether `file` has an intact batch where the log goes on.
    fn has_next(&self, file: &FileRef) -> bool {
        let own = |len: usize| file.copy(self.gap.place.1..self.gap.place.1 + len as u64).ok();
        let header = own(HEADER_LEN).and_then(|bytes| BatchHeader::parse(&bytes).ok());
        let size = header.map(|header| header.size()).filter(|size| self.gap.place.1 + *size as u64 <= file.len());
        size.and_then(own).is_some_and(|batch| intact_batch(&batch, self.gap.next, &self.gap.known).is_some())
    }

    /// Moves on to the file in which the next batch of `size` bytes belongs, and keeps it in `open`.
    fn file_for(
        &mut self,
        size: u64,
        files: &BTreeMap<Offset, u64>,
        open: &mut Option<FileRef>,
    ) -> Result<FileRef, DiskError> {
        let (next, (base, position)) = (self.gap.next, self.gap.place);
        let is_full =
            position >= files.get(&base).copied().unwrap_or(0) && position + size > self.config.segment_limit();
        if base != next && (files.contains_key(&next) || is_full) {
            self.gap.place = (next, 0);
            open.take().iter().try_for_each(flush_filled)?;
        }
        if let Some(file) = open {
            return Ok(file.clone());
        }
        let (disk, path) = (&self.home.disk, self.path(self.gap.place.0));
        let file = match disk.open(&path, 0) {
            Err(error) if error.is_not_found() => {
                self.gap.has_written = true;
                disk.create_dir(&self.home.dir)?;
                disk.create(&path, size, size)?
            }
            file => file?,
        };
        Ok(open.insert(file).clone())
    }
}

/// Flushes borrowed batches. They lie below the flushed offset, so no later flush is due for them.
#[mutation(GapNotFlushed => Ok(()))]
fn flush_filled(file: &FileRef) -> Result<(), DiskError> {
    file.flush()
}
