//! The HTTP admin interface: health, metrics, the cluster as JSON, and a web console that shows it.
//!
//! `gate` finds the user of each request and checks its permission. Handlers translate HTTP into Kafka requests in
//! that user's name (`caller`). These go to this broker, or as routed calls to the broker that holds the requested
//! state. So any broker can answer for the whole cluster. Changes of membership have no Kafka request, and go to the
//! metadata store directly ([`millrace_server::own_client::metadata`]).

#![forbid(unsafe_code)]

pub mod adoption;
mod background;
pub mod backup;
mod broker_details;
mod brokers;
mod caller;
pub mod commands;
mod configs;
mod console;
mod error;
pub mod explain;
mod exposition;
mod fallback;
mod force;
mod gate;
pub mod groups;
mod head;
mod health;
mod history;
mod lag;
mod log_dirs;
mod login;
pub mod membership;
mod metrics;
pub mod missing;
mod monitoring_port;
mod offsets;
mod openapi;
pub mod operation;
mod paging;
mod partitions;
mod port;
mod questions;
pub mod records;
mod refusals;
pub mod registry;
mod route;
mod routes;
mod security;
mod server;
mod session;
mod site;
mod start;
pub mod status;
#[cfg(test)]
mod tests;
pub mod tiers;
pub mod time;
mod topic_list;
pub mod topics;
pub mod verdict;
pub mod waiting;

use std::sync::Arc;

use metrics_exporter_prometheus::PrometheusHandle;
use millrace_server::own_client::local::LocalClient;
use millrace_server::own_client::remote::RemoteClient;
use millrace_server::state::ServerState;

use login::Logins;
pub use port::Ports;
pub use server::Servers;
pub use start::start;

/// The state that all handlers share.
pub(crate) struct State {
    /// The state that all threads of the broker share.
    shared: Arc<ServerState>,
    /// The client for this broker.
    client: LocalClient,
    /// The client for the other brokers.
    others: RemoteClient,
    /// The Prometheus recorder that renders `/metrics`.
    recorder: PrometheusHandle,
    /// The sessions of the console, and the passwords that were checked recently.
    logins: Logins,
    /// The last survey of the cluster's health.
    surveys: verdict::Surveys,
    /// The handlers of the questions that brokers ask each other.
    questions: Vec<questions::Question>,
    /// Whether all Kafka clients must log in, but the users of this interface need not.
    is_way_around_logins: bool,
    /// Whether every user of this interface must log in.
    has_login: bool,
    /// The limits and the workers of the routes for records.
    records: records::Capacity,
    /// The samples of traffic and lag.
    history: history::History,
    /// The first unread records that this broker has found for groups.
    searcher: lag::leaders::Searcher,
    /// The cluster keys, which seal the credentials in a backup.
    keys: millrace_server::config::Keys,
    /// The executor and the jobs of adoption.
    adoption: adoption::Adoption,
    /// The schema registry, if it is on.
    registry: Option<registry::Host>,
}
