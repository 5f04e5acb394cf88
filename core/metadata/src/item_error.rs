//! The error with which a command, or one of its items, is refused.

use millrace_types::ErrorCode;
use serde::{Deserialize, Serialize};

/// The result of one item of a command.
pub type Outcome<T> = Result<T, ItemError>;

/// Why an item of a command was refused, or a whole command has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{code:?}: {message}")]
pub struct ItemError {
    /// Kafka's error code.
    #[serde(with = "code")]
    pub code: ErrorCode,
    /// The message for the user.
    pub message: String,
}

impl ItemError {
    /// The error `code` with a message for the user.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

/// Serializes an error code as its number.
mod code {
    use millrace_types::ErrorCode;
    use serde::{Deserialize as _, Deserializer, Serializer};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes fields so")]
    pub(super) fn serialize<S: Serializer>(code: &ErrorCode, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_i16(code.code())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ErrorCode, D::Error> {
        Ok(ErrorCode::from_code(i16::deserialize(deserializer)?))
    }
}
