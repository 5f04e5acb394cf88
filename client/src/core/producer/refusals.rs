//! Fails buffered records that the brokers will not accept from this client, without waiting for their timeout.
//!
//! An authorization error is not retried. If access to a topic is denied, the producer fails its buffered records for
//! that topic and refreshes its metadata. So a new ACL takes effect without a restart of the client.

use std::sync::Arc;

use millrace_types::{ErrorCode, Instant};

use super::accumulator::QueueIndex;
use super::{ProducerCore, ProducerEvent};
use crate::core::cluster::RefusalScope;
use crate::error::ClientError;

impl ProducerCore {
    /// Fails the records for brokers that have just refused a TLS handshake or a login.
    pub(super) fn fail_refused(&mut self) {
        for (refuser, error) in self.cluster.take_refusals() {
            self.fail_where(|this, topic, partition| {
                let leader = this.cluster.metadata.leader(topic, partition).map(|(id, _)| RefusalScope::Broker(id));
                (refuser == RefusalScope::All || leader == Some(refuser)).then(|| error.clone())
            });
            self.events.push_back(ProducerEvent::Changed);
        }
    }

    /// Fails the records for topics that the user may no longer see. The client would never learn their leaders.
    pub(super) fn fail_denied(&mut self) {
        self.fail_where(|this, topic, _| {
            let code = this.cluster.metadata.topics.get(topic)?.error;
            (code == ErrorCode::TopicAuthorizationFailed).then(|| ClientError::broker("Metadata", code).on_topic(topic))
        });
    }

    /// Fails the records for partitions that the `recreated` topics no longer have.
    pub(super) fn fail_vanished(&mut self, recreated: &[Arc<str>]) {
        self.fail_where(|this, topic, partition| {
            let topic = recreated.iter().find(|name| ***name == *topic)?;
            let count = i32::try_from(this.cluster.metadata.topic(topic)?.partitions.len()).ok()?;
            (partition >= count).then(|| ClientError::UnknownPartition { topic: Arc::clone(topic), partition, count })
        });
    }

    /// Adds the topic of `queue_index` or the transactional id to `error`, if the error denies access to one of them.
    pub(super) fn naming(&self, queue_index: QueueIndex, error: ClientError) -> ClientError {
        if !error.is_unauthorized() {
            return error;
        }
        let id = self.transactions.as_ref().map_or("", |transactions| &transactions.id);
        error.on_topic(&self.accumulator.topic(queue_index)).on_transactional_id(id)
    }

    /// Fails all records of each partition for which `error_of` returns an error.
    fn fail_where(&mut self, error_of: impl Fn(&Self, &str, i32) -> Option<ClientError>) {
        for queue_index in self.active() {
            let Some(error) = error_of(self, &self.accumulator.topic(queue_index), queue_index.1) else { continue };
            let batches = self.accumulator.queue(queue_index).map(|queue| queue.expire(Instant::NEVER));
            for batch in batches.into_iter().flatten() {
                self.give_up(batch, error.clone());
            }
        }
    }
}
