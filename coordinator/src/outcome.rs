//! The result of a request or a timer: the records that the caller must append, and the replies that it must send.

use std::sync::Arc;

use bytes::Bytes;

use crate::response::GroupResponse;

/// One record of `__consumer_offsets` or `__transaction_state`.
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
#[derive(Debug)]
pub struct Outcome<R = GroupResponse> {
    /// The records to append, in this order.
    pub records: Vec<Record>,
    /// The responses, each with the token of its request.
    pub replies: Vec<(u64, R)>,
    /// The group metadata records that were too large to append, as (group id, size in bytes). The caller logs them.
    pub oversized: Vec<(Arc<str>, usize)>,
}

impl<R> Default for Outcome<R> {
    fn default() -> Self {
        Self { records: Vec::new(), replies: Vec::new(), oversized: Vec::new() }
    }
}

impl<R> Outcome<R> {
    /// Whether there are neither records nor replies.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.replies.is_empty()
    }

    pub(crate) fn reply(&mut self, token: u64, response: R) {
        self.replies.push((token, response));
    }
}
