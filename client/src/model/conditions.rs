//! The headers that make the append of a record conditional.

use millrace_protocol::conditional::{Conditions, Fence, known_header};
use millrace_types::Offset;

use super::{Header, ProducerRecord};

/// Conditions need a Millrace topic with `conditional.append.enable=true`. Its other topics refuse such a record, but
/// brokers without this feature, such as Apache Kafka, ignore the condition.
///
/// A record with a condition gets a batch of its own. If the condition fails, the error of its delivery has
/// [`unmet`](crate::ClientError::unmet), and the producer goes on with the next record.
impl ProducerRecord {
    /// Demands that the record gets this offset.
    #[must_use]
    pub fn expect_offset(self, offset: Offset) -> Self {
        self.demand(&Conditions { offset: Some(offset), ..Conditions::default() })
    }

    /// Demands that the last record of this key has this offset, or with [`ABSENT`](crate::kv::ABSENT) that the key
    /// has no record or is deleted.
    #[must_use]
    pub fn expect_key_offset(self, offset: Offset) -> Self {
        self.demand(&Conditions { key_offset: Some(offset), ..Conditions::default() })
    }

    /// Demands that the lock with the key `lock`, in the record's partition, is held with `token`.
    #[must_use]
    pub fn fenced(self, lock: &[u8], token: Offset) -> Self {
        self.demand(&Conditions { fence: Some(Fence { key: lock, token }), ..Conditions::default() })
    }

    fn demand(mut self, conditions: &Conditions<'_>) -> Self {
        self.headers.extend(headers(conditions));
        self
    }

    pub(crate) fn has_condition(&self) -> bool {
        self.headers.iter().any(|header| known_header(header.key.as_bytes()).is_some())
    }
}

pub(crate) fn headers(conditions: &Conditions<'_>) -> Vec<Header> {
    let pairs = conditions.headers().into_iter();
    pairs.map(|(name, value)| Header { key: name.into(), value: Some(value.into()) }).collect()
}
