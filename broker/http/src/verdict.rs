//! The route of the verdict.

use actix_web::get;
use actix_web::web::Json;
use millrace_services::error::ErrorBody;
use millrace_services::verdict::{Verdict, judge};
use millrace_types::acl::Operation;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::route::{Need, Route};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(cluster_health, Need::Cluster(Operation::Describe)).for_commands()]
}

/// Whether the cluster is healthy, and the causes if it is not.
#[utoipa::path(tag = "cluster", responses((status = 200, body = Verdict), (status = "default", body = ErrorBody)))]
#[get("/api/v1/cluster/health")]
async fn cluster_health(caller: Caller) -> Result<Json<Verdict>, ApiError> {
    Ok(Json(judge(&caller).await?))
}
