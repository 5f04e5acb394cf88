//! The routes of the verdicts.

use actix_web::get;
use actix_web::web::{Json, Query};
use millrace_services::error::ErrorBody;
use millrace_services::verdict::{StopVerdict, Verdict, judge, may_stop};
use millrace_types::acl::Operation;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::route::{Route, RouteAccess};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    let need = RouteAccess::Cluster(Operation::Describe);
    vec![Route::new(cluster_health, need).for_commands(), Route::new(stop_verdict, need).for_commands()]
}

/// Whether the cluster is healthy, and the causes if it is not.
#[utoipa::path(tag = "cluster", responses((status = 200, body = Verdict), (status = "default", body = ErrorBody)))]
#[get("/api/v1/cluster/health")]
async fn cluster_health(caller: Caller) -> Result<Json<Verdict>, ApiError> {
    Ok(Json(judge(&caller).await?))
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
struct Stopping {
    /// The broker's id; by default each broker in turn.
    broker: Option<i32>,
}

/// Whether a broker may stop now, and the outages that its stop would cause.
#[utoipa::path(tag = "cluster", params(Stopping),
    responses((status = 200, body = StopVerdict), (status = "default", body = ErrorBody)))]
#[get("/api/v1/cluster/may-stop")]
async fn stop_verdict(caller: Caller, asked: Query<Stopping>) -> Result<Json<StopVerdict>, ApiError> {
    Ok(Json(may_stop(&caller, asked.broker).await?))
}
