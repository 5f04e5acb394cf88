//! Creates the state of the handlers, and starts the threads.

use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use metrics_exporter_prometheus::PrometheusHandle;
use millrace_metadata::config::{Application, Share};
use millrace_pools::Kind;
use millrace_server::config::{ADMIN_LISTENER_NAME, Config};
use millrace_server::error::StartError;
use millrace_server::own_client::local::LocalClient;
use millrace_server::own_client::remote::RemoteClient;
use millrace_server::state::ServerState;
use millrace_services::app::Service;
use millrace_services::background;
use millrace_services::caller::{Caller, Options};
use millrace_services::host::Task;

use super::app::Routes;
use super::dialect::AtRoot;
use super::host::RealHost;
use super::login::Logins;
use super::pools::Pools;
use super::port::Ports;
use super::routes::{self, configure};
use super::server::{self, Servers};
use super::{State, commands, monitoring_port};

/// The maximum number of connections of the HTTP interface.
const CONNECTIONS_MAX: usize = 256;

/// A port has one connection for so many bytes of the searches' share, since the HTTP library's buffers grow unasked.
const SHARE_PER_CONNECTION: usize = 64 << 10;

/// The maximum number of connections for probes and metrics.
const MONITORING_CONNECTIONS_MAX: usize = 32;

/// Starts the HTTP interface, with one thread for each port, one for the history, and one for the calls of other brokers.
/// Returns them, and the broker as a caller of its services.
///
/// # Errors
/// When a thread cannot be started.
pub fn start(
    config: &Config,
    ports: &Ports,
    shared: &Arc<ServerState>,
    recorder: PrometheusHandle,
    apps: &'static [&'static dyn Routes],
) -> Result<(Servers, Caller), StartError> {
    let client = LocalClient::new(Arc::clone(shared));
    let others = RemoteClient::new(Arc::clone(shared));
    let sharing = ports.admin.iter().chain(&ports.registry).count().max(1);
    let affordable = shared.node.settings.memory(Share::Searches) / SHARE_PER_CONNECTION;
    let connections = CONNECTIONS_MAX.min(affordable).min(shared.clients.descriptors.http / sharing);
    let monitoring = ports.monitoring.as_ref().map_or(0, |_| MONITORING_CONNECTIONS_MAX.min(connections));
    shared.node.pools.get(Kind::HttpConnections).sized(sharing * connections + monitoring);
    let pools = Pools::new();
    let options = Options {
        connections,
        record_threads: pools.threads,
        is_way_around_logins: config.is_http_a_way_around_logins(),
        audit_listener: ADMIN_LISTENER_NAME.into(),
        internal_listener: Arc::clone(&shared.internal_listener),
    };
    let host = Arc::new(RealHost { shared: Arc::clone(shared), client, others, keys: config.keys.clone(), pools });
    let services = apps.iter().map(|app| *app as &dyn Service).collect();
    let broker = background::create(host.clone(), Arc::clone(&shared.node), options, services);
    let attached: Vec<Task> = apps.iter().filter_map(|app| app.attach(shared, &broker)).collect();
    let logins = Logins::new();
    let has_login = config.has_http_login();
    let state = Data::new(State { shared: Arc::clone(shared), broker: broker.clone(), recorder, logins, has_login });
    let services = broker.clone();
    let mut servers = Vec::new();
    if let Some(port) = &ports.admin {
        let state = state.clone();
        let routes = move |config: &mut ServiceConfig| configure(config.app_data(state), apps);
        servers.push(port.serve(connections, Some(Arc::clone(shared)), routes)?);
    }
    if let Some(port) = &ports.registry {
        let state = state.clone();
        let routes = move |config: &mut ServiceConfig| {
            let registry = apps.iter().filter(|app| app.application() == Application::Registry);
            let routes = registry.flat_map(|app| app.routes()).collect();
            routes::behind_gate(config.app_data(state).app_data(AtRoot), routes, apps);
        };
        servers.push(port.serve(connections, Some(Arc::clone(shared)), routes)?);
    }
    if let Some(port) = &ports.monitoring {
        let state = state.clone();
        let is_closed = ports.is_closed;
        let routes =
            move |config: &mut ServiceConfig| monitoring_port::configure(config.app_data(state), is_closed, apps);
        servers.push(port.serve(monitoring, Some(Arc::clone(shared)), routes)?);
    }
    servers
        .push(server::Server::without_socket("history", async |stopped| background::run_slow(broker, stopped).await)?);
    servers.push(server::Server::without_socket("http-background", async move |stopped| {
        actix_rt::spawn(host.serve_calls(state.broker.clone()));
        actix_rt::spawn(commands::serve(state.clone(), move |config| routes::configure_commands(config, apps)));
        for task in attached {
            actix_rt::spawn(task());
        }
        background::run(state.broker.clone(), stopped).await;
    })?);
    Ok((Servers(servers), services))
}
