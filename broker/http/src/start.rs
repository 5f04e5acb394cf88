//! Creates the state of the handlers, and starts the threads.

use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use metrics_exporter_prometheus::PrometheusHandle;
use millrace_server::config::Config;
use millrace_server::error::StartError;
use millrace_server::own_client::local::LocalClient;
use millrace_server::own_client::remote::RemoteClient;
use millrace_server::state::ServerState;

use super::login::Logins;
use super::port::Ports;
use super::routes::{self, configure};
use super::server::{self, Servers};
use super::{State, adoption, background, caller, history, monitoring_port, records, registry, verdict};

/// The maximum number of connections of the HTTP interface.
const CONNECTIONS_MAX: usize = 256;

/// The maximum number of connections for probes and metrics.
const MONITORING_CONNECTIONS_MAX: usize = 32;

/// Starts the HTTP interface, with one thread for each port, one for the history, and one for the calls of other brokers.
///
/// # Errors
/// When a thread cannot be started.
pub fn start(
    config: &Config,
    ports: &Ports,
    shared: &Arc<ServerState>,
    recorder: PrometheusHandle,
) -> Result<Servers, StartError> {
    let (client, others) = (LocalClient::new(Arc::clone(shared)), RemoteClient::new(Arc::clone(shared)));
    let sharing = ports.admin.iter().chain(&ports.registry).count().max(1);
    let connections = CONNECTIONS_MAX.min(shared.clients.descriptors.http / sharing);
    let state = Data::new(State {
        shared: Arc::clone(shared),
        client,
        others,
        recorder,
        logins: Logins::new(),
        surveys: verdict::Surveys::default(),
        questions: background::questions(),
        is_way_around_logins: config.is_http_a_way_around_logins(),
        has_login: config.has_http_login(),
        records: records::Capacity::new(connections),
        history: history::History::default(),
        keys: config.keys.clone(),
        searcher: Arc::default(),
        adoption: adoption::Adoption::default(),
        registry: shared.node.directory.image().defaults().schema_registry.then(registry::Host::start).transpose()?,
    });
    let mut servers = Vec::new();
    if let Some(port) = &ports.admin {
        let state = state.clone();
        servers.push(port.serve(connections, Some(Arc::clone(shared)), |config| configure(config.app_data(state)))?);
    }
    if let Some(port) = &ports.registry {
        let state = state.clone();
        let routes = move |config: &mut ServiceConfig| {
            routes::behind_gate(config.app_data(state).app_data(registry::AtRoot), registry::routes());
        };
        servers.push(port.serve(connections, Some(Arc::clone(shared)), routes)?);
    }
    if let Some(port) = &ports.monitoring {
        let (state, is_closed) = (state.clone(), ports.is_closed);
        let routes = move |config: &mut ServiceConfig| monitoring_port::configure(config.app_data(state), is_closed);
        servers.push(port.serve(MONITORING_CONNECTIONS_MAX.min(connections), Some(Arc::clone(shared)), routes)?);
    }
    let broker = caller::Caller::of_broker(&state);
    servers.push(server::Server::without_socket("history", async move |stopped| {
        // A round over thousands of topics takes long, like a sample, and must not delay the calls of other brokers.
        actix_rt::spawn(adoption::run(broker.clone()));
        history::run(broker, stopped).await;
    })?);
    servers.push(server::Server::without_socket("http-background", async move |stopped| {
        background::start(&state);
        stopped.await;
        adoption::cancel_job(&caller::Caller::of_broker(&state));
    })?);
    Ok(Servers(servers))
}
