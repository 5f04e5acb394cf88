//! The reasons for which a leader refuses a conditional append or a read by key.

use std::fmt;

use bytes::Bytes;
use millrace_types::{ErrorCode, Offset};
use thiserror::Error;

use super::{ABSENT, EXPECTED_KEY_OFFSET, EXPECTED_OFFSET, FENCE};
use crate::varint::{put_varint, take_varint};

/// A kind of condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// The offset of the record.
    Offset = 0,
    /// The offset of the key's last record.
    KeyOffset = 1,
    /// The token of a lock.
    Fence = 2,
}

/// The first condition of a batch that does not hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unmet {
    /// The index of the record in its batch, from 0.
    pub record: i32,
    /// The kind of condition.
    pub condition: Condition,
    /// The offset or token that the record names.
    pub expected: Offset,
    /// The offset or token in the log, or [`ABSENT`].
    pub found: Offset,
}

/// A refusal. Nothing was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// A condition does not hold.
    #[error("{0}")]
    Unmet(Unmet),
    /// The topic lacks the setting.
    #[error("the topic needs conditional.append.enable=true")]
    NotEnabled,
    /// The replicas keep no keys.
    #[error(
        "a topic with remote.storage.enable or conditional.append.max.bytes=0 keeps no keys, and checks only offsets"
    )]
    NoKeys,
    /// The replicas keep no values.
    #[error("a key-value store needs cleanup.policy=compact")]
    NotCompacted,
    /// The batch would make the keys exceed this limit.
    #[error("the partition's keys would exceed conditional.append.max.bytes={0}: delete keys, or raise the limit")]
    Full(u64),
    /// The log has more keys than this limit allows.
    #[error("the keys in the log exceed conditional.append.max.bytes={0}: raise it, or set 0 to check only offsets")]
    TooManyKeys(u64),
    /// The log cannot be read at this offset.
    #[error(
        "the partition's keys are unknown, because its log cannot be read at offset {0}: unless another replica repairs \
         it, stop the broker and run `millrace repair DIR`"
    )]
    Unreadable(Offset),
    /// The batch would make the keys of the topic's owner exceed their part of the broker's memory.
    #[error(
        "the broker's pool `keys` has no room for the topic's owner: delete keys, or raise memory.budget.bytes or \
         conditional.append.total.bytes"
    )]
    NoMemory,
}

impl Refusal {
    /// The error code for the client.
    #[must_use]
    pub const fn error_code(&self) -> ErrorCode {
        match self {
            Self::Unmet(_) => ErrorCode::InvalidRecord,
            Self::Unreadable(_) => ErrorCode::KafkaStorageError,
            Self::NotEnabled
            | Self::NoKeys
            | Self::NotCompacted
            | Self::Full(_)
            | Self::TooManyKeys(_)
            | Self::NoMemory => ErrorCode::PolicyViolation,
        }
    }
}

impl Unmet {
    /// Returns the content of the tagged field.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for number in [self.record.into(), self.condition as i64, self.expected, self.found] {
            put_varint(&mut out, number);
        }
        out.into()
    }

    /// Reads the tagged field; `None` if it is malformed.
    #[must_use]
    pub fn decode(mut field: &[u8]) -> Option<Self> {
        let mut number = || take_varint(&mut field).ok();
        let record = number()?.try_into().ok()?;
        let code = number()?;
        let all = [Condition::Offset, Condition::KeyOffset, Condition::Fence];
        let condition = all.into_iter().find(|condition| *condition as i64 == code)?;
        Some(Self { record, condition, expected: number()?, found: number()? })
    }
}

impl fmt::Display for Unmet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { record, condition, expected, found } = *self;
        let (name, fact) = match (condition, found) {
            (Condition::Offset, _) => (EXPECTED_OFFSET, format!("it would get offset {found}")),
            (Condition::KeyOffset, ABSENT) => (EXPECTED_KEY_OFFSET, format!("the key is absent ({ABSENT})")),
            (Condition::KeyOffset, _) => (EXPECTED_KEY_OFFSET, format!("the key's last record has offset {found}")),
            (Condition::Fence, ABSENT) => (FENCE, "the lock is not held".to_owned()),
            (Condition::Fence, _) => (FENCE, format!("the lock has token {found}")),
        };
        write!(f, "condition failed: record {record} of the batch has {name}={expected}, but {fact}")
    }
}
