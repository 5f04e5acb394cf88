//! Counts the jobs of a queue, and tells why some do not move.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join;
use millrace_ask::{EARLIEST, LATEST, RetryBudget, routed, together};
use millrace_cluster::calls::RoutedCall;
use millrace_metadata::config::{DEAD_LETTER_TOPIC, is_queue_key};
use millrace_metadata::membership::Feature;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_node::dead_letters::{DeadLetterError, Envelope};
use millrace_node::group::{DelayCapacity, JobCounts, ShareCall};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{ErrorCode, Offset};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::error::{Reply, ServiceError, StatusCode};
use crate::offsets::{Partitions, offsets};

/// How long a coordinator has to answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The most queues that a list or an explanation asks about.
const MAX_QUEUES: usize = 200;

/// Numbers of jobs.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub struct Jobs {
    /// Jobs that wait for a worker or for an earlier job of their key, and the offsets that the group has not looked
    /// at. `null` while a leader does not answer.
    pub waiting: Option<i64>,
    /// Jobs that the group has seen, and that are not due.
    pub delayed: i64,
    /// Jobs that a worker holds.
    pub running: i64,
    /// Jobs in their back-off.
    pub retrying: i64,
    /// Jobs that were given up, and whose dead letters are not written yet.
    #[serde(rename = "awaiting_letter")]
    pub awaiting_dead_letter: i64,
}

/// The jobs in one partition.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct QueuePartition {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Its jobs.
    #[serde(flatten)]
    pub jobs: Jobs,
    /// The earliest end of a delay or a back-off, in milliseconds since 1970.
    pub next_due: Option<i64>,
}

/// A share group as a queue.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct Queue {
    /// The group id.
    pub id: String,
    /// The jobs of all partitions.
    #[serde(flatten)]
    pub jobs: Jobs,
    /// The topic that gets the dead letters; `null` if jobs that are given up are dropped.
    pub dead_letter_topic: Option<String>,
    /// The dead letters that were neither sent again nor discarded. It includes those of other groups with the same
    /// topic. `null` without such a topic, or if its offsets are unknown.
    pub dead: Option<i64>,
    /// The group's own settings, if the user may read them.
    pub configs: BTreeMap<String, String>,
    /// The partitions that the group has begun to read.
    pub partitions: Vec<QueuePartition>,
    /// The reasons why jobs do not move, with their remedies.
    pub problems: Vec<String>,
}

/// The share group whose start offsets say how far the dead letters of the queue `id` were sent again.
pub(super) fn redrive_group(id: &str) -> String {
    format!("{id}.redrive")
}

pub(super) fn dead_letter_topic_name(image: &Image, id: &str) -> Option<String> {
    image.group_configs().get(id)?.get(DEAD_LETTER_TOPIC.name).filter(|name| !name.is_empty()).cloned()
}

/// Asks the coordinator of `id`. Returns `None` if there is no such share group.
pub(super) async fn counts(caller: &Caller, id: &str) -> Result<Option<Vec<JobCounts>>, ServiceError> {
    let image = caller.node.directory.image();
    if !image.membership().supports(Feature::Queues) {
        let text = "queues need a finalized upgrade: run `millrace cluster finalize`".to_owned();
        return Err(ServiceError::new(StatusCode::CONFLICT, "UNSUPPORTED_VERSION", text));
    }
    if image.topic(CONSUMER_OFFSETS).is_none() {
        return Ok(None);
    }
    let call = RoutedCall::Share { group: id.into(), body: ShareCall::CountJobs.encode() };
    let (send, retry_budget) = (&|call| caller.host.call(call), RetryBudget::new(caller, TIMEOUT));
    match routed(send, retry_budget, call, &[ErrorCode::GroupIdNotFound], |body| JobCounts::decode(&body).ok()).await {
        Ok(counts) => Ok(Some(counts)),
        Err(failure) => match failure.into_cause() {
            ErrorCode::GroupIdNotFound => Ok(None),
            code => {
                let text = format!("the coordinator of group {id} does not answer: {}", code.message());
                Err(ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "COORDINATOR_NOT_AVAILABLE", text))
            }
        },
    }
}

/// Returns for each of the `wanted` partitions the offsets from its entry in `read` to its end, if these are known.
async fn unread(caller: &Caller, wanted: &Partitions, read: &[JobCounts]) -> BTreeMap<(String, i32), (Offset, Offset)> {
    let image = caller.node.directory.image();
    let (starts, ends) = join(offsets(caller, wanted, EARLIEST), offsets(caller, wanted, LATEST)).await;
    let named = |it: &JobCounts| {
        Some(((image.topic_by_id(it.partition.topic)?.name.to_string(), it.partition.partition), it.next))
    };
    let read: BTreeMap<_, _> = read.iter().filter_map(named).collect();
    let rest = |(key, end): ((String, i32), Offset)| {
        let from = read.get(&key).copied().unwrap_or(0).max(*starts.get(&key)?);
        Some((key, (from.min(end), end)))
    };
    ends.into_iter().filter_map(rest).collect()
}

/// Returns the offsets of the dead letters that were not sent again, for each partition of the dead-letter topic
/// `name`.
pub(super) async fn dead_letters(caller: &Caller, id: &str, name: &str) -> Result<Vec<(Offset, Offset)>, ServiceError> {
    let missing = || ServiceError::missing(ErrorCode::UnknownTopicOrPartition, format!("there is no topic {name}"));
    let count = caller.node.directory.image().topic(name).ok_or_else(missing)?.partition_count();
    let done = counts(caller, &redrive_group(id)).await?.unwrap_or_default();
    let mut found = unread(caller, &Partitions::from([(name.to_owned(), (0..count).collect())]), &done).await;
    let known = |number| {
        let text = || format!("{name}-{number} has no leader that answers");
        found
            .remove(&(name.to_owned(), number))
            .ok_or_else(|| ServiceError::new(StatusCode::SERVICE_UNAVAILABLE, "LEADER_NOT_AVAILABLE", text()))
    };
    (0..count).map(known).collect()
}

/// The reasons why the jobs of a partition do not move.
fn problems(name: &str, it: &JobCounts) -> Vec<String> {
    let place = format!("{name}-{}", it.partition.partition);
    let dead_letters =
        it.problem.iter().map(|why| format!("{} jobs of {place} wait for their dead letters. {why}", it.dead));
    let full = (it.is_full && it.free == 0 && it.running < it.blocked + it.retrying + it.dead).then(|| {
        format!(
            "Later jobs of {place} wait, because share.partition.max.record.locks is reached: {} jobs are running, {} \
             retrying, {} behind their keys, and {} without a letter.",
            it.running, it.retrying, it.blocked, it.dead
        )
    });
    let crowded = match it.room {
        DelayCapacity::Ample => None,
        DelayCapacity::Scarce => Some(format!("{place} takes no more delayed jobs")),
        DelayCapacity::Full => {
            Some(format!("The jobs of {place} from offset {} on wait, and it takes no more", it.next))
        }
    };
    let crowded =
        crowded.map(|it| it + ", because the coordinator lacks memory for delayed jobs. Raise memory.budget.bytes.");
    dead_letters.chain(full).chain(crowded).collect()
}

async fn describe(caller: &Caller, id: &str) -> Result<Option<Queue>, ServiceError> {
    let image = caller.node.directory.image();
    let (read, configs) = (counts(caller, id).await?, image.group_configs().get(id));
    if read.is_none() && !configs.is_some_and(|own| own.keys().any(|key| is_queue_key(key))) {
        return Ok(None);
    }
    let (read, dead_letter_topic) = (read.unwrap_or_default(), dead_letter_topic_name(&image, id));
    let may_see = |name: &str| caller.may(Operation::Describe, ResourceType::Topic, name);
    let visible = read
        .iter()
        .filter_map(|it| Some((image.topic_by_id(it.partition.topic).filter(|topic| may_see(&topic.name))?, it)));
    let visible: Vec<_> = visible.collect();
    // A partition that was added has jobs before the group knows it.
    let wanted =
        visible.iter().map(|(topic, _)| (topic.name.to_string(), (0..topic.partition_count()).collect())).collect();
    let dead =
        async { dead_letters(caller, id, dead_letter_topic.as_deref().filter(|name| may_see(name))?).await.ok() };
    let (unread, dead) = join(unread(caller, &wanted, &read), dead).await;
    let known: BTreeMap<_, _> =
        visible.iter().map(|(topic, it)| ((&*topic.name, it.partition.partition), *it)).collect();
    let row = |(topic, partition): (&String, i32)| {
        let (it, unread) = (known.get(&(topic.as_str(), partition)), unread.get(&(topic.clone(), partition)));
        let of = |field: fn(&JobCounts) -> i64| it.map_or(0, |it| field(it));
        let jobs = Jobs {
            waiting: unread.map(|(from, end)| end - from + of(|it| it.free + it.blocked)),
            delayed: of(|it| it.delayed),
            running: of(|it| it.running),
            retrying: of(|it| it.retrying),
            awaiting_dead_letter: of(|it| it.dead),
        };
        QueuePartition { topic: topic.clone(), partition, jobs, next_due: it.and_then(|it| it.next_due) }
    };
    let partitions: Vec<_> =
        wanted.iter().flat_map(|(name, all)| all.iter().map(move |at| (name, *at))).map(row).collect();
    let mut problems: Vec<_> = visible.iter().flat_map(|(topic, it)| problems(&topic.name, it)).collect();
    if dead_letter_topic.is_some() && read.iter().all(|it| it.problem.is_none()) {
        let check = |name: &String| Envelope::new(&image, id.into(), image.topic(name)?, 0).err();
        if let Some(DeadLetterError::Refused(why)) = wanted.keys().find_map(check) {
            problems.push(format!("No dead letter can be written. {why}"));
        }
    }
    let sum = |field: fn(&Jobs) -> i64| partitions.iter().map(|one| field(&one.jobs)).sum();
    let jobs = Jobs {
        waiting: partitions.iter().map(|one| one.jobs.waiting).sum(),
        delayed: sum(|it| it.delayed),
        running: sum(|it| it.running),
        retrying: sum(|it| it.retrying),
        awaiting_dead_letter: sum(|it| it.awaiting_dead_letter),
    };
    let configs = configs.filter(|_| caller.may(Operation::DescribeConfigs, ResourceType::Group, id));
    let (configs, dead) =
        (configs.cloned().unwrap_or_default(), dead.map(|all| all.iter().map(|(from, end)| end - from).sum()));
    Ok(Some(Queue { id: id.to_owned(), jobs, dead_letter_topic, dead, configs, partitions, problems }))
}

/// The jobs of a share group.
pub fn describe_queue(caller: Caller, id: String) -> Reply<'static, Queue> {
    Box::pin(async move {
        caller.require(Operation::Describe, ResourceType::Group, &id)?;
        let missing =
            || ServiceError::missing(ErrorCode::GroupIdNotFound, format!("there is no queue or share group {id}"));
        describe(&caller, &id).await?.ok_or_else(missing)
    })
}

/// The groups that have a setting of queues, as far as the user may describe them.
fn ids(caller: &Caller) -> Vec<String> {
    let image = caller.node.directory.image();
    let queues = image.group_configs().iter().filter(|(_, own)| own.keys().any(|key| is_queue_key(key)));
    queues.map(|(id, _)| id).filter(|id| caller.may(Operation::Describe, ResourceType::Group, id)).cloned().collect()
}

/// The queues, without their partitions.
pub fn list_queues(caller: Caller) -> Reply<'static, Vec<Queue>> {
    Box::pin(async move {
        let ids = ids(&caller);
        if ids.len() > MAX_QUEUES {
            return Err(ServiceError::bad(&format!("there are more than {MAX_QUEUES} queues; ask for them by name")));
        }
        let all = together(ids.iter().map(|id| describe(&caller, id))).await.into_iter().filter_map(Result::transpose);
        all.map(|queue| Ok(Queue { partitions: Vec::new(), ..queue? })).collect()
    })
}

/// Tells why jobs of the topic `name` do not move, and why dead letters for it are not written.
pub(crate) async fn notes_of_topic(caller: &Caller, name: &str) -> Vec<String> {
    let (image, ids) = (caller.node.directory.image(), ids(caller));
    let of_group = async |id: &String| {
        let is_target = dead_letter_topic_name(&image, id).is_some_and(|target| target == name);
        let found = counts(caller, id).await.ok().flatten().unwrap_or_default();
        let found = found.iter().filter_map(|it| Some((&*image.topic_by_id(it.partition.topic)?.name, it)));
        let found = found.filter(|(topic, it)| {
            *topic == name
                || (is_target && it.problem.is_some() && caller.may(Operation::Describe, ResourceType::Topic, topic))
        });
        found
            .flat_map(|(topic, it)| problems(topic, it))
            .take(3)
            .map(|text| format!("Queue {id}: {text}"))
            .collect::<Vec<_>>()
    };
    let all = together(ids.iter().take(MAX_QUEUES).map(of_group));
    caller.host.within(TIMEOUT, all).await.unwrap_or_default().concat()
}
