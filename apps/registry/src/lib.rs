//! The schema registry (`docs/guides/schemas.md`).
//!
//! `core/` has the formats and the registry's state machine. [`service`] runs that on a host, `routes` serves Confluent's
//! API, and `commands` has `millrace schema`.

#![forbid(unsafe_code)]

#[cfg(feature = "interface")]
mod commands;
pub mod mutation;
#[cfg(feature = "interface")]
mod routes;
pub mod service;

use millrace_metadata::config::Application;
use millrace_services::app::{BackgroundTask, Schemas, Service};
use millrace_services::caller::{Caller, Question};
#[cfg(feature = "interface")]
use {
    millrace_cli::app::{self, AppCommand, Commands},
    millrace_cli::schemas::SchemaClient,
    millrace_http::{app::Routes, dialect::Dialect, route::Route},
    millrace_server::state::ServerState,
    millrace_services::host::Task,
    std::sync::Arc,
};

/// The application, as the binary registers it.
pub struct App;

impl Service for App {
    fn application(&self) -> Application {
        Application::Registry
    }

    fn questions(&self) -> Vec<Question> {
        service::questions()
    }

    fn tasks(&self, broker: &Caller) -> Vec<BackgroundTask> {
        vec![Box::pin(service::run(broker.clone()))]
    }

    fn schemas(&self) -> Option<&dyn Schemas> {
        Some(&service::RecordSchemas)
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

    fn dialect(&self) -> Option<&dyn Dialect> {
        Some(&routes::Confluent)
    }

    fn attach(&self, server: &Arc<ServerState>, broker: &Caller) -> Option<Task> {
        let questions = server.clients.validations.take()?;
        let broker = broker.clone();
        Some(Box::new(move || service::serve_validations(broker, questions)))
    }
}

#[cfg(feature = "interface")]
impl Commands for App {
    fn commands(&self) -> Vec<AppCommand> {
        vec![AppCommand::new(
            app::Task::Topics,
            "schema",
            "List, show, register, check and delete the schemas of the registry",
            commands::schema::run,
        )]
    }

    fn schemas(&self) -> Option<&dyn SchemaClient> {
        Some(&commands::RegistryClient)
    }
}
