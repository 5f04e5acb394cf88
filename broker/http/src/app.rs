//! The part of an application that needs a real broker: its HTTP routes, and its ties to the server.

use std::sync::Arc;

use millrace_server::state::ServerState;
use millrace_services::app::Service;
use millrace_services::caller::Caller;
use millrace_services::host::Task;

use crate::dialect::Dialect;
use crate::route::Route;

/// The HTTP interface of an application.
pub trait Routes: Service {
    /// The routes, each with its permission and its OpenAPI description.
    fn routes(&self) -> Vec<Route>;

    /// Describes the bodies that have no Rust type, as a merge patch (RFC 7396) of the OpenAPI document.
    fn openapi_patch(&self) -> Option<&'static str> {
        None
    }

    /// The paths and the errors of another product's API, if the routes imitate one.
    fn dialect(&self) -> Option<&dyn Dialect> {
        None
    }

    /// Connects the service to the server, before any port serves. The result runs beside the service's tasks.
    fn attach(&self, _server: &Arc<ServerState>, _broker: &Caller) -> Option<Task> {
        None
    }
}
