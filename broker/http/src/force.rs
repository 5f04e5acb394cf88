//! Forces a new configuration on a partition that has lost the majority of its voters for good.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::post;
use actix_web::web::{Json, Path};
use millrace_replica::{ForceRefusal, ForceResult};
use millrace_server::inbox::message::{ArbiterMessage, ForceRequest};
use millrace_services::error::ErrorBody;
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode, TopicPartition};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use utoipa::ToSchema;

use super::caller::Caller;
use super::error::ApiError;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};

/// How long the HTTP request waits for the replica to write the forced configuration to the write-ahead log.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The remaining voters of a partition that has lost its majority for good.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ForcedVoters {
    /// The brokers with surviving replicas, including the broker that receives this request.
    voters: Vec<i32>,
    /// Must be true: records that only the lost replicas have are given up, even if they were acknowledged.
    #[serde(default)]
    accept_loss: bool,
}

/// The forced configuration.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ForcedConfiguration {
    /// The topic.
    topic: String,
    /// The partition.
    partition: i32,
    /// The generation of the forced configuration. Replicas with a lower generation no longer vote, and replace their
    /// log by that of this configuration's leader.
    generation: u32,
    /// The new voters.
    voters: Vec<i32>,
    /// The log start offset of the broker that sent this response.
    log_start_offset: i64,
    /// The high watermark of the responding broker.
    high_watermark: i64,
    /// The log end offset of the responding broker. Records below it are kept. Acknowledged records from this offset on
    /// are lost, unless another voter has them.
    log_end_offset: i64,
    /// The leader epoch at the log end offset.
    log_end_epoch: i32,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(force, RouteAccess::Cluster(Operation::Alter)).for_commands()]
}

/// Makes a partition continue without its lost voters. Only the brokers in `voters` vote from now on, and records that
/// only the other replicas have are lost.
///
/// Refused while the partition has a leader, or had one in the last 10 s.
#[utoipa::path(tag = "topics", request_body = ForcedVoters,
    params(("name", description = "The topic's name"), ("partition", description = "The partition's number")),
    responses((status = 200, body = ForcedConfiguration), (status = 409, body = ErrorBody), (status = "default", body = ErrorBody)))]
#[post("/api/v1/topics/{name}/partitions/{partition}/force-configuration")]
async fn force(
    caller: Caller,
    path: Path<(String, i32)>,
    wanted: Body<ForcedVoters>,
) -> Result<Json<ForcedConfiguration>, ApiError> {
    let (topic, partition) = path.into_inner();
    if !wanted.accept_loss {
        let message = "records that only the lost replicas have are given up for good; confirm this with accept_loss";
        return Err(conflict("LOSS_NOT_ACCEPTED", message));
    }
    let image = caller.node.directory.image();
    let found = image.topic(&topic).filter(|topic| (0..topic.partition_count()).contains(&partition));
    let Some(found) = found else {
        let code = ErrorCode::UnknownTopicOrPartition;
        return Err(ApiError::missing(code, format!("there is no partition {partition} of a topic {topic}")));
    };
    let named = TopicPartition::new(found.id, partition);
    match ask(&caller, named, &wanted.voters).await {
        Ok(forced) => {
            tracing::warn!(
                %topic, partition, generation = forced.generation, voters = ?forced.voters, log_end = forced.log_end,
                log_epoch = forced.log_epoch, "an operator has forced a new configuration on a partition"
            );
            caller.changed(format!("forced the voters {:?} on partition {topic}-{partition}", wanted.voters));
            Ok(Json(answer(topic, partition, forced)))
        }
        Err(error) => {
            tracing::warn!(%topic, partition, voters = ?wanted.voters, %error, "a forced configuration was refused, or not confirmed in time");
            Err(error)
        }
    }
}

async fn ask(caller: &Caller, partition: TopicPartition, voters: &[i32]) -> Result<ForceResult, ApiError> {
    let (reply, answer) = oneshot::channel();
    let voters = voters.iter().copied().map(BrokerId).collect();
    let arbiter = caller.state.shared.arbiters.placement.partition(&partition);
    caller.state.shared.arbiters.inbox(arbiter).send(ArbiterMessage::Force(ForceRequest { partition, voters, reply }));
    match tokio::time::timeout(TIMEOUT, answer).await {
        Ok(Ok(Ok(forced))) => Ok(forced),
        Ok(Ok(Err(refusal))) => Err(conflict(name(&refusal), &refusal.to_string())),
        Ok(Err(_)) => Err(conflict(name(&ForceRefusal::NotHere), &ForceRefusal::NotHere.to_string())),
        Err(_) => {
            let message = "the configuration is not durable yet, but may still become so".to_owned();
            Err(ApiError::new(StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT", message))
        }
    }
}

pub(crate) fn conflict(error: &str, message: &str) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, error, message.to_owned())
}

fn name(refusal: &ForceRefusal) -> &'static str {
    match refusal {
        ForceRefusal::NotHere => "NO_REPLICA_HERE",
        ForceRefusal::Led(_) => "LEADER_KNOWN",
        ForceRefusal::Recent(_) | ForceRefusal::Corrupt => "ELECTION_MAY_HELP",
        ForceRefusal::Unknown(_) => "UNKNOWN_VOTER",
        ForceRefusal::NotNamed(_) => "NOT_NAMED",
        ForceRefusal::LeftOut(_) => "SURVIVOR_LEFT_OUT",
        ForceRefusal::UnderWay => "UNDER_WAY",
        _ => "REFUSED",
    }
}

fn answer(topic: String, partition: i32, forced: ForceResult) -> ForcedConfiguration {
    ForcedConfiguration {
        topic,
        partition,
        generation: forced.generation,
        voters: forced.voters.into_iter().map(|broker| broker.0).collect(),
        log_start_offset: forced.log_start,
        high_watermark: forced.high_watermark,
        log_end_offset: forced.log_end,
        log_end_epoch: forced.log_epoch,
    }
}
