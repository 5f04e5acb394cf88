//! Counts the jobs of queues. A coordinator knows those that its group has looked at, and the leaders know the rest.
//!
//! The lag of a queue does not follow from its start offset, because finished and delayed jobs lie above that offset
//! too. So the count has two parts. The queue's coordinator counts the jobs up to the offset that it has examined, and
//! names the first of them that is due and not running. The partition's leader looks up that job's timestamp, and
//! counts the jobs from the examined offset to the end of its log. Each leader gets one request for all queues.
//!
//! A queue's dead jobs are counted in its dead-letter topic. A separate group records how far redrives have read that
//! topic, and the dead letters that this group has not read are the count. If queues share a dead-letter topic, the
//! leader scans it, 16 MiB at a time, and attributes each dead letter to its queue by a header.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use millrace_cluster::calls::RoutedCall;
use millrace_host::{RetryBudget, routed, together};
use millrace_metadata::config::DEAD_LETTER_TOPIC;
use millrace_metadata::membership::Feature;
use millrace_metadata::{CONSUMER_OFFSETS, Image, Topic};
use millrace_node::group::{Job, JobCounts, ShareCall};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{ErrorCode, Timestamp, TopicId, TopicPartition};

use super::backlog::{Backlog, Place};
use super::coordinators::TIMEOUT;
use super::leaders;
use super::positions::{Group, Lag, Position, age};
use crate::caller::Caller;
use crate::error::{ServiceError, StatusCode};

/// No further coordinator is asked after this time, so that the timeouts of many queues do not add up.
const ASKING_TIME: Duration = Duration::from_secs(4);

/// A coordinator's answer; `None` if there is no such share group.
type Counted = Result<Option<Vec<JobCounts>>, ServiceError>;

/// The jobs of a queue in one partition.
#[derive(Debug, Clone)]
pub struct PartitionJobs {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: TopicPartition,
    /// `None` if the group has not begun to read the partition.
    pub counts: Option<JobCounts>,
    /// `None` if the leader does not answer.
    pub backlog: Option<Backlog>,
}

/// The jobs of a queue.
#[derive(Debug, Clone, Default)]
pub struct QueueJobs {
    /// Whether the share group exists.
    pub has_group: bool,
    /// Whether `partitions` lacks a topic that the caller may not describe.
    pub has_hidden: bool,
    /// Sorted by topic and number.
    pub partitions: Vec<PartitionJobs>,
    /// The dead letters that were neither sent again nor discarded; `None` if they are unknown.
    pub letters: Option<i64>,
}

impl fmt::Display for PartitionJobs {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.topic, self.partition.partition)
    }
}

impl PartitionJobs {
    /// The number of jobs in the state that `field` selects.
    pub fn count(&self, field: fn(&JobCounts) -> i64) -> i64 {
        self.counts.as_ref().map_or(0, field)
    }

    /// The jobs that are due, and wait for a worker or their key.
    pub fn waiting(&self) -> Option<i64> {
        Some(self.backlog.as_ref()?.due + self.count(|it| it.free + it.blocked))
    }

    /// The number of jobs that are not due yet.
    pub fn delayed(&self) -> i64 {
        self.backlog.as_ref().map_or(0, |it| it.delayed) + self.count(|it| it.delayed)
    }

    /// The earliest end of a delay or a back-off.
    pub fn next_due(&self) -> Option<Timestamp> {
        let seen = self.counts.as_ref().and_then(|it| it.next_due);
        seen.into_iter().chain(self.backlog.as_ref().and_then(|it| it.next_due)).min()
    }

    /// The unfinished offsets that have left the log. The coordinator learns of them only by a fetch.
    pub fn lost(&self) -> i64 {
        let next = self.count(|it| it.next);
        let log_start = self.backlog.as_ref().map_or(0, |it| it.log_start);
        // A new queue begins at 0, wherever the log does.
        self.count(|it| it.lost) + if next > 0 { (log_start - next).max(0) } else { 0 }
    }

    /// The unfinished jobs that are due, and the age of the oldest one that waits.
    pub fn lag(&self, now: Timestamp) -> Lag {
        let waiting = self.waiting();
        let oldest = self.backlog.as_ref().and_then(|it| it.oldest);
        // The time of a delayed job says nothing about those that wait.
        let oldest = oldest.filter(|time| *time <= now || self.delayed() == 0);
        let since = oldest.into_iter().chain(self.next_due().filter(|time| *time <= now)).min();
        let seconds = since.map(|time| age(time, now)).or_else(|| (waiting == Some(0)).then_some(0.0));
        let records = waiting.map(|waiting| waiting + self.count(|it| it.running + it.retrying + it.dead));
        Lag { records, seconds, ..Lag::default() }
    }

    fn place(&self) -> (TopicPartition, Place) {
        let first_due = self.counts.as_ref().and_then(|it| it.first_due);
        (self.partition, Place { next: self.count(|it| it.next), first_due, letters_of: None })
    }
}

impl QueueJobs {
    /// The number of jobs in the state that `field` selects.
    pub fn count(&self, field: fn(&JobCounts) -> i64) -> i64 {
        self.partitions.iter().map(|one| one.count(field)).sum()
    }

    /// The waiting jobs and the age of the oldest one, as lower bounds if a part is unknown.
    pub fn waiting(&self, now: Timestamp) -> Lag {
        let lacks_topics = self.has_hidden || (!self.has_group && self.partitions.is_empty());
        let known = self.partitions.iter().map(|one| Lag { records: one.waiting(), ..one.lag(now) });
        Lag::total(known.chain(lacks_topics.then(Lag::default)))
    }

    /// The workers of the topic that has the most. Coordinators count them once the upgrade is finalized.
    pub fn workers(&self, image: &Image) -> Option<i64> {
        let most = self.partitions.iter().map(|one| one.count(|it| it.workers)).max();
        most.filter(|_| image.membership().supports(Feature::SlowJobs))
    }

    /// Gives `positions` the lag of their jobs. Finished and delayed jobs lie above the start offset, and are no lag.
    pub fn correct(&self, positions: &mut [Position], now: Timestamp) {
        let lags: BTreeMap<_, _> = self.partitions.iter().map(|one| (one.partition, one.lag(now))).collect();
        for position in positions {
            position.jobs = lags.get(&position.partition).copied();
        }
    }
}

/// Whether `group` is a share group with a key of queues or a scheduled topic.
pub(crate) fn is_queue(image: &Image, group: &Group) -> bool {
    let is_scheduled = |it: &Position| image.topic(&it.topic).is_some_and(|topic| topic.settings.is_scheduled);
    group.described.protocol_type.as_str() == "share"
        && (image.is_queue(group.described.group_id.as_str()) || group.positions.iter().any(is_scheduled))
}

/// The share group whose start offsets say how far the dead letters of the queue `id` were sent again.
pub fn redrive_group(id: &str) -> String {
    format!("{id}.redrive")
}

/// The topic for the dead letters of the group `id`, if it has one.
pub fn dead_letter_topic_name(image: &Image, id: &str) -> Option<String> {
    image.group_configs().get(id)?.get(DEAD_LETTER_TOPIC.name).filter(|name| !name.is_empty()).cloned()
}

fn unanswered(id: &str, why: &str) -> ServiceError {
    let text = format!("the coordinator of group {id} does not answer: {why}");
    ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "COORDINATOR_NOT_AVAILABLE", text)
}

/// Asks the coordinator of `id` for its counts.
pub async fn counts(caller: &Caller, id: &str) -> Counted {
    let image = caller.node.directory.image();
    if !image.membership().supports(Feature::Queues) {
        let text = "queues need a finalized upgrade: run `millrace cluster finalize`".to_owned();
        return Err(ServiceError::new(StatusCode::CONFLICT, "UNSUPPORTED_VERSION", text));
    }
    call(caller, id, &ShareCall::CountJobs, TIMEOUT).await
}

/// Sends the coordinator of `id` a call that it answers with its counts. The call may arrive twice.
pub async fn call(caller: &Caller, id: &str, call: &ShareCall, timeout: Duration) -> Counted {
    if caller.node.directory.image().topic(CONSUMER_OFFSETS).is_none() {
        return Ok(None);
    }
    let call = RoutedCall::Share { group: id.into(), body: call.encode() };
    let send = &|call| caller.host.call(call);
    let retry_budget = RetryBudget::new(caller, timeout);
    let refusals = [ErrorCode::GroupIdNotFound, ErrorCode::PolicyViolation];
    match routed(send, retry_budget, call, &refusals, |body| JobCounts::decode(&body).ok()).await {
        Ok(counts) => Ok(Some(counts)),
        Err(failure) => match failure.into_cause() {
            ErrorCode::GroupIdNotFound => Ok(None),
            ErrorCode::PolicyViolation => {
                let text = format!("the coordinator of group {id} lacks memory for the state of another partition");
                Err(ServiceError::new(StatusCode::CONFLICT, "POLICY_VIOLATION", text))
            }
            code => Err(unanswered(id, code.message())),
        },
    }
}

/// Lists all partitions of `topics`, since an added one has jobs before the group knows it.
fn partitions_of(topics: &[&Arc<Topic>], counts: Vec<JobCounts>) -> Vec<PartitionJobs> {
    let mut counts: BTreeMap<_, _> = counts.into_iter().map(|it| (it.partition, it)).collect();
    let mut all = Vec::new();
    for topic in topics {
        for partition in (0..topic.partition_count()).map(|number| TopicPartition::new(topic.id, number)) {
            let counts = counts.remove(&partition);
            all.push(PartitionJobs { topic: Arc::clone(&topic.name), partition, counts, backlog: None });
        }
    }
    all
}

/// Counts the jobs of the groups `ids`, in that order, in the topics that the caller may describe. Each leader gets one
/// question for them all.
pub async fn measure(caller: &Caller, ids: &[String]) -> Vec<Result<QueueJobs, ServiceError>> {
    let image = &caller.node.directory.image();
    let deadline = caller.host.instant().after(ASKING_TIME);
    let may_see = |topic: &Topic| caller.may(Operation::Describe, ResourceType::Topic, &topic.name);
    let ask = |id: String| async move {
        if caller.host.instant() < deadline { counts(caller, &id).await } else { Err(unanswered(&id, "timed out")) }
    };
    let counted = together(ids.iter().cloned().map(ask)).await;
    let mut writers = BTreeMap::<String, usize>::new();
    for name in image.group_configs().keys().filter_map(|id| dead_letter_topic_name(image, id)) {
        *writers.entry(name).or_default() += 1;
    }
    let writers = &writers;
    let letters = together(ids.iter().map(|id| async move {
        let topic = image.topic(&dead_letter_topic_name(image, id)?).filter(|topic| may_see(topic))?;
        let letters_of = (*writers.get(&*topic.name)? > 1).then(|| Job::hash(Some(id.as_bytes())));
        let redriven = partitions_of(&[topic], ask(redrive_group(id)).await.ok()?.unwrap_or_default());
        let places = redriven.iter().map(|one| (one.partition, Place { letters_of, ..one.place().1 }));
        Some(places.collect::<Vec<_>>())
    }))
    .await;
    let mut named = BTreeMap::<&str, BTreeSet<TopicId>>::new();
    for topic in image.unsorted_topics() {
        for id in image.queues_of(topic) {
            named.entry(id).or_default().insert(topic.id);
        }
    }
    let mut all: Vec<Result<QueueJobs, ServiceError>> = Vec::new();
    for (id, counted) in ids.iter().zip(counted) {
        all.push(counted.map(|counts| {
            let mut topics = named.remove(id.as_str()).unwrap_or_default();
            topics.extend(counts.iter().flatten().map(|it| it.partition.topic));
            let (mut visible, hidden): (Vec<&Arc<Topic>>, Vec<_>) =
                topics.into_iter().filter_map(|topic| image.topic_by_id(topic)).partition(|topic| may_see(topic));
            visible.sort_unstable_by(|left, right| left.name.cmp(&right.name));
            let has_group = counts.is_some();
            let partitions = partitions_of(&visible, counts.unwrap_or_default());
            QueueJobs { has_group, has_hidden: !hidden.is_empty(), partitions, letters: None }
        }));
    }
    let places = all.iter().flatten().flat_map(|queue| &queue.partitions).map(PartitionJobs::place);
    let places = places.chain(letters.iter().flatten().flatten().copied()).collect();
    let backlogs = leaders::backlogs(caller, places).await;
    for (queue, letters) in all.iter_mut().zip(letters) {
        let Ok(queue) = queue else { continue };
        for one in &mut queue.partitions {
            one.backlog = backlogs.get(&one.place()).cloned();
        }
        let count = |place: &(TopicPartition, Place)| backlogs.get(place).map(|it| it.due + it.delayed);
        queue.letters = letters.and_then(|places| places.iter().map(count).sum::<Option<i64>>());
    }
    all
}

/// Counts the jobs of one group.
pub async fn measure_one(caller: &Caller, id: &str) -> Result<QueueJobs, ServiceError> {
    Ok(measure(caller, &[id.to_owned()]).await.pop().transpose()?.unwrap_or_default())
}
