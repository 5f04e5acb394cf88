//! The route for the state of the cluster.

use actix_web::get;
use actix_web::web::Json;
use millrace_services::status::{self, ClusterStatus};
use millrace_types::acl::Operation;

use crate::caller::Caller;
use crate::route::{Route, RouteAccess};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(cluster_status, RouteAccess::Cluster(Operation::Describe)).for_commands()]
}

/// The brokers, the acceptors, the feature level and the operations.
#[utoipa::path(tag = "cluster", responses((status = 200, body = ClusterStatus)))]
#[get("/api/v1/cluster/status")]
async fn cluster_status(caller: Caller) -> Json<ClusterStatus> {
    Json(status::cluster_status(caller.user).await)
}
