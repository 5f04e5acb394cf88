//! Appends batches to a log.
//!
//! The offset and epoch are set in a copy of the batch header, so the payload is not copied. One vectored write stores
//! header and payload, and then the in-memory state is updated.
//!
//! The log first compares the sequence with the producer's last five batches. A repeated batch is not written, and its
//! answer waits for the first append.

mod at_offsets;

use std::ops::Range;

use bytes::Bytes;
use millrace_protocol::{BatchError, BatchHeader, CRC_START, HEADER_LEN, ValidBatches};
use millrace_types::{LeaderEpoch, Now, Offset, Timestamp, VerificationToken};

use super::Log;
use crate::config::LogConfig;
use crate::corruption::Corruption;
use crate::disk::{DiskError, File};
use crate::error::AppendError;
use crate::failure::Activity;
use crate::producer_state::{ProducerLimits, Sequence};
use crate::segment::{Content, Segment};

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// The timestamp that the leader has assigned, or -1 if the topic uses `CreateTime`.
    pub log_append_time: Timestamp,
    /// Whether the batch was in the log already; the offsets are those of the first append.
    pub duplicate: bool,
}

impl Appended {
    /// The offsets of the records.
    #[must_use]
    pub const fn offsets(&self) -> Range<Offset> {
        self.base_offset..self.last_offset + 1
    }
}

impl Log {
    /// Appends a producer's batch as the leader of `epoch`. Assigns the offsets and the epoch, and sets the timestamp
    /// if the topic uses LogAppendTime. The batch is appended completely or not at all.
    ///
    /// # Errors
    /// See [`AppendError`]. After [`AppendError::Full`] the log is as before.
    pub fn append(&mut self, batches: ValidBatches, epoch: LeaderEpoch, now: Now) -> Result<Appended, AppendError> {
        self.append_verified(batches, None, epoch, now)
    }

    /// As [`Log::append`]. A batch that begins a transaction needs `token`, which must have been taken before the
    /// coordinator confirmed the transaction.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn append_verified(
        &mut self,
        batches: ValidBatches,
        token: Option<VerificationToken>,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Appended, AppendError> {
        self.check_leads(epoch)?;
        let size = batches.size() as u64;
        let limit = self.config.segment_limit();
        if size > limit {
            return Err(AppendError::RecordListTooLarge { size, limit });
        }
        let token = token.filter(|token| token.leader_epoch == epoch);
        let header = batches.header();
        match self.producers.check(header, token, self.config.max_producers) {
            Ok(Sequence::Duplicate { base_offset, last_offset, timestamp }) => {
                let log_append_time = if batches.is_stamped() { timestamp } else { -1 };
                Ok(Appended { base_offset, last_offset, log_append_time, duplicate: true })
            }
            Ok(Sequence::Due) if self.producers.last_offset(header.producer_id).is_none() => {
                self.append_first(batches, epoch, now)
            }
            Ok(Sequence::Due) => self.append_checked(batches, epoch, now),
            Err(AppendError::OutOfOrderSequence { .. })
                if self.producers.has_forgotten_sequence(header, token, ProducerLimits::of(&self.config)) =>
            {
                self.append_first(batches, epoch, now)
            }
            Err(error) => Err(error),
        }
    }

    /// Appends a batch whose sequence the log cannot check.
    fn append_first(&mut self, batches: ValidBatches, epoch: LeaderEpoch, now: Now) -> Result<Appended, AppendError> {
        if self.may_be_lost_retry(batches.header(), now.instant) {
            return Err(AppendError::LostProducer(batches.header().producer_id));
        }
        if batches.is_pipelined() {
            return Err(AppendError::Overtaking(batches.header().producer_id));
        }
        self.append_checked(batches, epoch, now)
    }

    /// Whether a batch outside of a transaction continues the sequence of its producer, and repeats no earlier batch.
    #[must_use]
    pub fn is_next_in_sequence(&self, batches: &ValidBatches) -> bool {
        let header = batches.header();
        (!batches.is_pipelined() || self.producers.last_offset(header.producer_id).is_some())
            && matches!(self.producers.check(header, None, self.config.max_producers), Ok(Sequence::Due))
    }

    /// Whether a batch repeats one that the log has.
    #[must_use]
    pub fn is_repeated(&self, batches: &ValidBatches) -> bool {
        let checked = self.producers.check(batches.header(), None, self.config.max_producers);
        matches!(checked, Ok(Sequence::Duplicate { .. }) | Err(AppendError::DuplicateSequence { .. }))
    }

    /// Checks that the log takes writes, and has no leader epoch after `epoch`.
    pub(super) fn check_leads(&self, epoch: LeaderEpoch) -> Result<(), AppendError> {
        self.check_writable()?;
        if epoch < self.latest_epoch {
            return Err(AppendError::FencedEpoch { epoch, current: self.latest_epoch });
        }
        Ok(())
    }

    /// Appends a batch that the producer state allows.
    pub(super) fn append_checked(
        &mut self,
        mut batches: ValidBatches,
        epoch: LeaderEpoch,
        now: Now,
    ) -> Result<Appended, AppendError> {
        let size = batches.size() as u64;
        // Set the append time first: `make_room` uses it to decide whether the segment is old enough to roll.
        batches.stamp(now.wall);
        let room = self.ahead.room.clone();
        let _held = room.lock();
        self.make_room(batches.header(), size, now)?;
        let base_offset = self.log_end();
        let header = BatchHeader { base_offset, leader_epoch: epoch, ..*batches.header() };
        self.write(&[&header.to_bytes(), batches.payload()], size, now)?;
        self.publish_appended(&header, batches.payload(), now);
        let log_append_time = if batches.is_stamped() { now.wall } else { -1 };
        Ok(Appended { base_offset, last_offset: header.last_offset(), log_append_time, duplicate: false })
    }

    /// Appends batches fetched from the leader, keeping their offsets and epochs. If a batch fails, the earlier batches
    /// stay in the log. In an empty log, the first batch may straddle the log start offset; its records below that
    /// offset are not read.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub fn append_replicated(&mut self, batches: &Bytes, now: Now) -> Result<Appended, AppendError> {
        self.check_writable()?;
        let checked = self.check_replicated(batches)?;
        let base_offset = self.log_end();
        let Some((first, _)) = checked.first() else { return Err(BatchError::Empty.into()) };
        if first.base_offset < base_offset {
            self.begin_at(first.base_offset, now);
        }
        let room = self.ahead.room.clone();
        let _held = room.lock();
        let limit = self.config.segment_limit();
        // A few fillers can span more offsets than a segment may have.
        let span = checked.last().map_or(0, |(last, _)| last.last_offset()) - self.active.base();
        let fits_one_write = batches.len() as u64 <= limit && span <= i64::from(i32::MAX);
        if fits_one_write {
            self.make_room(first, batches.len() as u64, now)?;
            self.write(&[batches], batches.len() as u64, now)?;
        }
        let mut last_offset = base_offset - 1;
        for (header, batch) in &checked {
            let size = batch.len() as u64;
            if !fits_one_write {
                self.make_room(header, size, now)?;
                self.write(&[batch], size, now)?;
            }
            self.publish_appended(header, batch.get(HEADER_LEN..).unwrap_or_default(), now);
            last_offset = header.last_offset();
        }
        Ok(Appended { base_offset, last_offset, log_append_time: -1, duplicate: false })
    }

    /// Splits `batches` into single batches and validates them. Each must be intact and continue the log without a gap,
    /// and leader epochs must not decrease.
    fn check_replicated(&self, batches: &Bytes) -> Result<Vec<(BatchHeader, Bytes)>, AppendError> {
        let mut rest = batches.clone();
        let mut checked = Vec::new();
        let mut due: Offset = self.log_end();
        let mut epoch: LeaderEpoch = self.latest_epoch;
        // Limit the batch size by the file format, not by `segment.bytes`: the leader may have accepted the batch under
        // a larger setting, and a follower must store it anyway.
        let limit = LogConfig::SEGMENT_MAX;
        while !rest.is_empty() {
            let header = BatchHeader::parse(&rest).map_err(BatchError::from)?;
            let size = header.size();
            let available = rest.len();
            if size > available {
                return Err(BatchError::Truncated { size, available }.into());
            }
            let batch = rest.split_to(size);
            if !header.is_checksum_valid(&batch) {
                let actual = millrace_protocol::crc32c(batch.get(CRC_START..).unwrap_or_default());
                return Err(BatchError::Crc { expected: header.crc, actual }.into());
            }
            let is_first = checked.is_empty() && self.log_start() == self.log_end();
            let holds_start = is_first && header.base_offset < due && header.last_offset() >= due;
            if (header.base_offset != due && !holds_start) || header.last_offset_delta < 0 {
                return Err(AppendError::NotContiguous { offset: header.base_offset, log_end: due });
            }
            if header.leader_epoch < epoch {
                return Err(AppendError::FencedEpoch { epoch: header.leader_epoch, current: epoch });
            }
            if size as u64 > limit {
                return Err(AppendError::RecordListTooLarge { size: size as u64, limit });
            }
            due = header.last_offset() + 1;
            epoch = header.leader_epoch;
            checked.push((header, batch));
        }
        Ok(checked)
    }

    /// Gives an empty log a first segment at offset `base`. This is needed when the first fetched batch begins below
    /// the log start offset.
    fn begin_at(&mut self, base: Offset, now: Now) {
        let content = Content::new(base, self.config.index_interval_bytes);
        self.active = Segment::new(&self.home, content, self.config.segment_limit(), false, now.wall);
        self.published.set_segments(vec![self.active.clone()]);
    }

    fn check_writable(&self) -> Result<(), AppendError> {
        if let Some(cause) = self.poison.cause() {
            return Err(AppendError::Poisoned(cause.clone()));
        }
        match &*self.published.corruption.load() {
            Some(corruption) => Err(AppendError::Corrupt(Box::new(Corruption::clone(corruption)))),
            None => Ok(()),
        }
    }

    /// Writes `size` bytes after the last batch, into allocated space. A failed write leaves unknown contents in the
    /// page cache, so the log then refuses all writes (it is poisoned).
    fn write(&mut self, parts: &[&[u8]], size: u64, now: Now) -> Result<(), AppendError> {
        let position = self.active.used();
        let file = self.active.buffered_file().map_err(AppendError::disk)?;
        let limit = self.config.journal_limit();
        let buffers = self.home.journal.buffers().filter(|all| size <= limit as u64 && all.is_busy(now.instant));
        let written = match buffers {
            Some(buffers) => file.append(position, parts, buffers, (self.partition, self.active.base())),
            None => file.write_at(position, parts).map(|()| None),
        };
        match written {
            Ok(buffered) => {
                self.flush.wrote(&self.active, self.log_end(), parts, buffered, limit);
                Ok(())
            }
            Err(error) => Err(self.write_failed(&*file, position..position + size, error)),
        }
    }

    /// Handles the failed write of `range`, and returns the error of the append.
    ///
    /// The log stays usable in two cases: the file could not be opened, or the disk was full and nothing of the write
    /// remains. If the disk is too full even to zero a partial write, the log is opened again once there is space.
    #[cold]
    fn write_failed(&self, file: &dyn File, range: Range<u64>, error: DiskError) -> AppendError {
        if matches!(error, DiskError::NoDescriptor { .. } | DiskError::Io { operation: "open", .. }) {
            // The file could not be opened again, so nothing was written.
            return AppendError::Storage(error);
        }
        if !error.is_full() {
            self.poison.fail(Activity::Append, &error);
            return AppendError::Storage(error);
        }
        match undo(file, range) {
            Ok(()) => AppendError::Full(error),
            Err(failed) => {
                self.poison.fail(if failed.is_full() { Activity::Truncation } else { Activity::Append }, &failed);
                AppendError::Storage(as_failure(failed))
            }
        }
    }

    /// Updates the state in memory for a written batch and publishes the new log end offset.
    fn publish_appended(&mut self, header: &BatchHeader, payload: &[u8], now: Now) {
        self.active.add_batch(header);
        self.published.add_size(header.size() as u64);
        self.ahead.pace.appended(header.size() as u64, now.instant);
        self.points.appended(header.size() as u64, now.instant);
        self.upkeep.appended(now.instant);
        self.add_epoch(header.leader_epoch, header.base_offset);
        if let Some(transition) = self.producers.apply(header, payload, ProducerLimits::of(&self.config)) {
            self.publish_transition(header, transition);
        } else if header.is_transactional() {
            self.published.unstable.extend(header.producer_id, header.base_offset);
        }
        self.flush.appended(&self.active, now.instant);
        self.published.set_end(header.last_offset() + 1);
    }
}

/// Removes the part of a refused write that has reached `range`. On a filesystem that copies on write, zeros need space
/// too. A write proceeds from the front, and no header is all zeros, so a blank header shows that none are needed.
fn undo(file: &dyn File, range: Range<u64>) -> Result<(), DiskError> {
    let header = file.copy(range.start..range.start + HEADER_LEN as u64);
    if header.is_ok_and(|header| header.iter().all(|byte| *byte == 0)) { Ok(()) } else { file.zero(range) }
}

/// Turns `DiskError::Full` into an I/O error. The write went into space that was already allocated, so "no space left"
/// counts as a device failure.
fn as_failure(error: DiskError) -> DiskError {
    match error {
        DiskError::Full { path } => {
            DiskError::io(&path, "write into allocated space", std::io::Error::other("no space left"))
        }
        other => other,
    }
}
