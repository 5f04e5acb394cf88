//! The topic of a request, and the way to the leaders of its partitions.

use std::sync::Arc;
use std::time::Duration;

use actix_web::http::StatusCode;
use millrace_metadata::config::TopicSettings;
use millrace_types::{BrokerId, ErrorCode, Instant, LeaderEpoch, TopicId, TopicPartition};

use super::capacity::Mutes;
use crate::caller::Caller;
use crate::error::ApiError;

/// The reason for a partition whose leader is unknown or cannot be reached.
pub(super) const NO_LEADER: &str = "the partition has no leader";

/// The pause between two attempts to reach a partition.
pub(super) const RETRY: Duration = Duration::from_millis(100);

/// How long a request waits for a leader, or for the user's quota.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// How long a leader waits for its replicas. [`Caller::ask`] waits a little longer.
pub(super) const REPLICA_WAIT: Duration = Duration::from_secs(8);

/// A topic, with the user who asks for it.
#[derive(Clone)]
pub(crate) struct Topic {
    pub(super) caller: Caller,
    pub(super) name: Arc<str>,
    pub(super) id: TopicId,
    /// Records are fetched and produced by this id, so a new topic of the same name is never touched.
    pub(super) public_id: TopicId,
}

impl Topic {
    /// Looks a topic up. The caller's permission must have been checked, since the error tells what exists.
    pub(super) fn open(caller: Caller, name: &str) -> Result<Self, ApiError> {
        caller.require_record_access()?;
        let image = caller.shared.node.directory.image();
        let missing = || ApiError::missing(ErrorCode::UnknownTopicOrPartition, format!("there is no topic {name}"));
        let topic = image.topic(name).ok_or_else(missing)?;
        Ok(Self { caller, name: Arc::clone(&topic.name), id: topic.id, public_id: topic.public_id() })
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

    /// The epoch of [`Self::leader`].
    pub(super) fn leader_epoch(&self, partition: i32) -> Option<LeaderEpoch> {
        self.caller.shared.node.directory.leader(&TopicPartition::new(self.id, partition)).map(|leader| leader.epoch)
    }

    /// Fails with 503 if the partition still has no leader at `deadline`.
    pub(super) async fn wait_for_leader(&self, partition: i32, deadline: Instant) -> Result<BrokerId, ApiError> {
        loop {
            self.partitions()?;
            match self.leader(partition) {
                Some(leader) => return Ok(leader),
                None if self.now() < deadline => tokio::time::sleep(RETRY).await,
                None => break,
            }
        }
        Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "LEADER_NOT_AVAILABLE", NO_LEADER.to_owned()))
    }

    /// Waits as long as a leader has told the user to. Fails with 429 if that ends after `deadline`.
    pub(super) async fn wait_for_quota(&self, mutes: &Mutes, deadline: Instant) -> Result<(), ApiError> {
        loop {
            let now = self.now();
            let wait = mutes.left(now, &self.caller.requester.principal);
            if wait.is_zero() {
                return Ok(());
            }
            if now.after(wait) > deadline {
                let message = format!("the user's quota is exceeded; try again in {} s", wait.as_secs() + 1);
                return Err(ApiError::new(StatusCode::TOO_MANY_REQUESTS, "THROTTLING_QUOTA_EXCEEDED", message));
            }
            tokio::time::sleep(wait).await;
        }
    }

    /// Remembers the wait that a leader's response demands of the user.
    pub(super) fn throttle(&self, mutes: &Mutes, throttle_time_ms: i32) {
        if let Ok(wait @ 1..) = u64::try_from(throttle_time_ms) {
            mutes.add(self.now(), &self.caller.requester.principal, Duration::from_millis(wait));
        }
    }

    /// Returns a present setting, or the type's default once the topic is deleted.
    pub(super) fn setting<T: Default>(&self, of: impl FnOnce(&TopicSettings) -> T) -> T {
        self.caller.shared.node.directory.image().topic_by_id(self.id).map(|it| of(&it.settings)).unwrap_or_default()
    }

    pub(super) fn now(&self) -> Instant {
        self.caller.shared.clock.instant()
    }
}
