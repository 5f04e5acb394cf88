//! Liveness and readiness.

use actix_web::{HttpResponse, get};
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use serde::Serialize;
use utoipa::ToSchema;

use super::caller::Caller;
use crate::route::{Route, RouteAccess};

/// The state of the broker.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Probe)]
pub(super) struct Health {
    /// `alive`, `ready` or `not ready`.
    status: &'static str,
    /// The reason why the broker is not ready. Only a user with DESCRIBE on the cluster gets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(live, RouteAccess::Nothing), Route::new(ready, RouteAccess::Nothing)]
}

/// Whether the process runs.
#[utoipa::path(tag = "health", responses((status = 200, body = Health)))]
#[get("/health/live")]
pub(crate) async fn live() -> HttpResponse {
    HttpResponse::Ok().json(Health { status: "alive", reason: None })
}

/// Whether clients should use this broker. It is not ready while it starts or stops, while it cannot reach a majority
/// of its cluster, and after its metadata log has stopped. The start lasts until the broker adds its redundancy to the
/// cluster.
///
/// Leaderless partitions do not affect readiness, since the other partitions are still served.
#[utoipa::path(tag = "health", responses((status = 200, body = Health), (status = 503, body = Health)))]
#[get("/health/ready")]
pub(crate) async fn ready(caller: Caller) -> HttpResponse {
    match caller.state.shared.why_not_ready() {
        None => HttpResponse::Ok().json(Health { status: "ready", reason: None }),
        Some(reason) => not_ready(caller.may(Operation::Describe, ResourceType::Cluster, CLUSTER).then_some(reason)),
    }
}

pub(super) fn not_ready(reason: Option<String>) -> HttpResponse {
    HttpResponse::ServiceUnavailable().json(Health { status: "not ready", reason })
}
