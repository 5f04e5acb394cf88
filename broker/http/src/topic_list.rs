//! The route for the list of topics.

use actix_web::web::Query;
use actix_web::{HttpResponse, get};
use millrace_services::error::ErrorBody;
use millrace_services::paging::Paging;
use millrace_services::topic_list::{self, ListOptions, TopicRow};

use crate::caller::Caller;
use crate::error::ApiError;
use crate::route::{Route, RouteAccess};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(list_topics, RouteAccess::Login).for_commands()]
}

/// The topics that the user may describe. The header `X-Total-Count` has the number of rows on all pages.
#[utoipa::path(tag = "topics", params(ListOptions, Paging),
    responses((status = 200, body = [TopicRow], headers(("X-Total-Count" = u64, description = "The number of rows"))),
        (status = "default", body = ErrorBody)))]
#[get("/api/v1/topics")]
async fn list_topics(
    caller: Caller,
    options: Query<ListOptions>,
    paging: Query<Paging>,
) -> Result<HttpResponse, ApiError> {
    let (total, rows) = topic_list::list_topics(caller.user, options.into_inner(), paging.into_inner()).await?;
    Ok(HttpResponse::Ok().insert_header(("X-Total-Count", total)).json(rows))
}
