//! The routes of records.

pub mod events;
pub mod outlet;
mod read;
mod write;

pub use outlet::BodySender;
pub(crate) use write::refuse_as_proxy;

use crate::route::Route;

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    [write::routes(), read::routes()].into_iter().flatten().collect()
}
