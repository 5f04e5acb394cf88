//! The reason why a batch is not appended.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::ItemError;
use millrace_protocol::BatchError;
use millrace_types::ErrorCode;

/// The refusal of a batch, with everything that its producer is told.
#[derive(Debug)]
pub(crate) struct Refusal {
    pub(crate) code: ErrorCode,
    pub(crate) message: Option<String>,
    /// The indexes within the batch of the records that caused it, each with a reason of its own if it has one.
    pub(crate) records: Vec<(i32, Option<StrBytes>)>,
    /// A tagged field with details for Millrace's own clients.
    pub(crate) details: Option<(i32, Bytes)>,
}

impl Refusal {
    /// A refusal with a message for the client.
    pub(crate) fn explained(code: ErrorCode, why: impl Into<String>) -> Self {
        Self { message: Some(why.into()), ..code.into() }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self { code, message: None, records: Vec::new(), details: None }
    }
}

impl From<ItemError> for Refusal {
    fn from(error: ItemError) -> Self {
        Self::explained(error.code, error.message)
    }
}

impl From<&BatchError> for Refusal {
    fn from(error: &BatchError) -> Self {
        let records = error.records().iter().map(|record| (*record, None)).collect();
        Self { records, ..Self::explained(error.error_code(), error.to_string()) }
    }
}
