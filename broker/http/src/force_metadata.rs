//! Compares the brokers' metadata logs, and forces one whose majority of acceptors is lost or split.

use actix_web::web::Json;
use actix_web::{get, post};
use millrace_metadata::{Command, CommandResult, ComparedLog, ForceOrder, ForceRefusal, ForceResult, LogEnd};
use millrace_services::error::{ErrorBody, ServiceError};
use millrace_types::BrokerId;
use millrace_types::acl::Operation;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::caller::Caller;
use super::error::ApiError;
use crate::force::conflict;
use crate::membership::unexpected;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};

/// The metadata log of one broker.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MetadataLog {
    /// The broker.
    broker: i32,
    /// Whether it runs on its registered data directory, so that `survivors` must name it.
    survivor: bool,
    /// Whether it is an acceptor.
    acceptor: bool,
    /// The end of its log; `null` if it does not answer.
    end: Option<MetadataLogEnd>,
}

/// The end of a metadata log.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MetadataLogEnd {
    /// The epoch of the last entry.
    epoch: u64,
    /// The hash of the history up to that epoch.
    hash: String,
    /// The number of topics.
    topics: u64,
    /// Whether the broker has accepted a further entry.
    accepted: bool,
    /// Whether the log has stopped at another history.
    split: bool,
}

/// The brokers that remain of a cluster whose majority of acceptors is lost or split.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Survivors {
    /// All reachable brokers that have kept their disks.
    survivors: Vec<i32>,
    /// For a split log: the broker whose history continues. It must receive this request.
    history_of: Option<i32>,
    /// Must be true: changes that the continued history lacks are given up, even if they were acknowledged.
    #[serde(default)]
    accept_loss: bool,
    /// Whether retention and compaction go on by the last known settings. By default, they are turned off in each topic.
    #[serde(default)]
    keep_deleting: bool,
}

/// The forced metadata log.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ForcedMetadataLog {
    /// The new generation. Brokers of a lower one replace their metadata by those of this one.
    generation: u64,
    /// The last epoch that is kept.
    kept_epoch: u64,
    /// The first acceptors of the generation.
    acceptors: Vec<i32>,
    /// A sentence with the former settings of each topic whose retention or compaction is turned off.
    held: Vec<String>,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    let routes = [
        Route::new(metadata_logs, RouteAccess::Cluster(Operation::Describe)),
        Route::new(force_metadata_log, RouteAccess::Cluster(Operation::Alter)),
    ];
    routes.map(Route::for_commands).into()
}

/// The end of the metadata log on each reachable broker.
#[utoipa::path(tag = "cluster",
    responses((status = 200, body = [MetadataLog]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/cluster/metadata-logs")]
async fn metadata_logs(caller: Caller) -> Result<Json<Vec<MetadataLog>>, ApiError> {
    let ForceResult::Compared(logs) = submit(&caller, None).await? else { return Err(unexpected()) };
    Ok(Json(logs.into_iter().map(describe).collect()))
}

/// Makes the metadata log continue without its lost acceptors, or with one history of a split.
///
/// Refused while a majority of the acceptors works, or did in the last 10 s.
#[utoipa::path(tag = "cluster", request_body = Survivors,
    responses((status = 200, body = ForcedMetadataLog), (status = 409, body = ErrorBody),
        (status = "default", body = ErrorBody)))]
#[post("/api/v1/cluster/force")]
async fn force_metadata_log(caller: Caller, wanted: Body<Survivors>) -> Result<Json<ForcedMetadataLog>, ApiError> {
    let Survivors { survivors, history_of, accept_loss, keep_deleting } = wanted.into_inner();
    if !accept_loss {
        let message = "changes that the continued history lacks are given up for good; confirm this with accept_loss";
        return Err(conflict("LOSS_NOT_ACCEPTED", message));
    }
    let order = ForceOrder {
        survivors: survivors.iter().copied().map(BrokerId).collect(),
        history_of: history_of.map(BrokerId),
        keeps_deleting: keep_deleting,
    };
    let ForceResult::Forced { generation, kept_epoch, acceptors, held } = submit(&caller, Some(order)).await? else {
        return Err(unexpected());
    };
    caller.changed(format!("forced generation {generation} of the metadata log with the survivors {survivors:?}"));
    let acceptors = acceptors.into_iter().map(|id| id.0).collect();
    Ok(Json(ForcedMetadataLog { generation, kept_epoch, acceptors, held }))
}

async fn submit(caller: &Caller, order: Option<ForceOrder>) -> Result<ForceResult, ApiError> {
    match caller.host.submit(Command::Force(order)).await {
        CommandResult::Force(ForceResult::Refused(refusal)) => Err(conflict(name(refusal), &refusal.to_string())),
        CommandResult::Force(result) => Ok(result),
        CommandResult::Failed(error) => Err(ServiceError::of_membership(error).into()),
        _ => Err(unexpected()),
    }
}

const fn name(refusal: ForceRefusal) -> &'static str {
    match refusal {
        ForceRefusal::UnderWay => "UNDER_WAY",
        ForceRefusal::NotHere | ForceRefusal::OtherHistory(_) | ForceRefusal::LongerHistory(_) => "NO_HISTORY_HERE",
        ForceRefusal::Silent(_) => "SURVIVOR_SILENT",
        ForceRefusal::MajorityReachable(_) => "MAJORITY_REACHABLE",
        ForceRefusal::Recent(_) => "MAJORITY_MAY_RETURN",
        ForceRefusal::Split => "HISTORY_NOT_NAMED",
        ForceRefusal::Unknown(_) => "UNKNOWN_SURVIVOR",
        ForceRefusal::LeftOut(_) => "SURVIVOR_LEFT_OUT",
        ForceRefusal::Exhausted => "REFUSED",
    }
}

fn describe(ComparedLog { broker, is_survivor, is_acceptor, end }: ComparedLog) -> MetadataLog {
    let end = end.map(|LogEnd { epoch, hash, topics, has_accepted, is_split }| MetadataLogEnd {
        epoch,
        hash,
        topics,
        accepted: has_accepted,
        split: is_split,
    });
    MetadataLog { broker: broker.0, survivor: is_survivor, acceptor: is_acceptor, end }
}
