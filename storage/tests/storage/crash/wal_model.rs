//! Models the write-ahead log as a list of records. A power loss keeps the flushed records and some prefix of the rest.

use millrace_storage::RecoveryInput;
use millrace_storage::wal;
use millrace_types::{LeaderEpoch, Offset};

#[derive(Debug, Default, Clone)]
pub(crate) struct WalModel {
    records: Vec<wal::Record>,
    durable: usize,
}

impl WalModel {
    /// Appends to the page cache.
    pub(crate) fn write(&mut self, records: impl IntoIterator<Item = wal::Record>) {
        self.records.extend(records);
    }

    /// Makes everything durable.
    pub(crate) fn flush(&mut self) {
        self.durable = self.records.len();
    }

    /// Simulates a power loss that keeps the durable records and the first `more` unflushed records.
    pub(crate) fn lose_power(&mut self, more: usize) {
        self.records.truncate(self.durable + more);
        // A `Suspect` record marks a failed flush, and a reboot cancels it: the page cache is empty, so all data that
        // reads back is on the disk. The flushed offset stays valid, since none was recorded after the failed flush.
        self.records.retain(|record| !matches!(record, wal::Record::Suspect { .. }));
        self.durable = self.records.len();
    }

    /// Number of records that a power loss may remove.
    pub(crate) fn volatile(&self) -> usize {
        self.records.len() - self.durable
    }

    /// Replays the records into the input for the log's recovery.
    ///
    /// `clean` tells whether the page cache survived. `ignore_truncations` is a deliberate bug: truncations drop no
    /// epochs and are not finished by recovery.
    pub(crate) fn known(&self, clean: bool, ignore_truncations: bool) -> RecoveryInput {
        let mut known = RecoveryInput { clean, ..RecoveryInput::default() };
        for record in &self.records {
            match record {
                wal::Record::Epoch { epoch, start, .. } => push_epoch(&mut known.epochs, *epoch, *start),
                wal::Record::Truncated { to, epoch, .. } => {
                    if !ignore_truncations {
                        known.epochs.retain(|entry| entry.0 <= *epoch && entry.1 <= *to);
                    }
                    known.flushed = known.flushed.map(|flushed| flushed.min(*to));
                    known.suspect = false;
                    known.truncating = None;
                }
                wal::Record::Truncating { to, epoch, .. } => {
                    if !ignore_truncations {
                        known.epochs.retain(|entry| entry.0 <= *epoch && entry.1 <= *to);
                        known.truncating = Some((*to, *epoch));
                    }
                    known.flushed = known.flushed.map(|flushed| flushed.min(*to));
                }
                wal::Record::Suspect { .. } => known.suspect = true,
                wal::Record::Flushed { upto, .. } => known.flushed = Some(known.flushed.unwrap_or(0).max(*upto)),
                wal::Record::LogStart { offset, .. } => {
                    known.log_start = Some(known.log_start.unwrap_or(0).max(*offset))
                }
                _ => {}
            }
        }
        known
    }
}

fn push_epoch(epochs: &mut Vec<(LeaderEpoch, Offset)>, epoch: LeaderEpoch, start: Offset) {
    if epochs.last().is_none_or(|last| last.0 < epoch) {
        epochs.push((epoch, start));
    }
}
