//! The outcome of a produced record, which a success and an error both report.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The outcome of one record.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum RecordResult {
    /// The record is committed.
    Written {
        /// The partition index.
        partition: i32,
        /// The record's offset.
        offset: i64,
    },
    /// The record is refused, or its outcome is unknown.
    Failed {
        /// Kafka's name of the error.
        error: String,
        /// A description for people.
        message: String,
    },
}
