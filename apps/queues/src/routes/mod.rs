//! The routes of queues, and of their workers.

mod jobs;
mod queues;

use millrace_http::route::Route;

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    queues::routes().into_iter().chain(jobs::routes()).collect()
}
