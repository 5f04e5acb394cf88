//! Records with a receipt, by which the application marks them as processed.

use std::ops::Deref;
use std::sync::Arc;

use millrace_types::TopicId;

use super::Consumer;
use super::front::ConsumerFront;
use crate::core::consumer::DeliveryId;
use crate::model::ConsumerRecord;
use crate::net::Host;

/// A record that no commit passes until it is marked as [done](Received::done). It dereferences to its
/// [`ConsumerRecord`].
///
/// A rebalance waits for the unfinished records of the partitions that it takes away, up to the
/// [drain timeout](Consumer::set_drain_timeout). If a record is dropped before it is done, as after a panic of its
/// handler, the consumer reports [`ClientError::Unfinished`](crate::ClientError::Unfinished).
#[derive(Debug)]
#[must_use = "no commit passes a record until it is marked as done"]
pub struct Received {
    record: ConsumerRecord,
    receipt: Receipt,
}

/// The duty to mark one record as done. It knows the record's topic, and the assignment under which it was read.
#[must_use = "no commit passes a record until it is marked as done"]
pub struct Receipt {
    host: Arc<Host<ConsumerFront>>,
    ticket: DeliveryId,
    is_done: bool,
}

impl Consumer {
    pub(super) fn received(&self, taken: (ConsumerRecord, DeliveryId)) -> Received {
        let (record, ticket) = taken;
        Received { record, receipt: Receipt { host: Arc::clone(&self.host), ticket, is_done: false } }
    }
}

impl Received {
    /// Marks the record as processed. The next commit covers it, once all earlier ones of its partition are done.
    pub fn done(self) {
        self.receipt.done();
    }

    /// The record's receipt.
    pub const fn receipt(&self) -> &Receipt {
        &self.receipt
    }

    /// Separates the record from its receipt.
    pub fn into_parts(self) -> (ConsumerRecord, Receipt) {
        (self.record, self.receipt)
    }
}

impl Deref for Received {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

impl Receipt {
    /// Marks the record as processed. This does nothing unless the receipt [is current](Receipt::is_current).
    pub fn done(mut self) {
        self.is_done = true;
    }

    /// Whether a commit can still cover the record. It cannot once its partition is given up, its topic is deleted, or
    /// the consumer has gone back to read it again.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.host.peek(|front, _| front.core.is_current(&self.ticket))
    }

    /// The id of the record's topic, which tells it from other topics of its name. Apache Kafka has ids since 2.8.
    #[must_use]
    pub fn topic_id(&self) -> Option<TopicId> {
        (!self.ticket.topic_id.is_nil()).then_some(TopicId(self.ticket.topic_id))
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        self.host.change(|front| front.core.finish(&self.ticket, self.is_done));
    }
}

impl std::fmt::Debug for Receipt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Receipt").field(&self.ticket).finish()
    }
}
