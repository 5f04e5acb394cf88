//! Moves the replicas of one partition or its leader, and changes the replication factor of a topic.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::messages::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use millrace_metadata::membership::Move;
use millrace_metadata::{
    AlterReassignments, Command, CommandResult, LeaderRacks, ReassignPartition, Topic, TopicIds,
    with_replication_factor,
};
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::codec::{self, topic_name};
use crate::error::{Reply, ServiceError, StatusCode};
use crate::host::RequestContext;
use crate::moves::MovesPreview;
use crate::verdict::preview_moves;

/// How long a change of the leader may take.
const TIMEOUT: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT_MS: i32 = 10_000;

/// A move, with either `replicas` or `leader`.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PartitionMove {
    /// The new replicas, the preferred leader first. The move goes on after the response.
    pub replicas: Option<Vec<i32>>,
    /// An in-sync replica that leads from the response on. It becomes the preferred leader too.
    pub leader: Option<i32>,
    /// Only check the move, and show it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// Begins a move of replicas, or changes the leader. With `dry_run`, it returns the move instead.
pub fn move_partition(
    caller: Caller,
    name: String,
    number: i32,
    wanted: PartitionMove,
) -> Reply<'static, Option<MovesPreview>> {
    Box::pin(async move {
        caller.require_on_cluster(Operation::Alter)?;
        let directory = &caller.node.directory;
        let image = caller.node.directory.image();
        let found = image.topic(&name).and_then(|topic| Some((topic, topic.assignment(number)?)));
        let (topic, known) = found.ok_or_else(|| missing(format!("there is no partition {name}-{number}")))?;
        let at = TopicPartition::new(topic.id, number);
        let PartitionMove { replicas, leader, dry_run } = wanted;
        let leader = match (replicas, leader) {
            (Some(replicas), None) => return move_replicas(&caller, topic, number, replicas, dry_run).await,
            (None, Some(leader)) => BrokerId(leader),
            _ => return Err(ServiceError::bad(&"name either `replicas` or `leader`")),
        };
        let refused = |why: &str| {
            let text = format!("broker {leader} cannot lead {name}-{number}: {why}");
            Err(ServiceError::new(StatusCode::CONFLICT, "PREFERRED_LEADER_NOT_AVAILABLE", text))
        };
        if !known.target_replicas().contains(&leader) {
            return refused("it has no replica");
        } else if !directory.leader(&at).is_some_and(|present| present.in_sync.contains(&leader)) {
            return refused("its replica is not in sync");
        } else if image.membership().operation_of(leader).is_some() {
            return refused("it is drained or leaves");
        } else if LeaderRacks::of(&image).passes_over(known, leader) {
            return refused("its rack is not in leader.preferred.racks");
        }
        // The cluster returns each partition to its preferred leader, so the order of the replicas changes first.
        let others = known.target_replicas().iter().filter(|id| **id != leader);
        let replicas = [&leader].into_iter().chain(others).map(|id| id.0).collect();
        if let Some(preview) = move_replicas(&caller, topic, number, replicas, dry_run).await? {
            return Ok(Some(preview));
        }
        let topic = TopicPartitions::default().with_topic(topic_name(&name)).with_partitions(vec![number]);
        let request =
            ElectLeadersRequest::default().with_topic_partitions(Some(vec![topic])).with_timeout_ms(TIMEOUT_MS);
        let frame = codec::encode(&request, 2).map_err(|error| ServiceError::internal(error.to_string()))?;
        let request_context = RequestContext { to: caller.me(), requester: &caller.requester, timeout: TIMEOUT };
        let deadline = caller.host.instant().after(TIMEOUT);
        while directory.leader(&at).is_none_or(|present| present.broker != leader) {
            if caller.host.instant() >= deadline {
                return refused("it is the preferred leader now, but has not taken over within 10 s");
            }
            // The directory shows the outcome, so the response is not read.
            caller.host.request(request_context, frame.clone()).await?;
            caller.host.sleep(INTERVAL).await;
        }
        Ok(None)
    })
}

/// Gives each partition of a topic `factor` replicas. With `dry_run`, it returns the moves instead.
pub fn set_replication_factor<'a>(
    caller: &'a Caller,
    name: &'a str,
    factor: u16,
    dry_run: bool,
) -> Reply<'a, Option<MovesPreview>> {
    Box::pin(async move {
        caller.require_on_cluster(Operation::Alter)?;
        let directory = &caller.node.directory;
        let image = directory.image();
        let topic = image.topic(name).ok_or_else(|| missing(format!("there is no topic {name}")))?;
        let brokers = image.staying_brokers().filter(|broker| broker.holds_data()).count();
        if !(1..=brokers).contains(&usize::from(factor)) {
            let text = format!("replication_factor: it must be from 1 to {brokers}, the number of brokers with data");
            return Err(ServiceError::new(StatusCode::BAD_REQUEST, "INVALID_REPLICATION_FACTOR", text));
        }
        let is_in_sync = |number, id| {
            directory.leader(&TopicPartition::new(topic.id, number)).is_some_and(|leader| leader.in_sync.contains(&id))
        };
        let targets = with_replication_factor(&image, topic, factor.into(), is_in_sync);
        let preview = reassign(caller, topic, targets, dry_run).await?;
        if !dry_run {
            caller.changed(format!("gave topic {name} the replication factor {factor}"));
        }
        Ok(preview)
    })
}

fn missing(text: String) -> ServiceError {
    ServiceError::missing(ErrorCode::UnknownTopicOrPartition, text)
}

async fn move_replicas(
    caller: &Caller,
    topic: &Topic,
    number: i32,
    replicas: Vec<i32>,
    dry_run: bool,
) -> Result<Option<MovesPreview>, ServiceError> {
    if replicas.is_empty() || BTreeSet::from_iter(&replicas).len() < replicas.len() {
        let text = "replicas: name at least one broker, and none twice".to_owned();
        return Err(ServiceError::new(StatusCode::BAD_REQUEST, "INVALID_REPLICA_ASSIGNMENT", text));
    }
    let target = (number, replicas.iter().copied().map(BrokerId).collect());
    let preview = reassign(caller, topic, vec![target], dry_run).await?;
    if !dry_run {
        caller.changed(format!("moved {}-{number} to the brokers {replicas:?}", topic.name));
    }
    Ok(preview)
}

/// Begins the moves of partitions to their `targets`. With `dry_run`, it checks the moves and returns them.
async fn reassign(
    caller: &Caller,
    topic: &Topic,
    targets: Vec<(i32, Vec<BrokerId>)>,
    dry_run: bool,
) -> Result<Option<MovesPreview>, ServiceError> {
    let partitions = targets.iter().map(|(partition, replicas)| ReassignPartition {
        topic: topic.name.to_string(),
        partition: *partition,
        replicas: Some(replicas.clone()),
    });
    let command =
        Command::AlterReassignments(AlterReassignments { partitions: partitions.collect(), allow_factor_change: true });
    let result = if dry_run {
        millrace_metadata::plan(&caller.node.directory.image(), &mut TopicIds::new(0), command).result
    } else {
        caller.host.submit(command).await
    };
    let error = match result {
        CommandResult::AlteredReassignments(outcomes) => outcomes.into_iter().find_map(Result::err),
        CommandResult::Failed(error) => Some(error),
        _ => return Err(ServiceError::unexpected_result()),
    };
    error.map_or(Ok(()), |error| Err(ServiceError::of_membership(error)))?;
    if !dry_run {
        return Ok(None);
    }
    let steps = targets.into_iter().filter_map(|(partition, to)| {
        let from = topic.assignment(partition)?.target_replicas().to_vec();
        (from != to).then_some(Move { topic: topic.id, partition, from, to })
    });
    preview_moves(caller, steps.collect()).await.map(Some)
}
