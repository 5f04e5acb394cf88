//! The topic of a request, and the way to the leaders of its partitions.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::{BrokerId, ErrorCode, Instant, TopicId, TopicPartition};

use crate::caller::Caller;
use crate::error::ApiError;

/// The reason for a partition whose leader is unknown or cannot be reached.
pub(super) const NO_LEADER: &str = "the partition has no leader";

/// The pause between two attempts to reach a partition.
pub(super) const RETRY: Duration = Duration::from_millis(100);

/// A topic, with the user who asks for it.
pub(crate) struct Topic {
    pub(super) caller: Caller,
    pub(super) name: Arc<str>,
    /// Records are fetched and produced by id, so a new topic of the same name is never touched.
    pub(super) id: TopicId,
}

impl Topic {
    /// Looks a topic up. The caller's permission must have been checked, since the error tells what exists.
    pub(super) fn open(caller: Caller, name: &str) -> Result<Self, ApiError> {
        caller.require_record_access()?;
        let image = caller.shared.node.directory.image();
        let missing = || ApiError::missing(ErrorCode::UnknownTopicOrPartition, format!("there is no topic {name}"));
        let topic = image.topic(name).ok_or_else(missing)?;
        Ok(Self { caller, name: Arc::clone(&topic.name), id: topic.id })
    }

    /// Returns the present number of partitions. Fails with 404 once the topic is deleted.
    pub(super) fn partitions(&self) -> Result<i32, ApiError> {
        let count = self.caller.shared.node.directory.image().topic_by_id(self.id).map(|it| it.partition_count());
        count.ok_or_else(|| ApiError::missing(ErrorCode::UnknownTopicId, format!("the topic {} is deleted", self.name)))
    }

    /// Fails with 404 unless the topic has this partition.
    pub(super) fn check_partition(&self, partition: i32) -> Result<(), ApiError> {
        let last = self.partitions()? - 1;
        if (0..=last).contains(&partition) {
            return Ok(());
        }
        let message = format!("there is no partition {partition}; {} has the partitions 0 to {last}", self.name);
        Err(ApiError::missing(ErrorCode::UnknownTopicOrPartition, message))
    }

    pub(super) fn leader(&self, partition: i32) -> Option<BrokerId> {
        self.caller.shared.node.directory.leader(&TopicPartition::new(self.id, partition)).map(|leader| leader.broker)
    }

    pub(super) fn now(&self) -> Instant {
        self.caller.shared.clock.instant()
    }
}
