//! The routes of records, keys and locks.

mod events;
mod kv;
mod outlet;
mod read;
mod write;

pub(crate) use outlet::BodySender;
pub(crate) use write::refuse_as_proxy;

use crate::route::Route;

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [write::routes(), read::routes(), kv::routes()].into_iter().flatten().collect()
}
