//! Backups, restore points, undos and restores (`docs/design/remote_data.md`).
//!
//! `core/` has the formats and the jobs. [`service`] runs them on a host, `routes` serves them over HTTP, and `commands`
//! has the command line, which also reads a store directly.

#![forbid(unsafe_code)]

mod commands;
mod routes;
pub mod service;

use millrace_cli::app::{AppCommand, Commands, Task};
use millrace_http::app::Routes;
use millrace_http::route::Route;
use millrace_metadata::config::Application;
use millrace_services::app::{BackgroundTask, Service, Undo};
use millrace_services::caller::{Caller, Question};

use crate::commands::{backup, remote, restore, undo};

/// The application, as the binary registers it.
pub struct App;

impl Service for App {
    fn application(&self) -> Application {
        Application::Backup
    }

    fn questions(&self) -> Vec<Question> {
        service::questions().into_iter().chain(service::continuity::questions()).collect()
    }

    fn tasks(&self, broker: &Caller) -> Vec<BackgroundTask> {
        vec![Box::pin(service::run(broker.clone()))]
    }

    fn undo(&self) -> Option<&dyn Undo> {
        Some(&service::Points)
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
                Task::BackUp,
                "backup",
                "Take a restore point in the remote store, or list them",
                backup::run,
            ),
            AppCommand::new(
                Task::BackUp,
                "restore",
                "Restore a cluster from its remote store, declare a data directory as restored, or get back set-aside records",
                restore::run,
            ),
            AppCommand::new(
                Task::BackUp,
                "remote",
                "Check the remote store of tiered storage, or delete its unexplained objects",
                remote::run,
            ),
            AppCommand::below(
                "topic",
                "restore",
                "Bring a topic back from a restore point, with the offsets of its groups",
                undo::run_for_topic,
            )
            .after_help(undo::TOPIC_EXAMPLES),
            AppCommand::below(
                "group",
                "restore",
                "Move a group that has no members to its offsets in a restore point",
                undo::run_for_group,
            )
            .after_help(undo::GROUP_EXAMPLE),
        ]
    }
}
