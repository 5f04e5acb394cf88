//! The invariants that every build checks (rule R27). Each check takes constant time and allocates nothing.
//!
//! A violation stops a replica in production, so these invariants hold after every kind of recovery too. Stricter ones
//! belong in [`Raft::check`](crate::Raft::check).
//!
//! The consensus checks the offsets and epochs in its own state, and a replica with records also checks those of its
//! stored log. Witnesses and the partitions of coordinators run the same consensus, so they are checked too. A
//! truncation, a reset or a skip to the tail of a tiered log is exempt from the invariants about the log start, the
//! stored end, and the offsets and epochs of the log that never fall. A leader that has deleted beyond a follower's log
//! may order a truncation below its high watermark.
//!
//! The two invariants about truncations are checked before the truncation's WAL record is written, so that a wrong
//! truncation destroys nothing. The last stable offset needs no check, since it is computed between the log start and
//! the high watermark. The log itself refuses a batch that does not continue it.
//!
//! A reset (R6) may drop committed records after a forced configuration, an unclean recovery or a restored disk, and
//! also because the leader has deleted or compacted them. In the simulator and in seeded tests, any violation fails the
//! run.

use std::fmt;

use millrace_types::{LeaderEpoch, Offset};

/// An invariant whose violation stops the replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// Only committed records are deleted. The last stable offset is computed between these two offsets.
    StartBelowHighWatermark,
    /// The high watermark covers only records of the log.
    HighWatermarkBelowEnd,
    /// The flushed offset covers only records of the log.
    FlushedBelowEnd,
    /// An append continues the log at its end, and only a truncation lowers that end.
    EndNeverFalls,
    /// Only a truncation lowers the high watermark.
    HighWatermarkNeverFalls,
    /// The epoch of the hard state never falls.
    EpochNeverFalls,
    /// Only a truncation lowers the last epoch of the log.
    LogEpochNeverFalls,
    /// The log has no epoch that the replica has not entered.
    LogEpochBelowEpoch,
    /// The consensus counts only records that the stored log has.
    CountedRecordsAreStored,
    /// A leader never orders a truncation below a high watermark that it has sent itself.
    LeaderKeepsCommit,
    /// Committed records are set aside before a truncation removes them (rule R23).
    TruncationKeepsCommit,
}

impl Invariant {
    /// Every invariant.
    pub const ALL: [Self; 11] = [
        Self::StartBelowHighWatermark,
        Self::HighWatermarkBelowEnd,
        Self::FlushedBelowEnd,
        Self::EndNeverFalls,
        Self::HighWatermarkNeverFalls,
        Self::EpochNeverFalls,
        Self::LogEpochNeverFalls,
        Self::LogEpochBelowEpoch,
        Self::CountedRecordsAreStored,
        Self::LeaderKeepsCommit,
        Self::TruncationKeepsCommit,
    ];

    /// The invariant as operators read it.
    #[must_use]
    pub const fn formula(self) -> &'static str {
        match self {
            Self::StartBelowHighWatermark => "log start <= high watermark",
            Self::HighWatermarkBelowEnd => "high watermark <= log end",
            Self::FlushedBelowEnd => "flushed <= log end",
            Self::EndNeverFalls => "previous log end <= log end",
            Self::HighWatermarkNeverFalls => "previous high watermark <= high watermark",
            Self::EpochNeverFalls => "previous epoch <= epoch",
            Self::LogEpochNeverFalls => "previous log epoch <= log epoch",
            Self::LogEpochBelowEpoch => "log epoch <= epoch",
            Self::CountedRecordsAreStored => "counted log end <= stored log end",
            Self::LeaderKeepsCommit => "leader's high watermark <= truncation offset",
            Self::TruncationKeepsCommit => "committed offset <= truncation offset",
        }
    }

    /// Checks the two sides of the formula.
    ///
    /// # Errors
    /// Returns the violation if `left > right`.
    pub fn require<T: Into<i64>>(self, left: T, right: T) -> Result<(), InvariantViolation> {
        let left = left.into();
        let right = right.into();
        if left <= right { Ok(()) } else { Err(InvariantViolation { invariant: self, left, right }) }
    }
}

/// An invariant that does not hold, with the values of both sides of its formula.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvariantViolation {
    /// The invariant.
    pub invariant: Invariant,
    /// The value that must not be the greater one.
    pub left: i64,
    /// Its bound.
    pub right: i64,
}

impl fmt::Display for InvariantViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} > {})", self.invariant.formula(), self.left, self.right)
    }
}

/// The offsets and epochs of a log between two events. The consensus checks its own, and a replica those of the stored
/// log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogState {
    /// The log start offset.
    pub start: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The end of the flushed records.
    pub flushed: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The last epoch of the log.
    pub log_epoch: LeaderEpoch,
    /// The epoch of the hard state.
    pub epoch: LeaderEpoch,
    /// Whether a truncation, a reset or a skip to the tail is under way.
    pub is_truncating: bool,
}

impl LogState {
    /// Checks this state, and the step that led to it from `before`.
    ///
    /// # Errors
    /// Returns the first violation.
    pub fn check(&self, before: &Self) -> Result<(), InvariantViolation> {
        Invariant::HighWatermarkBelowEnd.require(self.high_watermark, self.end)?;
        Invariant::FlushedBelowEnd.require(self.flushed, self.end)?;
        Invariant::EpochNeverFalls.require(before.epoch, self.epoch)?;
        Invariant::LogEpochBelowEpoch.require(self.log_epoch, self.epoch)?;
        // A reset below the log start lowers the high watermark at once, and the log start only when it is durable.
        if before.is_truncating || self.is_truncating {
            return Ok(());
        }
        Invariant::StartBelowHighWatermark.require(self.start, self.high_watermark)?;
        Invariant::EndNeverFalls.require(before.end, self.end)?;
        Invariant::HighWatermarkNeverFalls.require(before.high_watermark, self.high_watermark)?;
        Invariant::LogEpochNeverFalls.require(before.log_epoch, self.log_epoch)
    }
}
