//! Moves the replicas of one partition, or its leader.

use std::time::Duration;

use kafka_protocol::messages::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use millrace_metadata::{AlterReassignments, Command, CommandResult, LeaderRacks, ReassignPartition};
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode, TopicPartition};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::codec::{self, topic_name};
use crate::error::{Reply, ServiceError, StatusCode};
use crate::host::RequestContext;

/// How long a change of the leader may take.
const TIMEOUT: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT_MS: i32 = 10_000;

/// A move, with exactly one of its fields.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PartitionMove {
    /// The new replicas, the preferred leader first. The move goes on after the response.
    pub replicas: Option<Vec<i32>>,
    /// An in-sync replica that leads from the response on. It becomes the preferred leader too.
    pub leader: Option<i32>,
}

/// Begins a move of replicas, or changes the leader.
pub fn move_partition(caller: Caller, name: String, number: i32, wanted: PartitionMove) -> Reply<'static, ()> {
    Box::pin(async move {
        caller.require_on_cluster(Operation::Alter)?;
        let directory = &caller.node.directory;
        let image = caller.node.directory.image();
        let found = image
            .topic(&name)
            .and_then(|topic| Some((TopicPartition::new(topic.id, number), topic.assignment(number)?)));
        let missing = || {
            ServiceError::missing(ErrorCode::UnknownTopicOrPartition, format!("there is no partition {name}-{number}"))
        };
        let (at, known) = found.ok_or_else(missing)?;
        let leader = match wanted {
            PartitionMove { replicas: Some(replicas), leader: None } => {
                return reassign(&caller, &name, number, replicas).await;
            }
            PartitionMove { replicas: None, leader: Some(leader) } => BrokerId(leader),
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
        reassign(&caller, &name, number, [&leader].into_iter().chain(others).map(|id| id.0).collect()).await?;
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
        Ok(())
    })
}

async fn reassign(caller: &Caller, name: &str, number: i32, replicas: Vec<i32>) -> Result<(), ServiceError> {
    let change = format!("moved {name}-{number} to the brokers {replicas:?}");
    let replicas = Some(replicas.into_iter().map(BrokerId).collect());
    let partitions = vec![ReassignPartition { topic: name.to_owned(), partition: number, replicas }];
    let error = match caller
        .host
        .submit(Command::AlterReassignments(AlterReassignments { partitions, allow_factor_change: true }))
        .await
    {
        CommandResult::AlteredReassignments(outcomes) => outcomes.into_iter().find_map(Result::err),
        CommandResult::Failed(error) => Some(error),
        _ => {
            return Err(ServiceError::internal(
                "the metadata core has answered with the result of another command".to_owned(),
            ));
        }
    };
    error.map_or(Ok(()), |error| Err(ServiceError::of_membership(error)))?;
    caller.changed(change);
    Ok(())
}
