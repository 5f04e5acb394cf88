//! Job queues (`docs/guides/queues.md`).
//!
//! A queue is a share group with settings, and the coordinator runs it. [`service`] sets queues up, describes and tends
//! them, and works for HTTP clients. `routes` and `commands` offer that.

#![forbid(unsafe_code)]

#[cfg(feature = "interface")]
mod commands;
#[cfg(feature = "interface")]
mod routes;
pub mod service;

use futures_util::future::LocalBoxFuture;
use millrace_metadata::config::Application;
use millrace_services::app::{BackgroundTask, Service};
use millrace_services::caller::Caller;
#[cfg(feature = "interface")]
use {
    millrace_cli::app::{AppCommand, Commands, Task},
    millrace_http::{app::Routes, route::Route},
};

/// The application, as the binary registers it.
pub struct App;

impl Service for App {
    fn application(&self) -> Application {
        Application::Queues
    }

    fn slow_tasks(&self, broker: &Caller) -> Vec<BackgroundTask> {
        vec![Box::pin(service::bind::run(broker.clone()))]
    }

    fn notes_of_topic<'a>(&self, caller: &'a Caller, topic: &'a str) -> LocalBoxFuture<'a, Vec<String>> {
        Box::pin(service::notes_of_topic(caller, topic))
    }
}

#[cfg(feature = "interface")]
impl Routes for App {
    fn routes(&self) -> Vec<Route> {
        routes::routes()
    }

    fn openapi_patch(&self) -> Option<&'static str> {
        Some(include_str!("routes/openapi.json"))
    }
}

#[cfg(feature = "interface")]
impl Commands for App {
    fn commands(&self) -> Vec<AppCommand> {
        vec![AppCommand::new(
            Task::Queues,
            "queue",
            "Set up job queues, show their jobs, and send dead ones again",
            commands::run,
        )]
    }
}
