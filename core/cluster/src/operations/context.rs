//! The state that all parts of the executor read during one step.

use std::sync::Arc;

use millrace_metadata::membership::Operation;
use millrace_metadata::{Assignment, Image, Topic};
use millrace_types::{BrokerId, Instant, TopicPartition};

use super::codec::Message;
use super::event::OperationsEffect;
use super::settings::OperationSettings;
use crate::directory::{Directory, Progress};

/// The cluster as this broker sees it now.
#[derive(Clone, Copy)]
pub(super) struct OperationContext<'a> {
    pub(super) now: Instant,
    pub(super) me: BrokerId,
    pub(super) image: &'a Arc<Image>,
    pub(super) directory: &'a Directory,
    pub(super) settings: &'a OperationSettings,
    /// The partitions that are being reassigned in `image`. Empty while there is no operation and no throttle.
    pub(super) reassigned: &'a [TopicPartition],
}

impl<'a> OperationContext<'a> {
    pub(super) fn find(&self, partition: TopicPartition) -> Option<(&'a Topic, &'a Assignment)> {
        let topic = self.image.topic_by_id(partition.topic)?;
        Some((topic, topic.assignment(partition.partition)?))
    }

    /// The partitions that are being reassigned, with their topics and assignments.
    pub(super) fn moving(self) -> impl Iterator<Item = (TopicPartition, &'a Topic, &'a Assignment)> {
        let found =
            move |partition: &TopicPartition| self.find(*partition).map(|(topic, known)| (*partition, topic, known));
        self.reassigned.iter().filter_map(found)
    }

    /// The name by which operators know the partition.
    pub(super) fn name(&self, partition: TopicPartition) -> String {
        let named = |(topic, _): (&Topic, _)| format!("{}-{}", topic.name, partition.partition);
        self.find(partition).map_or_else(|| partition.to_string(), named)
    }

    pub(super) fn is_reachable(&self, broker: BrokerId) -> bool {
        broker == self.me || self.directory.is_reachable(broker)
    }

    /// The registered brokers that are reachable, including this one.
    pub(super) fn reachable(self) -> impl Iterator<Item = BrokerId> + 'a {
        self.image.brokers().keys().copied().filter(move |id| self.is_reachable(*id))
    }

    /// The most bytes per second that the operation copies.
    pub(super) fn rate_of(&self, operation: &Operation) -> u64 {
        operation.bytes_per_second.unwrap_or(self.settings.bytes_per_second).max(1)
    }

    /// Sends a message to all other reachable brokers.
    pub(super) fn broadcast(&self, message: &Message, out: &mut Vec<OperationsEffect>) {
        let message = message.encode();
        let others = self.reachable().filter(|id| *id != self.me);
        out.extend(others.map(|to| OperationsEffect::Send { to, message: message.clone() }));
    }

    /// Publishes the progress of an operation here and on all other brokers.
    pub(super) fn report(&self, operation: u64, progress: Progress, out: &mut Vec<OperationsEffect>) {
        self.directory.observed().set_progress(operation, progress.clone());
        self.broadcast(&Message::Progress { operation, progress }, out);
    }
}
