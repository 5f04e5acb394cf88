//! Reads and writes a witness's state in the write-ahead log (its hard state). A witness stores nothing else.

use millrace_mutation::mutation;
use millrace_raft::{Configuration, EpochStart, Record, Restored};
use millrace_storage::wal;
use millrace_types::{Offset, TopicPartition};

use crate::hard_state::{HardState, nonce, record as stored_record};

/// Builds the initial Raft state of a witness. Epochs that begin above its persisted log end offset are dropped, since
/// the witness has not reached them yet.
pub(super) fn restored(hard_state: &HardState, first: Configuration) -> Restored {
    let end = remembered_end(hard_state);
    let known = hard_state.epochs.iter().filter(|(epoch, start)| *epoch > 0 && *start <= end);
    let epochs: Vec<EpochStart> = known.map(|known| hard_state.epoch_marker(*known)).collect();
    Restored {
        epoch: hard_state.epoch,
        voted_for: hard_state.voted_for,
        configuration: hard_state.configuration.clone().unwrap_or(first),
        witness: true,
        log_start: hard_state.log_start.min(end),
        log_end: end,
        flushed: end,
        truncated: epochs.len() < hard_state.epochs.len(),
        epochs,
        high_watermark: 0,
        volatile: false,
        recovering: hard_state.recovering,
    }
}

/// The log end offset that the witness has persisted. It denies its vote to a candidate whose log ends earlier in the
/// same epoch.
#[mutation(ForgetWitnessEnd => 0)]
fn remembered_end(hard_state: &HardState) -> Offset {
    hard_state.witness_end.unwrap_or(0)
}

/// Converts a record of the consensus to records of the write-ahead log.
pub(super) fn stored(tp: TopicPartition, record: &Record) -> Vec<wal::Record> {
    let mut stored = match record {
        Record::Truncated { to, epoch } => vec![wal::Record::Truncated { tp, to: *to, epoch: *epoch }],
        Record::Reset { start, below } => {
            let to = *start;
            let offset = *start;
            let begins = [wal::Record::Truncated { tp, to: 0, epoch: 0 }, wal::Record::LogStart { tp, offset }];
            let below = below.map(|EpochStart { epoch, start, .. }| wal::Record::Epoch { tp, epoch, start });
            begins.into_iter().chain(below).chain([wal::Record::WitnessEnd { tp, end: to }]).collect()
        }
        Record::WitnessEnd(end) => vec![wal::Record::WitnessEnd { tp, end: *end }],
        record => stored_record(tp, record).into_iter().collect(),
    };
    stored.extend(nonce(tp, record));
    stored
}
