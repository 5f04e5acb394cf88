//! Measures the lag of all groups that this broker coordinates, and the jobs of its queues.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::{GroupId, ListGroupsRequest};
use millrace_cluster::calls::coordinator_partition;
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_types::{Timestamp, TopicId};
use serde::{Deserialize, Serialize};

use super::coordinators;
use super::jobs::{self, PartitionJobs, QueueJobs};
use super::positions::{self, Group, Lag, Position};
use crate::caller::Caller;
use crate::error::ServiceError;

/// The most groups in one request, so that it does not occupy a coordinator's thread for long.
const GROUPS_PER_REQUEST: usize = 200;

/// The lag of one group.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GroupLag {
    pub(crate) id: String,
    pub(crate) members: usize,
    /// The lag by topic, so that a reader can leave out the topics that its ACLs hide.
    pub(crate) topics: Vec<(TopicId, Lag)>,
}

impl GroupLag {
    pub(crate) fn total(&self) -> Lag {
        Lag::total(self.topics.iter().map(|(_, lag)| *lag))
    }
}

/// The jobs of one queue. `None` means unknown, and an unknown partition makes the others a lower bound.
#[derive(Debug, Clone, Default)]
pub struct QueueSample {
    /// The group id.
    pub id: String,
    /// The jobs that are due, and wait for a worker or their key.
    pub waiting: Option<i64>,
    /// The age of the oldest of them.
    pub oldest_due_seconds: Option<f64>,
    /// The jobs that are not due.
    pub delayed: Option<i64>,
    /// The jobs that workers hold.
    pub running: i64,
    /// The jobs in their back-off.
    pub retrying: i64,
    /// The dead letters that were neither sent again nor discarded, and the jobs that await theirs.
    pub dead: Option<i64>,
    /// The unfinished offsets that have left the log.
    pub lost: i64,
    /// The number of workers.
    pub workers: Option<i64>,
}

impl QueueSample {
    fn new(image: &Image, id: String, jobs: &QueueJobs, now: Timestamp) -> Self {
        let waiting = jobs.waiting(now);
        let awaiting = jobs.count(|it| it.dead);
        let delayed: i64 = jobs.partitions.iter().map(PartitionJobs::delayed).sum();
        Self {
            id,
            waiting: waiting.records,
            oldest_due_seconds: waiting.seconds,
            delayed: (delayed > 0 || waiting.all_records().is_some()).then_some(delayed),
            running: jobs.count(|it| it.running),
            retrying: jobs.count(|it| it.retrying),
            dead: jobs.letters.map(|letters| letters + awaiting).or_else(|| (awaiting > 0).then_some(awaiting)),
            lost: jobs.partitions.iter().map(PartitionJobs::lost).sum(),
            workers: jobs.workers(image),
        }
    }
}

/// The queues of this broker, including those that have no group before their first worker.
fn own_queues(broker: &Caller, image: &Image, groups: &[Group]) -> Vec<String> {
    let led = coordinators::of_topic(broker, CONSUMER_OFFSETS).remove(&Some(broker.me())).unwrap_or_default();
    let is_own = |id: &str| match image.topic(CONSUMER_OFFSETS) {
        Some(topic) => coordinator_partition(id, topic.partition_count()).is_some_and(|at| led.contains(&at)),
        None => image.brokers().keys().next() == Some(&broker.me()),
    };
    let mut ids: BTreeSet<String> =
        image.group_configs().keys().filter(|id| image.is_queue(id) && is_own(id)).cloned().collect();
    ids.extend(groups.iter().filter(|it| jobs::is_queue(image, it)).map(|it| it.described.group_id.to_string()));
    ids.into_iter().collect()
}

async fn own_groups(broker: &Caller) -> Result<Vec<Group>, ServiceError> {
    if !coordinators::is_one(broker, CONSUMER_OFFSETS) {
        return Ok(Vec::new());
    }
    let listed = broker.call(&ListGroupsRequest::default(), 5).await?;
    ServiceError::check(listed.error_code, None)?;
    let ids: Vec<GroupId> = listed.groups.into_iter().map(|group| group.group_id).collect();
    let mut groups = Vec::with_capacity(ids.len());
    for ids in ids.chunks(GROUPS_PER_REQUEST) {
        let loaded = positions::load(broker, broker.me(), ids).await?;
        groups.extend(loaded.into_iter().flatten().filter(|group| group.described.group_state.as_str() != "Dead"));
    }
    Ok(groups)
}

/// Returns the lag of this broker's groups, and its queues. A group that is deleted or moves meanwhile is left out.
pub(crate) async fn sample(broker: &Caller) -> Result<(Vec<GroupLag>, Vec<QueueSample>), ServiceError> {
    let mut groups = own_groups(broker).await?;
    let image = broker.node.directory.image();
    let ids = own_queues(broker, &image, &groups);
    let measured = jobs::measure(broker, &ids).await;
    let queues: BTreeMap<_, _> = ids.into_iter().zip(measured).filter_map(|(id, it)| Some((id, it.ok()?))).collect();
    let measured_at = broker.host.now().wall;
    for group in &mut groups {
        if let Some(queue) = queues.get(group.described.group_id.as_str()).filter(|queue| queue.has_group) {
            queue.correct(&mut group.positions, measured_at);
        }
    }
    let others = groups.iter_mut().flat_map(|group| &mut group.positions).filter(|position| position.jobs.is_none());
    positions::measure(broker, others.collect()).await;
    let now = broker.host.now().wall;
    let of_topic = |positions: &[Position]| {
        Some((positions.first()?.partition.topic, Lag::total(positions.iter().map(|position| position.lag(now)))))
    };
    let lags = groups.iter().map(|group| GroupLag {
        id: group.described.group_id.to_string(),
        members: group.described.members.len(),
        topics: group.positions.chunk_by(|one, other| one.topic == other.topic).filter_map(of_topic).collect(),
    });
    let queues = queues.into_iter().map(|(id, jobs)| QueueSample::new(&image, id, &jobs, measured_at));
    Ok((lags.collect(), queues.collect()))
}
