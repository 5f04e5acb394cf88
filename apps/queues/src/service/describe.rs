//! Counts the jobs of a queue, and tells why some do not move.
//!
//! The count of waiting jobs includes every offset that the queue has not read yet. It can be too high for a while,
//! since some of these offsets may hold no job, but a transaction marker, for example.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use millrace_host::{EARLIEST, LATEST, together};
use millrace_metadata::Topic;
use millrace_metadata::config::{
    GROUP_SHARE_RECORD_LOCK_DURATION_MS, SHARE_ISOLATION_LEVEL, SHARE_RECORD_LOCK_DURATION_MS, SHARE_TOPICS, derived,
};
use millrace_metadata::membership::Feature;
use millrace_node::apps::queues::dead_letters::{DeadLetterError, Envelope};
use millrace_node::group::JobCounts;
use millrace_services::caller::Caller;
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_services::lag::coordinators::TIMEOUT;
use millrace_services::lag::jobs::{self, PartitionJobs, QueueJobs};
use millrace_services::offsets::{Partitions, offsets};
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{ErrorCode, Offset};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::stalls::{self, Facts};
pub(super) use millrace_services::lag::jobs::{counts, dead_letter_topic_name, redrive_group};

/// How long a description waits for a leader, as for that of a new topic.
const ELECTION_TIME: Duration = Duration::from_millis(500);
/// The most queues that a list or an explanation asks about.
const MAX_QUEUES: usize = 200;

/// Numbers of jobs.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub struct Jobs {
    /// Jobs that are due, and wait for a worker or for an earlier job of their key. Offsets that no broker has looked
    /// at count as such. `null` while a part is unknown, as without a leader.
    pub waiting: Option<i64>,
    /// Jobs that are known not to be due.
    pub delayed: i64,
    /// Jobs that a worker holds.
    pub running: i64,
    /// Jobs in their back-off.
    pub retrying: i64,
    /// Jobs that were given up, and whose dead letters are not written yet.
    #[serde(rename = "awaiting_letter")]
    pub awaiting_dead_letter: i64,
    /// The age of the oldest waiting job by its timestamp; 0 if there is none, `null` if it is unknown.
    pub oldest_due_seconds: Option<f64>,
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
    /// The dead letters that were neither sent again nor discarded. Those of other queues count until the leader has
    /// read them. `null` without a dead-letter topic, or if its offsets are unknown.
    pub dead: Option<i64>,
    /// The number of workers; `null` if it is unknown.
    pub workers: Option<i64>,
    /// The group's own settings, if the user may read them.
    pub configs: BTreeMap<String, String>,
    /// The partitions of its topics.
    pub partitions: Vec<QueuePartition>,
    /// The reasons why jobs do not move, with their remedies.
    pub problems: Vec<String>,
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

/// Reads what the metadata say about a queue.
pub(super) fn facts(caller: &Caller, id: &str, queue: &QueueJobs) -> Facts {
    let image = caller.node.directory.image();
    let own = image.group_configs().get(id);
    let is_finalized = image.membership().supports(Feature::SlowJobs);
    let firsts = queue.partitions.iter().filter(|one| one.partition.partition == 0);
    let (mirrors, topics): (Vec<&Arc<Topic>>, Vec<_>) =
        firsts.filter_map(|one| image.topic_by_id(one.partition.topic)).partition(|topic| topic.is_mirror());
    let unbound = topics.iter().find(|topic| !super::bind::is_bound(topic, id));
    let letter_refusal = topics.iter().find_map(|topic| match Envelope::new(&image, id.into(), topic, 0) {
        Err(DeadLetterError::Refused(why)) => Some(why),
        _ => None,
    });
    let lock = own.and_then(|own| SHARE_RECORD_LOCK_DURATION_MS.set_in(own));
    let lock = lock.unwrap_or_else(|| image.layers().get(GROUP_SHARE_RECORD_LOCK_DURATION_MS));
    let isolation = own.and_then(|own| own.get(SHARE_ISOLATION_LEVEL.name));
    let mut deleted = own.and_then(|own| SHARE_TOPICS.set_in(own)).unwrap_or_default();
    deleted.retain(|name| image.topic(name).is_none() && caller.may(Operation::Describe, ResourceType::Topic, name));
    let is_visible_mirror = |name: &String| {
        image.topic(name).is_some_and(|it| it.is_mirror()) && caller.may(Operation::Describe, ResourceType::Topic, name)
    };
    Facts {
        id: id.to_owned(),
        deleted,
        now: caller.host.now().wall,
        knows_workers: is_finalized,
        reads_committed: isolation.is_some_and(|level| level == "read_committed"),
        lock_duration: Duration::from_millis(lock.unsigned_abs()),
        mirror: mirrors.first().map(|topic| topic.name.to_string()),
        mirrored_letters: dead_letter_topic_name(&image, id).filter(is_visible_mirror),
        unbound: unbound.filter(|_| is_finalized && image.is_queue(id)).map(|topic| topic.name.to_string()),
        letter_refusal: letter_refusal.filter(|_| dead_letter_topic_name(&image, id).is_some()),
    }
}

fn describe(caller: &Caller, id: &str, queue: &QueueJobs) -> Queue {
    let image = caller.node.directory.image();
    let facts = facts(caller, id, queue);
    let row = |one: &PartitionJobs| {
        let jobs = Jobs {
            waiting: one.waiting(),
            delayed: one.delayed(),
            running: one.count(|it| it.running),
            retrying: one.count(|it| it.retrying),
            awaiting_dead_letter: one.count(|it| it.dead),
            oldest_due_seconds: one.lag(facts.now).seconds,
        };
        let topic = one.topic.to_string();
        let partition = one.partition.partition;
        QueuePartition { topic, partition, jobs, next_due: one.next_due() }
    };
    let waiting = queue.waiting(facts.now);
    let jobs = Jobs {
        waiting: waiting.all_records(),
        delayed: queue.partitions.iter().map(PartitionJobs::delayed).sum(),
        running: queue.count(|it| it.running),
        retrying: queue.count(|it| it.retrying),
        awaiting_dead_letter: queue.count(|it| it.dead),
        oldest_due_seconds: waiting.seconds,
    };
    let may_read_configs = caller.may(Operation::DescribeConfigs, ResourceType::Group, id);
    Queue {
        id: id.to_owned(),
        jobs,
        dead_letter_topic: dead_letter_topic_name(&image, id),
        dead: queue.letters,
        workers: queue.workers(&image),
        configs: image.group_configs().get(id).filter(|_| may_read_configs).map(derived::own).unwrap_or_default(),
        partitions: queue.partitions.iter().map(row).collect(),
        problems: stalls::problems(&facts, queue),
    }
}

pub(super) fn no_queue(id: &str) -> ServiceError {
    ServiceError::missing(ErrorCode::GroupIdNotFound, format!("there is no queue or share group {id}"))
}

/// Counts the jobs of a queue or share group that must exist.
pub(super) async fn measure(caller: &Caller, id: &str) -> Result<QueueJobs, ServiceError> {
    let deadline = caller.host.instant().after(ELECTION_TIME);
    loop {
        let queue = jobs::measure_one(caller, id).await?;
        if !queue.has_group && !caller.node.directory.image().is_queue(id) {
            return Err(no_queue(id));
        }
        if queue.partitions.iter().all(|one| one.backlog.is_some()) || caller.host.instant() >= deadline {
            return Ok(queue);
        }
        caller.host.sleep(ELECTION_TIME / 10).await;
    }
}

/// The jobs of a share group.
pub fn describe_queue(caller: Caller, id: String) -> Reply<'static, Queue> {
    Box::pin(async move {
        caller.require(Operation::Describe, ResourceType::Group, &id)?;
        let queue = measure(&caller, &id).await?;
        Ok(describe(&caller, &id, &queue))
    })
}

/// The groups that have a setting of queues, as far as the user may describe them.
fn ids(caller: &Caller) -> Vec<String> {
    let image = caller.node.directory.image();
    let queues = image.group_configs().keys().filter(|id| image.is_queue(id));
    queues.filter(|id| caller.may(Operation::Describe, ResourceType::Group, id)).cloned().collect()
}

/// The queues, without their partitions.
pub fn list_queues(caller: Caller) -> Reply<'static, Vec<Queue>> {
    Box::pin(async move {
        let ids = ids(&caller);
        if ids.len() > MAX_QUEUES {
            return Err(ServiceError::bad(&format!("there are more than {MAX_QUEUES} queues; ask for them by name")));
        }
        let measured = jobs::measure(&caller, &ids).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        let all = ids.iter().zip(&measured).map(|(id, queue)| describe(&caller, id, queue));
        Ok(all.map(|queue| Queue { partitions: Vec::new(), ..queue }).collect())
    })
}

/// Tells why jobs of the topic `name` do not move, and why dead letters for it are not written.
pub(crate) async fn notes_of_topic(caller: &Caller, name: &str) -> Vec<String> {
    let image = caller.node.directory.image();
    let ids = ids(caller);
    let of_group = async |id: &String| {
        let is_target = dead_letter_topic_name(&image, id).is_some_and(|target| target == name);
        let found = counts(caller, id).await.ok().flatten().unwrap_or_default();
        let found = found.iter().filter_map(|it| Some((&*image.topic_by_id(it.partition.topic)?.name, it)));
        let found = found.filter(|(topic, it)| {
            *topic == name
                || (is_target && it.problem.is_some() && caller.may(Operation::Describe, ResourceType::Topic, topic))
        });
        found
            .flat_map(|(topic, it)| {
                let topic = topic.into();
                let counts = Some(it.clone());
                stalls::of_counts(&PartitionJobs { topic, partition: it.partition, counts, backlog: None })
            })
            .take(3)
            .map(|text| format!("Queue {id}: {text}"))
            .collect::<Vec<_>>()
    };
    let all = together(ids.iter().take(MAX_QUEUES).map(of_group));
    caller.host.within(TIMEOUT, all).await.unwrap_or_default().concat()
}
