//! The routes for emergencies: settings, sizes, deleting records, moving one partition, and the support bundle.

use actix_web::web::{Json, Path, Query};
use actix_web::{HttpResponse, delete, get, patch};
use millrace_services::configs::{self, ClusterChange, ConfigValue};
use millrace_services::error::ErrorBody;
use millrace_services::moves::MovesPreview;
use millrace_services::moving::{self, PartitionMove};
use millrace_services::sizes::{self, Sizes};
use millrace_services::trim::{self, Trim, Trimmed};
use millrace_types::acl::Operation;
use serde::Deserialize;
use serde_json::Value;
use utoipa::IntoParams;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    let routes = [
        Route::new(cluster_configs, RouteAccess::Cluster(Operation::DescribeConfigs)),
        Route::new(alter_cluster_configs, RouteAccess::Cluster(Operation::AlterConfigs)),
        Route::new(topic_sizes, RouteAccess::Cluster(Operation::Describe)),
        Route::new(delete_records, RouteAccess::Topic(Operation::Delete)),
        Route::new(move_partition, RouteAccess::Cluster(Operation::Alter)),
        Route::new(support_bundle, RouteAccess::Cluster(Operation::Describe)),
    ];
    routes.map(Route::for_commands).into()
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
struct OfBroker {
    /// The broker's id; by default the one that answers.
    broker: Option<i32>,
}

/// Every setting of a broker, with its source.
#[utoipa::path(tag = "cluster", params(OfBroker),
    responses((status = 200, body = [ConfigValue]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/cluster/configs")]
async fn cluster_configs(caller: Caller, of: Query<OfBroker>) -> Result<Json<Vec<ConfigValue>>, ApiError> {
    Ok(Json(configs::of_broker(&caller, of.broker).await?))
}

/// Changes settings of the cluster or of a broker, or the log levels of a broker.
#[utoipa::path(tag = "cluster", request_body = ClusterChange,
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[patch("/api/v1/cluster/configs")]
async fn alter_cluster_configs(caller: Caller, change: Body<ClusterChange>) -> Result<HttpResponse, ApiError> {
    configs::alter_cluster(&caller, change.into_inner()).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// The bytes of each topic on each broker.
#[utoipa::path(tag = "cluster", responses((status = 200, body = Sizes)))]
#[get("/api/v1/cluster/sizes")]
async fn topic_sizes(caller: Caller) -> Json<Sizes> {
    Json(sizes::sizes(&caller).await)
}

/// Deletes the oldest records of a topic.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name"), Trim),
    responses((status = 200, body = [Trimmed]), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/topics/{name}/records")]
async fn delete_records(
    caller: Caller,
    name: Path<String>,
    which: Query<Trim>,
) -> Result<Json<Vec<Trimmed>>, ApiError> {
    Ok(Json(trim::delete_records(caller.user, name.into_inner(), which.into_inner()).await?))
}

/// Moves the replicas of a partition, or its leader.
#[utoipa::path(tag = "topics", request_body = PartitionMove,
    params(("name", description = "The topic's name"), ("partition", description = "The partition's number")),
    responses((status = 204), (status = 200, description = "The preview for `dry_run`", body = MovesPreview),
        (status = "default", body = ErrorBody)))]
#[patch("/api/v1/topics/{name}/partitions/{partition}")]
async fn move_partition(
    caller: Caller,
    path: Path<(String, i32)>,
    wanted: Body<PartitionMove>,
) -> Result<HttpResponse, ApiError> {
    let (name, number) = path.into_inner();
    Ok(match moving::move_partition(caller.user, name, number, wanted.into_inner()).await? {
        Some(preview) => HttpResponse::Ok().json(preview),
        None => HttpResponse::NoContent().finish(),
    })
}

/// The state and the settings of the cluster for a bug report, without secrets and records.
#[utoipa::path(tag = "cluster", responses((status = 200, body = Object), (status = "default", body = ErrorBody)))]
#[get("/api/v1/cluster/bundle")]
async fn support_bundle(caller: Caller) -> Result<Json<Value>, ApiError> {
    Ok(Json(millrace_services::bundle::bundle(&caller).await?))
}
