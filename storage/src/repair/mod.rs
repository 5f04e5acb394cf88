//! Repairs the files of a stopped broker's logs, for `millrace repair`.

mod segments;
mod set_aside;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use millrace_protocol::RecordIter;
use millrace_types::{Now, TopicPartition};

use crate::config::LogConfig;
use crate::disk::{Disk, DiskError};
use crate::error::LogError;
use crate::layout::partition_dir;
use crate::log::Log;
use crate::recovery::RecoveryInput;
use crate::wal::Record;

pub use segments::LogRepair;
pub use set_aside::repair_set_aside;

/// Recovers a log as a start does, flushes it, and writes its missing index files. Returns the records for the
/// write-ahead log, and whether acknowledged records may be missing at the end.
///
/// # Errors
/// The disk fails, or the log is corrupt.
pub fn recover_log(
    disk: &Arc<dyn Disk>,
    tp: TopicPartition,
    config: &LogConfig,
    known: &RecoveryInput,
    now: Now,
) -> Result<(Vec<Record>, bool), LogError> {
    let (mut log, recovery) = Log::open(disk, &partition_dir(tp), tp, config.clone(), known, now)?;
    if let Some(corruption) = recovery.corruption.iter().chain(&recovery.corrupt_segments).next() {
        return Err(LogError::Layout(corruption.to_string()));
    }
    let mut records = recovery.records;
    if let Some(work) = recovery.flush {
        work.run()?;
        records.push(Record::Flushed { tp, upto: work.upto });
    }
    for job in log.prepare().into_iter().flat_map(|job| job.split().1) {
        log.prepared(job.run());
    }
    Ok((records, recovery.suffix_lost))
}

/// Returns the key of the first intact record of a log, which is empty if the record has none.
///
/// # Errors
/// The disk fails.
pub fn first_key(disk: &dyn Disk, tp: TopicPartition) -> Result<Option<Bytes>, DiskError> {
    for base in segments::bases(disk, tp)? {
        let bytes = segments::read(disk, tp, base)?;
        let mut batches = set_aside::intact_batches(&bytes).filter(|(header, _)| !header.is_control());
        if let Some(record) = batches.find_map(|(_, batch)| RecordIter::new(&batch).ok()?.next()?.ok()) {
            return Ok(Some(Bytes::copy_from_slice(&record.key.unwrap_or_default())));
        }
    }
    Ok(None)
}
