//! Keys and locks over HTTP and in the command line (`docs/design/keys.md`).
//!
//! A partition's leader keeps the keys and the leases. A watch is a tail of records, so the requests to that leader are
//! with the services for records.

#![forbid(unsafe_code)]

mod commands;
mod routes;

use millrace_cli::app::{AppCommand, Commands, Task};
use millrace_http::app::Routes;
use millrace_http::route::Route;
use millrace_metadata::config::Application;
use millrace_services::app::Service;

/// The application, as the binary registers it.
pub struct App;

impl Service for App {
    fn application(&self) -> Application {
        Application::Keys
    }
}

impl Routes for App {
    fn routes(&self) -> Vec<Route> {
        routes::routes()
    }

    fn openapi_patch(&self) -> Option<&'static str> {
        Some(include_str!("routes/openapi.json"))
    }
}

impl Commands for App {
    fn commands(&self) -> Vec<AppCommand> {
        vec![
            AppCommand::new(
                Task::Queues,
                "kv",
                "Get, put, delete, list and watch the keys of a key-value store",
                commands::kv::run,
            ),
            AppCommand::new(
                Task::Queues,
                "lock",
                "Run a command while holding a lock, or show, acquire, renew or release one",
                commands::lock::run,
            ),
        ]
    }
}
