//! The route for the series of the cluster, a broker, a topic or a group.

use actix_web::get;
use actix_web::web::{Json, Query};
use millrace_services::error::ErrorBody;
use millrace_services::history::{HistoryOptions, HistoryPoints, series};

use crate::caller::Caller;
use crate::error::ApiError;
use crate::route::{Route, RouteAccess};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(history, RouteAccess::Login)]
}

/// Traffic, latency, sizes or lag in the last hour or day.
#[utoipa::path(tag = "history", params(HistoryOptions),
    responses((status = 200, body = HistoryPoints), (status = "default", body = ErrorBody)))]
#[get("/api/v1/history")]
async fn history(caller: Caller, options: Query<HistoryOptions>) -> Result<Json<HistoryPoints>, ApiError> {
    Ok(Json(series(caller.user, options.into_inner()).await?))
}
