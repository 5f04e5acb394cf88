//! A stream for each assigned partition.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use tokio::sync::Notify;

use super::taking::PollKind;
use super::{Consumer, Received};
use crate::core::consumer::AssignmentId;
use crate::error::Result;
use crate::model::TopicPartition;

/// The records of one partition, in order. The stream ends when the consumer gives the partition up. It does not keep
/// the consumer open.
///
/// A rebalance that gives the partition back either keeps the stream, or replaces it. The next stream of a partition
/// yields nothing while a record of the previous one is neither done nor dropped.
///
/// If the stream is dropped early, [`Consumer::partitions`] yields another one after `retry_backoff_max`.
pub struct PartitionRecords {
    partition: TopicPartition,
    records: BoxStream<'static, Received>,
}

/// A partition that is split off, until this is dropped.
struct Split {
    consumer: Consumer,
    assignment: AssignmentId,
    changed: Arc<Notify>,
}

impl Consumer {
    /// Returns a stream with one item for each partition that is assigned, now or later. Each item can go to a task of
    /// its own, so that partitions are handled side by side, and each in order.
    ///
    /// Keep taking from this stream: it has the errors of all partitions. It ends like [`Consumer::records`]. A
    /// partition whose handler is slow does not stop the others.
    pub fn partitions(&self) -> impl Stream<Item = Result<PartitionRecords>> + Send + Unpin + use<> {
        self.stream_of(PollKind::Poll, |core| Ok(core.split()), Self::split_off)
    }

    fn split_off(&self, assigned: (TopicPartition, AssignmentId)) -> PartitionRecords {
        let (partition, assignment) = assigned;
        let changed = Arc::new(Notify::new());
        self.host.peek(|front, _| front.splits.insert(assignment.id, Arc::clone(&changed)));
        let split = Split { consumer: self.unowned(), assignment, changed };
        PartitionRecords { partition, records: futures_util::stream::unfold(split, Split::next).fuse().boxed() }
    }
}

impl Split {
    async fn next(mut self) -> Option<(Received, Self)> {
        let own = PollKind::Partition(self.assignment, &self.changed);
        let taken = self.consumer.take(None, own, |core| Ok(core.next_of(&mut self.assignment))).await.ok()??;
        Some((self.consumer.received(taken), self))
    }
}

impl Drop for Split {
    fn drop(&mut self) {
        self.consumer.host.with(|front, now| {
            front.splits.remove(&self.assignment.id);
            front.core.unsplit(now, self.assignment);
        });
    }
}

impl PartitionRecords {
    /// The partition whose records these are.
    #[must_use]
    pub const fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// Waits for the next record. Returns `None` once the consumer gives the partition up.
    ///
    /// Cancel-safe: a call that has not returned has taken no record.
    pub async fn recv(&mut self) -> Option<Received> {
        self.next().await
    }
}

impl Stream for PartitionRecords {
    type Item = Received;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Received>> {
        self.records.poll_next_unpin(context)
    }
}

impl std::fmt::Debug for PartitionRecords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PartitionRecords").field("partition", &self.partition).finish_non_exhaustive()
    }
}
