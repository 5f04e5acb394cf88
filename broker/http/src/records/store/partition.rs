//! The reads and writes of one store, at its leader.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, ResponseError};
use millrace_client::core::kv::{self, Write};
use millrace_client::record::ProducerStamp;
use millrace_client::{ClientError, TopicPartition};
use millrace_protocol::conditional::{Entry, Page, Query, Refusal};
use millrace_types::{ErrorCode, Offset};

use super::parameters::Parameters;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::records::conditional::{append, refusal};
use crate::records::topic::{PATIENCE, REPLICA_WAIT, RETRY, Topic};
use crate::route;

/// A store, with the user who asks for it.
pub(super) struct Store {
    pub(super) topic: Topic,
    pub(super) partition: i32,
    /// `conditional.append.max.bytes`.
    pub(super) max_bytes: u64,
}

impl Store {
    /// Opens the store that `request` names, and reads the parameters of a route that takes those in `known`.
    pub(super) fn open<'a>(
        caller: Caller,
        request: &'a HttpRequest,
        known: &[&str],
    ) -> Result<(Self, Parameters<'a>), ApiError> {
        let topic = Topic::open(caller, &route::topic(request.match_info().as_str()))?;
        let no_store = |why: Refusal| ApiError::new(StatusCode::BAD_REQUEST, "POLICY_VIOLATION", why.to_string());
        let max_bytes = topic.setting(|it| it.conditional_bytes).ok_or_else(|| no_store(Refusal::NotEnabled))?;
        if !topic.setting(|it| it.compact) {
            return Err(no_store(Refusal::NotCompacted));
        }
        let parameters = Parameters::of(request, known)?;
        let named = parameters.parse("partition", "number", |it| it.parse().ok())?;
        let count = topic.partitions()?.unsigned_abs() as usize;
        let partition = kv::only_partition(&topic.name, named, count).map_err(|error| match error {
            ClientError::Config { reason } => ApiError::bad(&format!("{reason} with ?partition=N")),
            unknown => ApiError::missing(ErrorCode::UnknownTopicOrPartition, unknown.to_string()),
        })?;
        Ok((Self { topic, partition, max_bytes }, parameters))
    }

    fn place(&self) -> TopicPartition {
        TopicPartition::new(self.topic.name.clone(), self.partition)
    }

    /// Reads linearizably. A read changes nothing, so it is repeated during an election.
    pub(super) async fn read(&self, query: &Query) -> Result<Page, ApiError> {
        let (topic, request) = (&self.topic, kv::read_request(&self.place(), query));
        let (mutes, deadline) = (&topic.caller.records.reads, topic.now().after(PATIENCE));
        topic.wait_for_quota(mutes, deadline).await?;
        loop {
            let leader = topic.wait_for_leader(self.partition, deadline).await?;
            let page = topic.caller.ask(leader, &request, 7).await.and_then(|response| {
                topic.throttle(mutes, response.throttle_time_ms);
                kv::read_outcome(&response).map_err(|error| refusal(&error))
            });
            match page {
                Err(error) if error.status_code().is_server_error() && topic.now() < deadline => {
                    tokio::time::sleep(RETRY).await;
                }
                page => return page,
            }
        }
    }

    pub(super) async fn get(&self, parameters: &Parameters<'_>) -> Result<Option<Entry>, ApiError> {
        Ok(self.read(&Query::key(parameters.key()?)).await?.entries.pop())
    }

    /// Sends `write` once, and returns its revision. It may `wait` for the deletion of its key.
    pub(super) async fn write(&self, write: Write, wait: Duration) -> Result<Offset, ApiError> {
        // The leader lets a batch wait for half of the request's time.
        let (wall, timeout) = (self.topic.caller.shared.clock.now().wall, REPLICA_WAIT + 2 * wait);
        let request = kv::produce_request(&self.place(), &[write.wait(wait)], ProducerStamp::NONE, wall, timeout);
        append(&self.topic, self.partition, request.map_err(|error| ApiError::bad(&error))?, wait).await
    }
}
