//! The HTTP admin interface: health, metrics, the cluster as JSON, and a web console that shows it.
//!
//! `gate` finds the user of each request and checks its permission. A handler then calls a service of
//! [`millrace_services`], or sends a Kafka request, in that user's name (`caller`). `host` gives the services this
//! broker's clocks, threads and connections. An application adds its routes through [`app::Routes`].

#![forbid(unsafe_code)]

pub mod app;
mod brokers;
pub mod caller;
mod commands;
mod console;
pub mod control;
pub mod dialect;
mod emergency;
pub mod error;
mod explain;
mod exposition;
mod fallback;
mod force;
mod force_metadata;
mod gate;
mod groups;
mod head;
mod health;
mod history;
mod host;
mod log_dirs;
mod login;
mod membership;
mod metrics;
mod monitoring_port;
mod openapi;
pub mod parameters;
mod partitions;
mod pools;
mod port;
pub mod records;
mod refusals;
pub mod route;
pub mod routes;
mod security;
pub mod server;
mod session;
mod site;
mod start;
mod status;
#[cfg(test)]
mod tests;
mod topic_change;
mod topic_list;
mod topics;
mod transcript;
mod verdict;
pub mod waiting;

use std::sync::Arc;

use metrics_exporter_prometheus::PrometheusHandle;
use millrace_server::state::ServerState;

use login::Logins;
pub use millrace_services::caller::Caller as Services;
pub use port::Ports;
pub use server::Servers;
pub use start::start;

/// The state that all handlers share.
pub(crate) struct State {
    /// The state that all threads of the broker share.
    shared: Arc<ServerState>,
    /// The broker itself, as a caller of its services.
    broker: millrace_services::caller::Caller,
    /// The Prometheus recorder that renders `/metrics`.
    recorder: PrometheusHandle,
    /// The passwords that were checked recently.
    logins: Logins,
    /// Whether every user of this interface must log in.
    has_login: bool,
}
