//! The result of a request or a timer: the records that the caller must append, and the replies that it must send.

use std::sync::Arc;

use bytes::Bytes;

use crate::response::GroupResponse;

/// One record of `__consumer_offsets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The key in Kafka's format, which begins with its version.
    pub key: Bytes,
    /// The value in Kafka's format; `None` for a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    /// The size of key and value in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// Records to append, and replies to send once all records so far are committed.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The records to append, in this order.
    pub records: Vec<Record>,
    /// The responses, each with the token of its request.
    pub replies: Vec<(u64, GroupResponse)>,
    /// The group metadata records that were too large to append, as (group id, size in bytes). The caller logs them.
    pub oversized: Vec<(Arc<str>, usize)>,
}

impl Outcome {
    /// Whether there are neither records nor replies.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.replies.is_empty()
    }

    pub(crate) fn reply(&mut self, token: u64, response: GroupResponse) {
        self.replies.push((token, response));
    }
}
