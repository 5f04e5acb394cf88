//! The route of the verdict.

use actix_web::get;
use actix_web::web::Json;
use millrace_types::acl::{Operation, ResourceType};

use super::causes::{Verdict, verdict};
use super::survey::survey;
use crate::caller::Caller;
use crate::error::{ApiError, ErrorBody};
use crate::route::{Need, Route};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(cluster_health, Need::Cluster(Operation::Describe)).for_commands()]
}

/// Whether the cluster is healthy, and the causes if it is not.
#[utoipa::path(tag = "cluster", responses((status = 200, body = Verdict), (status = "default", body = ErrorBody)))]
#[get("/api/v1/cluster/health")]
async fn cluster_health(caller: Caller) -> Result<Json<Verdict>, ApiError> {
    let survey = survey(&caller).await?;
    Ok(Json(verdict(&survey, &|topic| caller.may(Operation::Describe, ResourceType::Topic, topic))))
}
