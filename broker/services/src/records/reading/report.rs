//! The parts of an answer that tell how far reading has come.

use std::collections::BTreeMap;

use millrace_types::Offset;
use serde::Serialize;
use utoipa::ToSchema;

/// The reason for each partition that could not be read.
pub(crate) type Reasons = BTreeMap<i32, String>;

/// Why a search has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stopped {
    /// Every partition that can be reached is read.
    End,
    /// It has found `limit` records.
    Limit,
    /// The next record would make the answer too large.
    AnswerBytes,
    /// It has unpacked as many bytes as one request may.
    ReadBytes,
    /// Its time is over.
    Time,
}

/// A partition that could not be read.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct UnreachablePartition {
    /// The partition index.
    partition: i32,
    /// The cause, for people.
    reason: String,
}

impl UnreachablePartition {
    pub(crate) fn list(reasons: Reasons) -> Vec<Self> {
        reasons.into_iter().map(|(partition, reason)| Self { partition, reason }).collect()
    }
}

/// Offsets that were passed over.
#[derive(Debug, PartialEq, Eq, Serialize, ToSchema)]
pub(crate) struct SkippedOffsets {
    /// The partition index.
    pub(super) partition: i32,
    /// The first offset.
    #[schema(value_type = i64)]
    pub(super) from: Offset,
    /// The offset after the last.
    #[schema(value_type = i64)]
    pub(super) to: Offset,
    /// The cause, for people.
    pub(crate) reason: String,
}
