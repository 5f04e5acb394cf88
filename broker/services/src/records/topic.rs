//! The topic of a request, and the way to the leaders of its partitions.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Leader, RetryBudget};
use millrace_metadata::config::TopicSettings;
use millrace_types::{BrokerId, ErrorCode, Instant, LeaderEpoch, TopicId, TopicPartition};

use crate::caller::Caller;
use crate::capacity::{Place, Purpose, ThrottleDeadlines};
use crate::error::{ServiceError, StatusCode};

/// The reason for a partition whose leader is unknown or cannot be reached.
pub(super) const NO_LEADER: &str = "the partition has no leader";

/// How long a request waits for a leader, or for the user's quota.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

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
    pub(super) fn open(caller: Caller, name: &str) -> Result<Self, ServiceError> {
        caller.require_record_access()?;
        let image = caller.node.directory.image();
        let missing = || ServiceError::missing(ErrorCode::UnknownTopicOrPartition, format!("there is no topic {name}"));
        let topic = image.topic(name).ok_or_else(missing)?;
        Ok(Self { caller, name: Arc::clone(&topic.name), id: topic.id, public_id: topic.public_id() })
    }

    /// Returns the present number of partitions. Fails with 404 once the topic is deleted.
    pub(super) fn partitions(&self) -> Result<i32, ServiceError> {
        let count = self.caller.node.directory.image().topic_by_id(self.id).map(|it| it.partition_count());
        count.ok_or_else(|| {
            ServiceError::missing(ErrorCode::UnknownTopicId, format!("the topic {} is deleted", self.name))
        })
    }

    /// Fails with 404 unless the topic has this partition.
    pub(super) fn check_partition(&self, partition: i32) -> Result<(), ServiceError> {
        let last = self.partitions()? - 1;
        if (0..=last).contains(&partition) {
            return Ok(());
        }
        let message = format!("there is no partition {partition}; {} has the partitions 0 to {last}", self.name);
        Err(ServiceError::missing(ErrorCode::UnknownTopicOrPartition, message))
    }

    pub(super) fn leader(&self, partition: i32) -> Option<BrokerId> {
        self.caller.node.directory.leader(&TopicPartition::new(self.id, partition)).map(|leader| leader.broker)
    }

    /// Returns `broker` as the receiver of a request for this topic.
    pub(super) const fn at(&self, broker: BrokerId) -> Leader {
        Leader { broker, epoch: -1, topic_id: self.public_id.0 }
    }

    /// The epoch of [`Self::leader`].
    pub(super) fn leader_epoch(&self, partition: i32) -> Option<LeaderEpoch> {
        self.caller.node.directory.leader(&TopicPartition::new(self.id, partition)).map(|leader| leader.epoch)
    }

    /// Fails with 503 if the partition has no leader within `retry_budget`.
    pub(super) async fn wait_for_leader(
        &self,
        partition: i32,
        retry_budget: RetryBudget<'_>,
    ) -> Result<BrokerId, ServiceError> {
        let missing =
            || ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "LEADER_NOT_AVAILABLE", NO_LEADER.to_owned());
        retry_budget.read(async || self.partitions().and_then(|_| self.leader(partition).ok_or_else(missing))).await
    }

    /// Waits as long as a leader has told the user to. Fails with 429 if that ends after `deadline`.
    pub(super) async fn wait_for_quota(
        &self,
        mutes: &ThrottleDeadlines,
        deadline: Instant,
    ) -> Result<(), ServiceError> {
        loop {
            let wait = mutes.left(self.now(), &self.caller.requester.principal, deadline)?;
            if wait.is_zero() {
                return Ok(());
            }
            self.caller.host.sleep(wait).await;
        }
    }

    /// Takes a place for the user, or fails with 429. A known wait for a quota comes first, so it holds no place.
    pub(super) async fn take(&self, purpose: Purpose) -> Result<Place, ServiceError> {
        let records = &self.caller.records;
        let deadline = self.now().after(TIMEOUT);
        match purpose {
            Purpose::Acquire => self.wait_for_quota(&records.produces, deadline).await?,
            Purpose::List => self.wait_for_quota(&records.reads, deadline).await?,
            _ => {}
        }
        records.take(&self.caller.requester, purpose).await
    }

    /// Runs `job` on a worker, and counts its time for the user.
    pub(super) async fn work<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        self.caller.records.work(&self.caller.requester, job).await
    }

    /// Remembers the wait that a leader's response demands of the user.
    pub(super) fn throttle(&self, mutes: &ThrottleDeadlines, throttle_time_ms: i32) {
        if let Ok(wait @ 1..) = u64::try_from(throttle_time_ms) {
            mutes.add(self.now(), &self.caller.requester.principal, Duration::from_millis(wait));
        }
    }

    /// Returns a present setting, or the type's default once the topic is deleted.
    pub(super) fn setting<T: Default>(&self, of: impl FnOnce(&TopicSettings) -> T) -> T {
        self.caller.node.directory.image().topic_by_id(self.id).map(|it| of(&it.settings)).unwrap_or_default()
    }

    pub(super) fn now(&self) -> Instant {
        self.caller.host.instant()
    }
}
