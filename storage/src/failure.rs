//! Every way in which a replica or witness fails on its disk, and which of them pass (rule R28).
//!
//! A failure is *lasting* if the kernel may have dropped written bytes, or if no recovery can get past it. Any other
//! failure is *passing*: it leaves the files as a crash of the process would, so the log can be opened again.

use std::fmt;
use std::io::ErrorKind;

use millrace_mutation::mutation;

use crate::disk::DiskError;
use crate::error::LogError;

/// The work during which a replica or witness has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// The recovery of the log: at a start, at its creation, or at a reopening.
    Opening,
    /// Creating or opening the file for an append.
    OpenForAppend,
    /// A write of records.
    Append,
    /// Opening a file with records that are to be flushed.
    OpenForFlush,
    /// A flush of records, in their file or at a checkpoint of the shared journal.
    Flush,
    /// A write of hard state.
    WriteAheadLog,
    /// A truncation or reset of the log.
    Truncation,
    /// The renames of a swap of segments.
    Swap,
    /// The repair of corrupt records.
    Repair,
    /// A read of the aborted transactions in an index file.
    AbortIndex,
}

impl Activity {
    /// All values.
    pub const ALL: [Self; 10] = [
        Self::Opening,
        Self::OpenForAppend,
        Self::Append,
        Self::OpenForFlush,
        Self::Flush,
        Self::WriteAheadLog,
        Self::Truncation,
        Self::Swap,
        Self::Repair,
        Self::AbortIndex,
    ];

    const fn text(self) -> &'static str {
        match self {
            Self::Opening => "the log cannot be opened",
            Self::OpenForAppend => "a segment cannot be created or opened",
            Self::Append => "a write failed",
            Self::OpenForFlush => "a file cannot be opened for its flush",
            Self::Flush => "a flush failed",
            Self::WriteAheadLog => "the write-ahead log cannot be written",
            Self::Truncation => "a truncation failed",
            Self::Swap => "a swap of segments failed",
            Self::Repair => "a repair failed",
            Self::AbortIndex => "an index of aborted transactions cannot be read",
        }
    }
}

/// The cause for which a replica or witness is offline.
#[derive(Debug, Clone)]
pub struct Failure {
    /// The work that has failed.
    pub activity: Activity,
    /// Its error.
    pub error: LogError,
}

impl Failure {
    /// The failure of `activity` with `error`.
    pub fn new(activity: Activity, error: impl Into<LogError>) -> Self {
        Self { activity, error: error.into() }
    }

    /// Whether the replica or witness opens again by itself. Otherwise it stays offline until the process restarts.
    #[must_use]
    #[mutation(ReopenAfterFailedFlush => true)]
    #[mutation(NeverReopen => false)]
    pub fn is_passing(&self) -> bool {
        let disk = match &self.error {
            LogError::Disk(error) => error,
            // A recovery reads the files anew. Other work meets these errors only through a bug.
            LogError::OutOfRange { .. } | LogError::Layout(_) | LogError::Corrupt(_) => {
                return self.activity == Activity::Opening;
            }
        };
        match self.activity {
            Activity::Append | Activity::Flush => false,
            // A full disk leaves the write-ahead log as it was. Any other error closes it for all partitions.
            Activity::WriteAheadLog => disk.is_full(),
            Activity::Opening
            | Activity::OpenForAppend
            | Activity::OpenForFlush
            | Activity::Truncation
            | Activity::Swap
            | Activity::Repair
            | Activity::AbortIndex => can_pass(disk),
        }
    }
}

/// Whether work that has met `error` may be done again in this process.
fn can_pass(error: &DiskError) -> bool {
    match error {
        DiskError::NoDescriptor { .. }
        | DiskError::Full { .. }
        | DiskError::NotFound { .. }
        | DiskError::Exists { .. }
        | DiskError::OutOfRange { .. } => true,
        DiskError::Poisoned { .. } => false,
        DiskError::Io { operation, source, .. } => match source.kind() {
            // A file that recovery cannot do without is corrupt.
            ErrorKind::InvalidData => false,
            // The call was refused before it changed anything.
            ErrorKind::PermissionDenied => true,
            _ => !matches!(*operation, "fdatasync" | "fsync" | "pwritev" | "zero" | "fallocate" | "ftruncate"),
        },
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.activity.text(), self.error)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use rustix::io::Errno;

    use super::*;

    #[test]
    fn every_activity_and_error_has_its_class() {
        let error = |operation, errno: Errno| DiskError::io(Path::new("file"), operation, errno.into());
        let harmless = [
            error("open", Errno::MFILE),
            error("fsync", Errno::NFILE),
            error("mmap", Errno::NOMEM),
            error("open", Errno::ACCESS),
            error("fsync", Errno::ACCESS),
            error("open", Errno::IO),
            error("pread", Errno::IO),
            error("rename", Errno::IO),
            error("open", Errno::NOENT),
            error("fallocate", Errno::NOSPC),
        ];
        let harmful = [
            error("fdatasync", Errno::IO),
            error("fsync", Errno::IO),
            error("pwritev", Errno::IO),
            error("fallocate", Errno::ROFS),
            DiskError::io(Path::new("note"), "read", ErrorKind::InvalidData.into()),
            DiskError::Poisoned { path: "file".into(), cause: Box::new(error("fdatasync", Errno::NOSPC)) },
        ];
        for activity in Activity::ALL {
            for error in &harmless {
                let passes = match activity {
                    Activity::Append | Activity::Flush => false,
                    Activity::WriteAheadLog => error.is_full(),
                    _ => true,
                };
                assert_eq!(Failure::new(activity, error.clone()).is_passing(), passes, "{activity:?}: {error}");
            }
            for error in &harmful {
                assert!(!Failure::new(activity, error.clone()).is_passing(), "{activity:?}: {error}");
            }
        }
    }
}
