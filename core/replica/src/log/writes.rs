//! Tracks pending writes to the write-ahead log. They become durable in order, and each write's purpose decides what
//! happens next.

use std::collections::{BTreeMap, VecDeque};

use millrace_raft::Record;
use millrace_storage::wal;
use millrace_storage::{Activity, DiskError};
use millrace_types::Offset;

use super::{LogFailed, LogWriter};
use crate::event::ReplicaEffect;
use crate::hard_state;

/// The purpose of a write.
#[derive(Debug)]
pub(super) enum Purpose {
    /// A write requested by Raft.
    Consensus {
        /// The token that Raft gave to the write.
        token: u64,
        /// Whether the start of an epoch or a configuration is among the records.
        precedes_appends: bool,
    },
    /// The record that completes a truncation. The log ends at `end`.
    Truncated { end: Offset },
    /// The records that precede the truncation of a corrupt log: the recovering flag and the planned truncation.
    TruncateToCorruption,
    /// The records that must be durable before the work on a corrupt range goes on.
    BeforeCorruptRange,
    /// The epochs of the log that the write-ahead log lacked.
    Epochs,
    /// How far the log was compacted from which records are copied next.
    Copied,
    /// The new log start offset.
    LogStart { start: Offset },
    /// The tiered offset and the local start.
    Tiered(wal::TierState),
    /// The local start and the epochs of a log that skips to the tail.
    Skip,
    /// The records that must be durable before compaction swaps segments.
    Swap,
    /// The progress of a pass of compaction that is over.
    PassEnded,
}

/// The kind of a write that has become durable.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Written {
    /// The write that Raft requested with this token.
    Consensus { token: u64 },
    /// The record that completes a truncation: appends go on from `end`.
    Truncated { end: Offset },
    /// The log may now be truncated at the first corrupt record.
    TruncateToCorruption,
    /// The work on the corrupt range may go on.
    BeforeCorruptRange,
    /// The new log start offset.
    LogStart { start: Offset },
    /// The compaction state that copied records need.
    Copied,
    /// The tiered offset and the local start.
    Tiered(wal::TierState),
    /// The log may now skip to the tail.
    Skip,
    /// A write that needs no follow-up.
    Other,
}

/// The writes that are not durable yet, by token.
#[derive(Debug, Default)]
pub(super) struct Writes {
    pending: BTreeMap<u64, Purpose>,
    /// Writes that are not sent to the write-ahead log yet. The first is a truncation record that waits for the running
    /// flush to end, or for records to be set aside. The others wait behind it, to keep the order.
    held: VecDeque<(u64, Vec<wal::Record>)>,
    last_token: u64,
}

impl Writes {
    /// Asks for `records` to be made durable. If `hold` is set, the write is delayed until the next
    /// [`Writes::release`].
    pub(super) fn write(
        &mut self,
        records: Vec<wal::Record>,
        purpose: Purpose,
        hold: bool,
        out: &mut Vec<ReplicaEffect>,
    ) -> u64 {
        self.last_token += 1;
        let token = self.last_token;
        self.pending.insert(token, purpose);
        if hold || !self.held.is_empty() {
            self.held.push_back((token, records));
        } else {
            out.push(ReplicaEffect::WriteWal { token, records });
        }
        token
    }

    fn release(&mut self, out: &mut Vec<ReplicaEffect>) {
        out.extend(self.held.drain(..).map(|(token, records)| ReplicaEffect::WriteWal { token, records }));
    }

    /// Drops the delayed writes in `held` after a disk failure, since nothing may be written after a failed write.
    pub(super) fn drop_held(&mut self) {
        for (token, _) in self.held.drain(..) {
            self.pending.remove(&token);
        }
    }

    pub(super) fn last_tier_state(&self) -> Option<wal::TierState> {
        self.pending.values().rev().find_map(|one| if let Purpose::Tiered(state) = one { Some(*state) } else { None })
    }

    /// The token of the oldest pending write.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.pending.first_key_value().map(|(token, _)| *token)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }
}

impl LogWriter {
    pub(super) fn write(&mut self, records: Vec<wal::Record>, purpose: Purpose, out: &mut Vec<ReplicaEffect>) -> u64 {
        self.writes.write(records, purpose, false, out)
    }

    /// Writes Raft's hard state to the write-ahead log.
    ///
    /// A truncation record is delayed until the running flush of the log ends. Otherwise that flush could later record
    /// a flushed offset above the truncation point.
    ///
    /// `is_starting` is set for Raft's first write after startup. A truncation in that write is only recorded, since
    /// log recovery has already carried it out. `diverged_at` is [`millrace_raft::Raft::diverged_at`].
    pub(crate) fn write_hard_state(
        &mut self,
        token: u64,
        records: &[Record],
        is_starting: bool,
        diverged_at: Option<Offset>,
        out: &mut Vec<ReplicaEffect>,
    ) -> Result<(), LogFailed> {
        let tp = self.log.partition();
        let mut stored: Vec<wal::Record> = Vec::with_capacity(records.len());
        for record in records {
            match record {
                Record::Truncated { to, epoch } if is_starting => {
                    stored.push(wal::Record::Truncated { tp, to: *to, epoch: *epoch });
                }
                Record::Truncated { .. } | Record::Reset { .. } => {
                    stored.extend(self.plan_truncation(record)?);
                    if let Some(from) = diverged_at {
                        self.set_committed_aside(from, out);
                    }
                    self.check_committed_are_kept(record)?;
                }
                Record::Epoch(epoch_marker) => {
                    self.log.push_epoch(epoch_marker.epoch, epoch_marker.start);
                    stored.extend(hard_state::record(tp, record));
                }
                _ => stored.extend(hard_state::record(tp, record)),
            }
            stored.extend(hard_state::nonce(tp, record));
        }
        let hold = self.is_setting_aside() || (self.is_truncating() && self.flushing.is_running());
        let precedes_appends =
            records.iter().any(|record| matches!(record, Record::Epoch(_) | Record::Configuration(_)));
        self.writes.write(stored, Purpose::Consensus { token, precedes_appends }, hold, out);
        Ok(())
    }

    /// Whether a WAL write is pending that must be durable before records of another replica enter the log. Such a
    /// write has the start of an epoch or a configuration, or says how far that replica's log is compacted.
    pub(crate) fn is_writing_before_append(&self) -> bool {
        self.writes
            .pending
            .values()
            .any(|purpose| matches!(purpose, Purpose::Consensus { precedes_appends: true, .. } | Purpose::Copied))
    }

    /// Whether a pending WAL write precedes a swap of segments.
    pub(super) fn is_writing_swap(&self) -> bool {
        self.writes.pending.values().any(|purpose| matches!(purpose, Purpose::Swap))
    }

    /// Whether a new log start offset is being written.
    pub(crate) fn is_writing_log_start(&self) -> bool {
        self.writes.pending.values().any(|purpose| matches!(purpose, Purpose::LogStart { .. }))
    }

    /// Sends the WAL writes that were held back until the last flush ended, unless records are being set aside.
    pub(crate) fn release_writes(&mut self, out: &mut Vec<ReplicaEffect>) {
        if !self.is_setting_aside() && !self.flushing.is_running() {
            self.writes.release(out);
        }
    }

    /// Handles the completion of WAL write `token`, and returns what the write was for. A failure poisons the log.
    pub(crate) fn write_done(&mut self, token: u64, result: Result<(), DiskError>) -> Result<Written, LogFailed> {
        let Some(purpose) = self.writes.pending.remove(&token) else { return Ok(Written::Other) };
        if let Err(error) = result {
            return Err(self.fail(Activity::WriteAheadLog, &error));
        }
        Ok(match purpose {
            Purpose::Consensus { token, .. } => Written::Consensus { token },
            Purpose::Truncated { end } => {
                self.truncating.end();
                Written::Truncated { end }
            }
            Purpose::TruncateToCorruption => Written::TruncateToCorruption,
            Purpose::BeforeCorruptRange => Written::BeforeCorruptRange,
            Purpose::Epochs => {
                self.findings.epochs_written();
                Written::Other
            }
            Purpose::Copied => Written::Copied,
            Purpose::Swap => {
                self.swap_approved();
                Written::Other
            }
            Purpose::Tiered(state) => Written::Tiered(state),
            Purpose::Skip => Written::Skip,
            Purpose::PassEnded => Written::Other,
            Purpose::LogStart { start } => Written::LogStart { start },
        })
    }
}
