//! The reads and writes of one key-value store, at its leader.

use std::time::Duration;

use bytes::Bytes;
use millrace_client::core::kv::{self, Write};
use millrace_client::record::ProducerStamp;
use millrace_client::{ClientError, TopicPartition};
use millrace_host::RetryBudget;
use millrace_protocol::conditional::{Entry, Page, Query, Refusal};
use millrace_types::{ErrorCode, Offset};

use crate::caller::Caller;
use crate::capacity::Purpose;
use crate::error::{Reply, ServiceError, StatusCode};
use crate::records::conditional::{append, refusal};
use crate::records::topic::{REPLICA_WAIT, TIMEOUT, Topic};

/// A key-value store, with the user who asks for it.
pub struct KvPartition {
    pub(crate) topic: Topic,
    pub(crate) partition: i32,
    /// `conditional.append.max.bytes`.
    pub(crate) max_bytes: u64,
}

impl KvPartition {
    /// Opens a partition of the topic `name`. A topic with one partition needs none `named`.
    pub fn open(caller: Caller, name: &str, named: Option<i32>) -> Result<Self, ServiceError> {
        let topic = Topic::open(caller, name)?;
        let no_store = |why: Refusal| ServiceError::new(StatusCode::BAD_REQUEST, "POLICY_VIOLATION", why.to_string());
        let max_bytes = topic.setting(|it| it.conditional_bytes).ok_or_else(|| no_store(Refusal::NotEnabled))?;
        if !topic.setting(|it| it.compact) {
            return Err(no_store(Refusal::NotCompacted));
        }

        let count = topic.partitions()?.unsigned_abs() as usize;
        let partition = kv::only_partition(&topic.name, named, count).map_err(|error| match error {
            ClientError::Config { reason } => ServiceError::bad(&format!("{reason} with ?partition=N")),
            unknown => ServiceError::missing(ErrorCode::UnknownTopicOrPartition, unknown.to_string()),
        })?;
        Ok(Self { topic, partition, max_bytes })
    }

    fn place(&self) -> TopicPartition {
        TopicPartition::new(self.topic.name.clone(), self.partition)
    }

    /// Reads linearizably. A read changes nothing, so it is repeated during an election.
    pub async fn read(&self, query: &Query) -> Result<Page, ServiceError> {
        let topic = &self.topic;
        let request = kv::read_request(&self.place(), query);
        let mutes = &topic.caller.records.reads;
        let retry_budget = RetryBudget::new(&topic.caller, TIMEOUT);
        topic.wait_for_quota(mutes, topic.now().after(TIMEOUT)).await?;
        let attempt = async || {
            let leader = topic.wait_for_leader(self.partition, RetryBudget::NONE).await?;
            let response = topic.caller.ask(leader, &request, 7).await?;
            topic.throttle(mutes, response.throttle_time_ms);
            kv::read_outcome(&response).map_err(|error| refusal(&error))
        };
        retry_budget.read(attempt).await
    }

    /// Reads one key.
    pub fn get(&self, key: Bytes) -> Reply<'_, Option<Entry>> {
        Box::pin(async move { Ok(self.read(&Query::key(key)).await?.entries.pop()) })
    }

    /// Sends `write` once, and returns its revision. It may `wait` for the deletion of its key.
    pub fn write(&self, write: Write, wait: Duration) -> Reply<'_, Offset> {
        Box::pin(async move {
            let _place = if wait.is_zero() { None } else { Some(self.topic.take(Purpose::Acquire).await?) };
            // The leader lets a batch wait for half of the request's time.
            let wall = self.topic.caller.host.now().wall;
            let timeout = REPLICA_WAIT + 2 * wait;
            let request = kv::produce_request(&self.place(), &[write.wait(wait)], ProducerStamp::NONE, wall, timeout);
            append(&self.topic, self.partition, request.map_err(|error| ServiceError::bad(&error))?, wait).await
        })
    }
}
