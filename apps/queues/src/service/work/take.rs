//! Takes jobs: acquires them, writes them as JSON, and confirms their lease just before the answer.
//!
//! A delivery counts only from its confirmation. So a take that fails or is dropped before costs its jobs nothing.
//!
//! HTTP workers take jobs from the topics in `share.topics`. If that setting is empty, they use the topic that has the
//! queue's name. While the queue has no topic, their requests for jobs (`take`) get the HTTP status 503.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::config::{SHARE_ORDERING, SHARE_TOPICS};
use millrace_node::group::{LeaseCall, LeaseStep};
use millrace_services::caller::Caller;
use millrace_services::capacity::{Purpose, RenderedBody};
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_services::groups::set_starts;
use millrace_services::lag::jobs::counts;
use millrace_services::records::{JobRecord, job_records};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::shell::fill;
use millrace_types::{ErrorCode, TopicId, TopicPartition};
use tokio::sync::Semaphore;

use super::fetch::{Acquired, Fetch, Source};
use super::receipt::{Receipt, ask, permit, require_read};

/// The longest wait at the leaders. The next round finds new partitions and leaders.
const ROUND: Duration = Duration::from_secs(2);
/// The shortest such wait. A leader that competes with others can need several calls to acquire a job.
const SHORT_ROUND: Duration = Duration::from_millis(25);
/// The least time from the start of a round to that of the next.
const INTERVAL: Duration = Duration::from_millis(250);

/// The takes that may wait at the leaders. Further ones poll, and so leave room for other calls between brokers.
struct LongPolls(Semaphore);

impl Default for LongPolls {
    fn default() -> Self {
        Self(Semaphore::new(64))
    }
}

/// The limits of a take.
#[derive(Debug, Clone, Copy)]
pub struct Take {
    /// The most jobs.
    pub max: u16,
    /// How long to wait for the first one.
    pub wait: Duration,
    /// The time of their locks, if it is not the queue's.
    pub ttl: Option<Duration>,
}

/// Takes jobs of the queue `id`. Returns their JSON, or `None` if there is none in time.
pub fn take(caller: Caller, id: String, asked: Take) -> Reply<'static, Option<RenderedBody>> {
    Box::pin(async move {
        let deadline = caller.host.instant().after(asked.wait);
        loop {
            let began = caller.host.instant();
            let long_poll = caller.state::<LongPolls>().0.try_acquire();
            let wait = if long_poll.is_ok() { deadline.since(began).clamp(SHORT_ROUND, ROUND) } else { SHORT_ROUND };
            let taken = round(&caller, &id, Take { wait, ..asked }).await;
            drop(long_poll);
            let goes_on = match &taken {
                Ok(jobs) => jobs.is_none(),
                Err(error) => matches!(error.status().0, 429 | 503 | 504),
            };
            let now = caller.host.instant();
            if !goes_on || now >= deadline {
                return taken;
            }
            caller.host.sleep(began.after(INTERVAL).min(deadline).max(now).since(now)).await;
        }
    })
}

async fn round(caller: &Caller, id: &str, asked: Take) -> Result<Option<RenderedBody>, ServiceError> {
    permit(caller, id)?;
    let sources = sources(caller, id).await?;
    let random = caller.host.random().first_chunk::<16>().map_or(0, |bytes| u128::from_be_bytes(*bytes));
    let mut lease = Lease { caller, id, holder: LeaseCall::holder(asked.ttl, random), is_settled: false };
    let holder = Arc::clone(&lease.holder);
    let fetch = Fetch { caller, id, holder: &holder, sources: &sources, max: asked.max };
    let found = fetch.first(asked.wait).await?;
    if found.is_empty() {
        return Ok(None);
    }
    let body = lease.deliver(found).await?;
    lease.is_settled = true;
    Ok(body)
}

/// Returns the topics to fetch from. Like a share consumer, this creates the group if it is missing.
async fn sources(caller: &Caller, id: &str) -> Result<Vec<Source>, ServiceError> {
    let counted = counts(caller, id).await?;
    // The queue may have been deleted meanwhile.
    permit(caller, id)?;
    let sources = readable(caller, id, counted.iter().flatten().map(|it| it.partition.topic).collect())?;
    // A conflict shows that another worker has been faster.
    if counted.is_none()
        && let Err(error) = set_starts(caller, id, &[]).await
        && error.status() != StatusCode::CONFLICT
    {
        return Err(error);
    }
    Ok(sources)
}

/// Returns the queue's topics that the caller may read. The group must have begun or listed them, since the owner of any
/// topic can name the queue. A queue of an older release is named by no topic.
fn readable(caller: &Caller, id: &str, begun: BTreeSet<TopicId>) -> Result<Vec<Source>, ServiceError> {
    let image = caller.node.directory.image();
    let topics = begun.into_iter().filter_map(|topic| image.topic_by_id(topic));
    let (named, others): (Vec<_>, Vec<_>) = topics.partition(|it| it.settings.queues.iter().any(|it| &**it == id));
    let mut topics = if named.is_empty() { others } else { named };
    let listed = image.group_configs().get(id).and_then(|own| SHARE_TOPICS.set_in(own));
    for name in listed.unwrap_or_else(|| Vec::from_iter(topics.is_empty().then(|| id.to_owned()))) {
        // A link or a restore has yet to bring the state of the deliveries.
        let topic = image.topic(&name).filter(|it| !it.is_mirror() && !image.tiering().is_restoring);
        let topic = topic.filter(|it| topics.iter().all(|known| known.id != it.id));
        topics.extend(topic);
    }
    let readable = topics.iter().filter(|it| caller.may(Operation::Read, ResourceType::Topic, &it.name));
    let Some(first) = readable.clone().chain(&topics).next() else {
        let advice = fill("`millrace queue create GROUP --topic TOPIC` gives it one", &[("GROUP", id)]);
        let text = format!("queue {id} has no topic; {advice}");
        // Workers end after a 404, but the topic may be created again or restored in a moment.
        let code = ErrorCode::UnknownTopicOrPartition.name();
        return Err(ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, &code, text));
    };
    require_read(caller, ResourceType::Topic, &first.name)?;
    let sources = readable.map(|it| Source {
        name: Arc::clone(&it.name),
        id: it.id,
        public_id: it.public_id(),
        partitions: it.partition_count(),
    });
    Ok(sources.collect())
}

/// The lease of one round. If it is dropped before it is settled, all its jobs are given back.
struct Lease<'a> {
    caller: &'a Caller,
    id: &'a str,
    holder: Arc<str>,
    is_settled: bool,
}

impl Lease<'_> {
    fn call(&self, step: LeaseStep, jobs: &[(&Source, JobRecord)]) -> LeaseCall {
        let jobs = jobs.iter().map(|(source, job)| (TopicPartition::new(source.id, job.partition), job.offset));
        LeaseCall { holder: Arc::clone(&self.holder), step, jobs: jobs.collect() }
    }

    /// Confirms as many of the jobs as fit into an answer, and returns that answer.
    async fn deliver(&self, found: Acquired<'_>) -> Result<Option<RenderedBody>, ServiceError> {
        let caller = self.caller;
        let id = self.id;
        let mut place = caller.records.take(&caller.requester, Purpose::Other).await?;
        let mut jobs = Vec::new();
        let mut bytes = 0;
        let room = place.bytes() / 4;
        for (source, data) in found {
            for job in job_records(caller, &source.name, data, room.saturating_sub(bytes), place.pool_bytes()).await? {
                bytes += job.json.as_ref().map_or(0, String::len);
                jobs.push((source, job));
            }
            caller.require(Operation::Read, ResourceType::Topic, &source.name)?;
            if bytes >= room {
                break;
            }
        }
        place.fit(bytes)?;
        permit(caller, id)?;
        let times = ask(caller, id, self.call(LeaseStep::Confirm, &jobs)).await?;
        let image = caller.node.directory.image();
        let ordering = image.group_configs().get(id).and_then(|own| own.get(SHARE_ORDERING.name));
        let is_ordered = ordering.is_some_and(|it| it == "key");
        let mut documents = Vec::new();
        let mut unreadable = Vec::new();
        let mut problem = None;
        for ((source, job), time) in jobs.into_iter().zip(times.0) {
            let partition = TopicPartition::new(source.id, job.partition);
            let offset = job.offset;
            match (&job.json, time) {
                (_, None) => {}
                (Ok(json), Some(time)) => {
                    let receipt = Receipt { partition, offset, holder: Arc::clone(&self.holder) }.text();
                    let count = job.delivery_count;
                    let ttl = time.as_millis();
                    let rest = json.get(1..).unwrap_or_default();
                    let own = format!(r#"{{"receipt":"{receipt}","delivery_count":{count},"ttl_ms":{ttl},"#);
                    documents.push(format!(r#"{own}"ordered":{is_ordered},{rest}"#));
                }
                (Err(why), Some(_)) => {
                    problem = Some(format!("job {offset} of {}-{} has failed: {why}", source.name, job.partition));
                    unreadable.push((source, job));
                }
            }
        }
        if !unreadable.is_empty() {
            // These deliveries must count, or the jobs would stay in front of the queue for ever.
            ask(caller, id, self.call(LeaseStep::Release, &unreadable)).await?;
        }
        if documents.is_empty() {
            let failed = |text| Err(ServiceError::new(StatusCode::INTERNAL_SERVER_ERROR, "INVALID_RECORD", text));
            return problem.map_or(Ok(None), failed);
        }
        RenderedBody::new(format!(r#"{{"jobs":[{}]}}"#, documents.join(",")), place).map(Some)
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        if !self.is_settled {
            let caller = self.caller.clone();
            let id = self.id.to_owned();
            let call = self.call(LeaseStep::Confirm, &[]);
            self.caller.host.spawn(Box::pin(async move {
                let _expires_otherwise = ask(&caller, &id, call).await;
            }));
        }
    }
}
