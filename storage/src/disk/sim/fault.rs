//! The faults of the simulated disk.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::disk::DiskError;

/// A kind of call on the disk or on one of its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// `Disk::create`.
    Create,
    /// `Disk::open`.
    Open,
    /// `Disk::list`.
    List,
    /// `Disk::create_dir`.
    CreateDir,
    /// `Disk::rename`.
    Rename,
    /// `Disk::remove_file` and `Disk::remove_dir_all`.
    Remove,
    /// `Disk::sync_dir`.
    SyncDir,
    /// `File::allocate`.
    Allocate,
    /// `File::write_at`.
    Write,
    /// `File::read`.
    Read,
    /// `File::zero`.
    Zero,
    /// `File::truncate`.
    Truncate,
    /// `File::flush`.
    Flush,
    /// `File::warm`.
    Warm,
}

impl Operation {
    /// Whether the call can change what a power loss leaves behind.
    pub(super) fn changes_disk(self) -> bool {
        !matches!(self, Self::Open | Self::List | Self::Read | Self::Warm)
    }

    /// The name of the call in errors of the real disk.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Open => "open",
            Self::List => "list",
            Self::CreateDir => "mkdir",
            Self::Rename => "rename",
            Self::Remove => "remove",
            Self::SyncDir => "fsync",
            Self::Allocate => "fallocate",
            Self::Write => "pwritev",
            Self::Read => "read",
            Self::Zero => "zero",
            Self::Truncate => "ftruncate",
            Self::Flush => "fdatasync",
            Self::Warm => "madvise",
        }
    }
}

/// An injected fault: fails the `nth` call of one operation on a path that contains a given substring. Counting starts
/// when the fault is injected.
///
/// A failed flush writes only some dirty pages but marks all of them clean. It may also fail to persist changes of the
/// file's length, but the next flush persists them. A failed write writes a prefix of its bytes. Any other failed call
/// has no effect.
#[derive(Debug, Clone)]
pub struct Fault {
    pub(super) operation: Operation,
    nth: u64,
    path: String,
    effect: FaultEffect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FaultEffect {
    Io,
    Full,
    NoDescriptor,
}

impl Fault {
    /// Creates a fault that fails the `nth` call of `operation` with an I/O error, on any path. 1 means the next call.
    #[must_use]
    pub fn new(operation: Operation, nth: u64) -> Self {
        Self { operation, nth, path: String::new(), effect: FaultEffect::Io }
    }

    /// Limits the fault to calls whose path contains `text`.
    #[must_use]
    pub fn on(mut self, text: &str) -> Self {
        text.clone_into(&mut self.path);
        self
    }

    /// Makes the call fail as if the disk were full.
    #[must_use]
    pub fn full(mut self) -> Self {
        self.effect = FaultEffect::Full;
        self
    }

    /// Makes the call fail as if the process had no file descriptor left.
    #[must_use]
    pub fn without_descriptors(mut self) -> Self {
        self.effect = FaultEffect::NoDescriptor;
        self
    }

    /// Counts the call if its operation and path match this fault. Returns the injected error on the `nth` match.
    pub(super) fn count(&mut self, operation: Operation, path: &Path) -> Option<DiskError> {
        if self.nth == 0 || self.operation != operation || !path.to_string_lossy().contains(&self.path) {
            return None;
        }
        self.nth -= 1;
        if self.nth > 0 {
            return None;
        }
        Some(match self.effect {
            FaultEffect::Io => failure(operation, path, "injected fault"),
            FaultEffect::Full => DiskError::Full { path: path.to_owned() },
            FaultEffect::NoDescriptor => DiskError::NoDescriptor { path: path.to_owned() },
        })
    }

    pub(super) fn is_spent(&self) -> bool {
        self.nth == 0
    }
}

/// An I/O error of the simulated device.
pub(super) fn failure(operation: Operation, path: &Path, why: &'static str) -> DiskError {
    DiskError::Io { path: path.to_owned(), operation: operation.name(), source: Arc::new(io::Error::other(why)) }
}

/// The faults and limits of a simulated disk. By default nothing fails, space is unlimited, and some dirty pages are
/// written back before they are flushed.
#[derive(Debug, Clone)]
pub struct FaultPlan {
    /// Total number of bytes that can be allocated; `None` for no limit.
    pub capacity: Option<u64>,
    /// Calls that fail.
    pub faults: Vec<Fault>,
    /// After this many calls have modified the disk, the power fails during the next one. That call and all later ones
    /// fail.
    pub power_off_after: Option<u64>,
    /// Percentage of failing flushes of files.
    pub flush_failure_percent: u8,
    /// Percentage of writes after which the kernel writes back one dirty page of the file.
    pub write_back_percent: u8,
    /// Simulated duration of a flush in microseconds; `SimDisk::busy_micros` returns the sum.
    pub flush_micros: u64,
}

impl Default for FaultPlan {
    fn default() -> Self {
        Self {
            capacity: None,
            faults: Vec::new(),
            power_off_after: None,
            flush_failure_percent: 0,
            write_back_percent: 10,
            flush_micros: 0,
        }
    }
}
