//! Records over HTTP: produce, search, tail and timeline, and the keys and locks of a store.
//!
//! Each route sends Kafka requests to the leaders in its user's name, so ACLs and quotas apply as for any client. No
//! state outlives a request: a cursor holds the position, and any broker accepts it.

mod capacity;
mod conditional;
mod documents;
pub mod form;
mod outlet;
mod proxy;
mod publish;
mod reading;
mod search;
mod store;
mod tail;
mod timeline;
mod topic;
mod writing;

pub(crate) use capacity::Capacity;

use crate::route::Route;

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    let modules =
        [proxy::routes(), publish::routes(), search::routes(), store::routes(), tail::routes(), timeline::routes()];
    modules.into_iter().flatten().collect()
}
