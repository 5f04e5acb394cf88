//! Acquires jobs from the leaders of a queue's partitions, by `ShareFetch` in the caller's name.
//!
//! A *take* is one request of an HTTP worker for jobs. In place of a member id, the broker uses a *holder* id, which is
//! new for each round of fetches. It first asks the leaders one after another. If none has a job, it leaves a fetch
//! waiting at each of them. At most 64 takes of a broker wait like that, and further ones repeat their fetches at
//! intervals.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::share_fetch_response::PartitionData;
use kafka_protocol::messages::{GroupId, ShareFetchRequest};
use kafka_protocol::protocol::StrBytes;
use millrace_services::caller::Caller;
use millrace_services::error::{ServiceError, StatusCode};
use millrace_types::{BrokerId, ErrorCode, TopicId, TopicPartition};

/// The size of a fetch, unless its first batch is larger.
const FETCH_BYTES: i32 = 1 << 20;
/// How long a leader that hangs can keep a take from the other leaders.
const TURN: Duration = Duration::from_millis(500);
/// How long a leader may take beyond the wait of its fetch.
const TIMEOUT: Duration = Duration::from_secs(3);

/// A topic with jobs of the queue.
pub(super) struct Source {
    pub(super) name: Arc<str>,
    pub(super) id: TopicId,
    pub(super) public_id: TopicId,
    pub(super) partitions: i32,
}

/// The partitions in which one leader has acquired jobs.
pub(super) type Acquired<'a> = Vec<(&'a Source, PartitionData)>;

/// The fetches of one lease.
pub(super) struct Fetch<'a> {
    pub(super) caller: &'a Caller,
    pub(super) id: &'a str,
    pub(super) holder: &'a str,
    pub(super) sources: &'a [Source],
    pub(super) max: u16,
}

impl<'a> Fetch<'a> {
    /// Returns the jobs of the first leader that has some within `wait`. Fails only if none has.
    pub(super) async fn first(&self, wait: Duration) -> Result<Acquired<'a>, ServiceError> {
        let (leaders, mut failure) = self.leaders();
        // With a backlog, simultaneous fetches would each acquire jobs, which must then be given back.
        if leaders.len() > 1 {
            let first = usize::from(self.caller.host.random()[0]) % leaders.len();
            for (leader, topics) in leaders.iter().cycle().skip(first).take(leaders.len()) {
                let found = self.caller.host.within(TURN, self.ask(*leader, topics, Duration::ZERO)).await;
                if let Some(found) = found.and_then(Result::ok).filter(|found| !found.is_empty()) {
                    return Ok(found);
                }
            }
        }
        let mut all: FuturesUnordered<_> = leaders.iter().map(|(to, topics)| self.ask(*to, topics, wait)).collect();
        while let Some(found) = all.next().await {
            match found {
                Ok(found) if found.is_empty() => {}
                Ok(found) => return Ok(found),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or_else(|| Ok(Vec::new()), Err)
    }

    /// Returns the partitions by leader, and an error if one has none.
    fn leaders(&self) -> (BTreeMap<BrokerId, Vec<FetchTopic>>, Option<ServiceError>) {
        let mut leaders = BTreeMap::<BrokerId, Vec<FetchTopic>>::new();
        let mut failure = None;
        for source in self.sources {
            let mut led = BTreeMap::<BrokerId, Vec<FetchPartition>>::new();
            for number in 0..source.partitions {
                if let Some(leader) = self.caller.node.directory.leader(&TopicPartition::new(source.id, number)) {
                    led.entry(leader.broker).or_default().push(FetchPartition::default().with_partition_index(number));
                } else {
                    let text = format!("{}-{number} has no leader", source.name);
                    failure = Some(ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "LEADER_NOT_AVAILABLE", text));
                }
            }
            for (leader, partitions) in led {
                let topic = FetchTopic::default().with_topic_id(source.public_id.0).with_partitions(partitions);
                leaders.entry(leader).or_default().push(topic);
            }
        }
        (leaders, failure)
    }

    async fn ask(&self, to: BrokerId, topics: &[FetchTopic], wait: Duration) -> Result<Acquired<'a>, ServiceError> {
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId(StrBytes::from_string(self.id.to_owned()))))
            .with_member_id(Some(StrBytes::from_string(self.holder.to_owned())))
            .with_max_wait_ms(wait.as_millis() as i32)
            .with_min_bytes(1)
            .with_max_bytes(FETCH_BYTES)
            .with_max_records(self.max.into())
            .with_topics(topics.to_vec());
        let response = self.caller.ask_within(to, &request, 1, wait + TIMEOUT).await?;
        check(response.error_code, response.error_message.as_deref())?;
        let mut found = Vec::new();
        let mut outcome = Ok(());
        for topic in response.responses {
            let Some(source) = self.sources.iter().find(|it| it.public_id.0 == topic.topic_id) else { continue };
            for data in topic.partitions {
                outcome = outcome.and_then(|()| check(data.error_code, data.error_message.as_deref()));
                if !data.acquired_records.is_empty() {
                    found.push((source, data));
                }
            }
        }
        if found.is_empty() {
            outcome?;
            if response.throttle_time_ms > 0 {
                let text = format!("the user's quota is exceeded; try again in {} ms", response.throttle_time_ms);
                return Err(ServiceError::new(StatusCode::TOO_MANY_REQUESTS, "THROTTLING_QUOTA_EXCEEDED", text));
            }
        }
        Ok(found)
    }
}

/// Any error of a leader may pass, except for a missing permission. It may not know a new topic yet, for example.
fn check(code: i16, message: Option<&str>) -> Result<(), ServiceError> {
    ServiceError::check(code, message).map_err(|error| {
        let status =
            if error.status() == StatusCode::FORBIDDEN { error.status() } else { StatusCode::SERVICE_UNAVAILABLE };
        ServiceError::new(status, &ErrorCode::from_code(code).name(), error.message().to_owned())
    })
}
