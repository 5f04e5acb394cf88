//! Checks a log without modifying it: reads all of its files, and runs recovery on a disk that keeps changes in memory.

mod aborted;
mod files;
mod judge;
mod segment;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_types::{Now, Offset, TopicPartition};

use crate::config::LogConfig;
use crate::disk::Disk;
use crate::error::LogError;
use crate::log::Log;
use crate::recovery::RecoveryInput;
use crate::swap::{NOTE, finish_interrupted};
use files::{Files, judge_start_snapshot};

/// How bad a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Recovery fixes the problem at the next startup.
    Recovery,
    /// Durable data is missing or changed. Recovery at startup cannot restore it.
    Corruption,
}

/// A problem found by the check. Anything that a clean stop would not have left in the files counts as a problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// How serious the problem is.
    pub severity: Severity,
    /// The file, relative to the data directory.
    pub file: PathBuf,
    /// Position in the file, in bytes.
    pub position: Option<u64>,
    /// The first affected offset.
    pub offset: Option<Offset>,
    /// Description of the error.
    pub what: String,
    /// Describes how the broker will handle the problem at its next startup.
    pub next_start: String,
}

/// The result of the check of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogCheck {
    /// The log start offset after a recovery.
    pub start: Offset,
    /// The log end offset after a recovery.
    pub end: Offset,
    /// Number of segments that were read.
    pub segments: usize,
    /// Total size in bytes of the batches whose checksums match.
    pub bytes: u64,
    /// The findings, grouped by kind of file and sorted by file name.
    pub findings: Vec<Finding>,
    /// Whether a corrupt snapshot was the only trace of the producers below the first segment.
    pub forgets_producers: bool,
}

/// Reads every file of the log in `dir`, runs recovery, and returns the findings.
///
/// Recovery writes, so `disk` should be an overlay that keeps the changes in memory, such as the disk of
/// [`DataDir::inspect`](crate::DataDir::inspect). `known` is the log's state from the write-ahead log, such as its
/// flushed offset, which the broker would pass to recovery at startup.
///
/// # Errors
/// The disk fails.
pub fn check_log(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    tp: TopicPartition,
    config: &LogConfig,
    known: &RecoveryInput,
    now: Now,
) -> Result<LogCheck, LogError> {
    let home = config.home(disk, dir, tp);
    let was_interrupted = finish_interrupted(&home, known.compacted, known.local_start())?;
    let files = Files::list(disk, dir)?;
    let segments = files.scan(disk, dir, known.local_start())?;
    let start_snapshot = judge_start_snapshot(disk, dir, known.local_start())?;
    let start_snapshot = if known.tier.local_start > 0 { start_snapshot } else { None };
    let (log, recovery) = Log::open(disk, dir, tp, config.clone(), known, now)?;
    let mut check = LogCheck {
        start: log.log_start(),
        end: log.log_end(),
        segments: segments.len(),
        bytes: segments.iter().map(|segment| segment.position).sum(),
        findings: Vec::from_iter(start_snapshot),
        forgets_producers: false,
    };
    check.findings.extend(was_interrupted.then(|| Finding {
        severity: Severity::Recovery,
        file: dir.join(NOTE),
        position: None,
        offset: None,
        what: "the replacement of segments by compacted ones was interrupted".to_owned(),
        next_start: "finishes it, which loses no record".to_owned(),
    }));
    judge::recovery(&mut check, dir, known, &recovery);
    judge::segments(&mut check, known, &recovery, &segments);
    files.judge(disk, dir, &mut check)?;
    Ok(check)
}

#[cfg(test)]
mod tests;
