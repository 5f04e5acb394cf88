//! Types of the share consumer's public interface.

use std::collections::BTreeMap;
use std::ops::Deref;

use super::{ConsumerRecord, ProducerRecord, TopicPartition};
use crate::error::Result;

/// A record that is locked for a member of a share group. It dereferences to its [`ConsumerRecord`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareRecord {
    /// The record.
    pub record: ConsumerRecord,
    /// How often the group has delivered the record, including this delivery.
    pub delivery_count: i16,
    /// Tells this delivery from all others of the consumer, also from those of the same record.
    pub(crate) ticket: u64,
}

impl Deref for ShareRecord {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

/// The record in its first delivery, for the test of a handler.
impl From<ProducerRecord> for ShareRecord {
    fn from(record: ProducerRecord) -> Self {
        Self { record: record.into(), delivery_count: 1, ticket: 0 }
    }
}

/// The application's decision about a [`ShareRecord`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Acknowledgement {
    /// The record is processed, and is not delivered again.
    Accept,
    /// The record is delivered again, to any member, unless it has reached the group's delivery limit.
    Release,
    /// The record cannot be processed, and is not delivered again.
    Reject,
}

/// The outcome of acknowledgements, by partition. After an error, the partition's records may be delivered again.
pub type AcknowledgementResults = BTreeMap<TopicPartition, Result<()>>;
