//! The adoption of another Kafka cluster (`docs/design/remote_data.md#adoption`).
//!
//! `core/` has the mirror fetcher and the jobs. [`service`] runs the jobs on a host, and `fetcher` gives the fetcher a
//! thread and connections. `routes` and `commands` steer them.

#![forbid(unsafe_code)]

mod commands;
mod fetcher;
mod routes;
pub mod service;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millrace_cli::app::{self, AppCommand, Commands, TopicNote};
use millrace_cli::error::CliError;
use millrace_client::Admin;
use millrace_client::admin::TopicDescription;
use millrace_http::app::Routes;
use millrace_http::route::Route;
use millrace_metadata::config::Application;
use millrace_server::state::ServerState;
use millrace_services::app::{BackgroundTask, Mirrors, Service};
use millrace_services::caller::{Caller, Question};
use millrace_services::host::Task;

/// The application, as the binary registers it.
pub struct App;

impl Service for App {
    fn application(&self) -> Application {
        Application::Adoption
    }

    fn questions(&self) -> Vec<Question> {
        service::questions()
    }

    fn slow_tasks(&self, broker: &Caller) -> Vec<BackgroundTask> {
        vec![Box::pin(service::run(broker.clone()))]
    }

    fn stop(&self, broker: &Caller) {
        service::cancel_job(broker);
    }

    fn mirrors(&self) -> Option<&dyn Mirrors> {
        Some(&service::LinkState)
    }
}

impl Routes for App {
    fn routes(&self) -> Vec<Route> {
        routes::routes()
    }

    fn openapi_patch(&self) -> Option<&'static str> {
        Some(include_str!("routes/openapi.json"))
    }

    fn attach(&self, server: &Arc<ServerState>, broker: &Caller) -> Option<Task> {
        Some(fetcher::attach(server, broker))
    }
}

impl Commands for App {
    fn commands(&self) -> Vec<AppCommand> {
        vec![AppCommand::new(
            app::Task::Operate,
            "adopt",
            "Follow a running Kafka cluster with the same offsets and groups, and take its place",
            commands::run,
        )]
    }

    fn describe_topics<'a>(
        &self,
        admin: &'a Admin,
        topics: &'a [TopicDescription],
    ) -> LocalBoxFuture<'a, Result<BTreeMap<String, TopicNote>, CliError>> {
        Box::pin(commands::notes_of_mirrors(admin, topics))
    }
}
