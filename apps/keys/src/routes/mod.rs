//! A partition of a compacted topic with conditional appends, as a key-value store with locks.

mod keys;
mod list;
mod locks;
mod parameters;
mod watch;

use millrace_http::route::Route;

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [keys::routes(), list::routes(), locks::routes(), watch::routes()].into_iter().flatten().collect()
}
