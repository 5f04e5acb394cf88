//! Checkpoints keep the coordinator's log short where compaction cannot: until an upgrade of the cluster is finalized,
//! no log is compacted. The live state is appended again, and older records are then deleted.
//!
//! A checkpoint is due when the log exceeds both `MIN_LOG_BYTES` and twice the size of the live state. The checkpoint
//! is appended in pieces, one per batch, between the records that client requests cause. Once it is complete, a replay
//! that starts at its first record restores the whole state (proof in `core/coordinator/src/shard/checkpoint.rs`).
//!
//! Older records are deleted only after the whole checkpoint is committed. So after a crash, the log either still has
//! the older records, or has a complete checkpoint. A replay gives the same state in both cases. A failed append
//! abandons the checkpoint, and the next checkpoint starts from scratch.

use std::ops::Range;

use millrace_coordinator::{CheckpointCursor, Record};
use millrace_types::Offset;

use super::shard::Shard;

/// Logs up to this size are not checkpointed, because replaying them takes only milliseconds.
const MIN_LOG_BYTES: u64 = 4 << 20;

/// Bytes of live state that one batch adds to the checkpoint.
const PIECE_BYTES: usize = 256 << 10;

/// Tracks the log's size, to decide when a checkpoint is due, and the progress of the current checkpoint.
#[derive(Debug)]
pub(super) struct Checkpoint {
    /// Bytes of log since the start of the last checkpoint.
    log_bytes: u64,
    /// `committed` is the number of records committed since the coordinator loaded the log. `next_offset` is the log
    /// offset that follows the last of them.
    committed: u64,
    next_offset: Offset,
    run: Option<Run>,
}

/// A checkpoint in progress.
#[derive(Debug)]
struct Run {
    /// The serial number of the checkpoint's first record. Records are numbered from 0 in the order they were queued
    /// since the coordinator loaded the log.
    ///
    /// `first_offset` is the first record's log offset, once known.
    first: u64,
    first_offset: Option<Offset>,
    /// The position from which the next piece continues; `None` after the last piece.
    cursor: Option<CheckpointCursor>,
    /// The serial number just past the checkpoint's last record.
    end: u64,
    /// The size of the log before the checkpoint, in bytes.
    log_bytes_before: u64,
    /// The token of the call that deletes the records preceding the checkpoint; `None` until this last step begins.
    deletion: Option<u64>,
}

impl Checkpoint {
    /// Creates the checkpoint state for a log that is `log_bytes` long and ends at `log_end`.
    pub(super) fn new(log_bytes: u64, log_end: Offset) -> Self {
        Self { log_bytes, committed: 0, next_offset: log_end, run: None }
    }

    /// If a checkpoint is due or in progress, appends its next piece to `records`.
    ///
    /// `yielded` is the number of records queued since the coordinator loaded the log. It becomes the serial number of
    /// the piece's first record. `live_bytes` is the size of the live state, or `None` if no checkpoint may be written.
    pub(super) fn add_piece(
        &mut self,
        shard: &impl Shard,
        live_bytes: Option<usize>,
        yielded: u64,
        records: &mut Vec<Record>,
    ) {
        let Some(live_bytes) = live_bytes else {
            // Give up an unfinished checkpoint. Its pieces repeat current values, so they do no harm.
            self.run.take_if(|run| run.deletion.is_none());
            return;
        };
        if self.run.is_none() && self.log_bytes > MIN_LOG_BYTES.max(2 * live_bytes as u64) {
            self.run = Some(Run {
                first: yielded,
                first_offset: (yielded == self.committed).then_some(self.next_offset),
                cursor: Some(CheckpointCursor::default()),
                end: yielded,
                log_bytes_before: self.log_bytes,
                deletion: None,
            });
        }
        if let Some(run) = &mut self.run
            && let Some(cursor) = run.cursor.take()
        {
            run.cursor = shard.checkpoint(&cursor, PIECE_BYTES, records);
            run.end = yielded + records.len() as u64;
        }
    }

    /// Records that a batch of `bytes` was sent to the log.
    pub(super) fn note_appended(&mut self, bytes: usize) {
        self.log_bytes += bytes as u64;
    }

    /// Notes that a batch is committed. `records` is the range of the serial numbers of its records (see `Run::first`).
    /// `base_offset` is the log offset of its first record.
    pub(super) fn note_committed(&mut self, records: Range<u64>, base_offset: Offset) {
        let offset_of = |number: u64| base_offset.saturating_add_unsigned(number - records.start);
        if let Some(run) = &mut self.run
            && run.first_offset.is_none()
            && (records.start..=records.end).contains(&run.first)
        {
            run.first_offset = Some(offset_of(run.first));
        }
        self.committed = records.end;
        self.next_offset = offset_of(records.end);
    }

    /// Starts the last step of a checkpoint: returns the offset below which the caller should delete the log.
    ///
    /// `token` is the token that the caller will use for the deletion. Returns `None` if no checkpoint is fully
    /// committed, or if the deletion has already begun.
    pub(super) fn begin_deletion(&mut self, token: u64) -> Option<Offset> {
        let run = self.run.as_mut()?;
        let is_complete = run.cursor.is_none() && run.end <= self.committed && run.deletion.is_none();
        if !is_complete {
            return None;
        }
        let before = run.first_offset?;
        run.deletion = Some(token);
        Some(before)
    }

    /// If `token` is the token of the deletion that completes the checkpoint, ends the checkpoint and returns true.
    ///
    /// A failed deletion needs no retry, because the next checkpoint deletes the same records.
    pub(super) fn end_deletion(&mut self, token: u64) -> bool {
        let Some(run) = self.run.take_if(|run| run.deletion == Some(token)) else { return false };
        self.log_bytes = self.log_bytes.saturating_sub(run.log_bytes_before);
        true
    }
}
