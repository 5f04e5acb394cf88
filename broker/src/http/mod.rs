//! The HTTP admin interface: health, metrics, the cluster as JSON, and a web console that shows it.
//!
//! The interface has no authentication, so [`crate::config`] allows only a loopback address. Handlers translate HTTP
//! into Kafka requests to this broker ([`crate::own_client::local`]), or to the broker that holds the requested state
//! ([`crate::own_client::remote`]). So any broker can answer for the whole cluster. Changes of membership have no
//! Kafka request, and go to the metadata store directly ([`crate::own_client::metadata`]).

mod brokers;
mod configs;
mod console;
mod error;
pub(crate) mod explain;
mod fallback;
mod force;
mod group_list;
mod groups;
mod guard;
mod head;
mod health;
mod log_dirs;
pub(crate) mod membership;
mod metrics;
mod offsets;
mod openapi;
pub(crate) mod operation;
mod partitions;
mod routes;
pub(crate) mod status;
#[cfg(test)]
mod tests;
pub(crate) mod topics;
pub(crate) mod waiting;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use actix_web::dev::ServerHandle;
use actix_web::web::Data;
use actix_web::{App, HttpServer};
use kafka_protocol::protocol::Request;
use metrics_exporter_prometheus::PrometheusHandle;
use millrace_types::BrokerId;

use crate::error::StartError;
use crate::own_client::local::LocalClient;
use crate::own_client::remote::RemoteClient;
use crate::server_state::ServerState;
use error::ApiError;
use routes::configure;

/// The maximum number of connections of the HTTP interface.
const CONNECTIONS_MAX: usize = 256;

/// The time limit for pending HTTP requests when the broker stops, in seconds.
const SHUTDOWN_SECONDS: u64 = 1;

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
}

impl State {
    /// Creates the handlers' state from the broker's shared state.
    pub(crate) fn new(shared: &Arc<ServerState>, recorder: PrometheusHandle) -> Self {
        let (client, others) = (LocalClient::new(Arc::clone(shared)), RemoteClient::new(Arc::clone(shared)));
        Self { shared: Arc::clone(shared), client, others, recorder }
    }

    /// Sends a request to one of the cluster's brokers, which may be this one.
    async fn ask<R: Request>(&self, broker: BrokerId, request: &R, version: i16) -> Result<R::Response, ApiError> {
        if broker == self.shared.node.settings.broker_id {
            return Ok(self.client.call(request, version).await?);
        }
        Ok(self.others.call(broker, request, version).await?)
    }
}

/// Starts the HTTP admin server on a bound socket, with one thread of its own.
///
/// # Errors
/// When its threads cannot be started.
pub(crate) fn start(listener: TcpListener, state: State) -> Result<ServerHandle, StartError> {
    let connections = CONNECTIONS_MAX.min(state.shared.descriptors.http);
    let state = Data::new(state);
    let server = HttpServer::new(move || App::new().app_data(state.clone()).configure(configure))
        .workers(1)
        .max_connections(connections)
        .disable_signals()
        .shutdown_timeout(SHUTDOWN_SECONDS)
        .listen(listener)
        .map_err(StartError::Thread)?
        .run();
    let handle = server.handle();
    actix_rt::spawn(async move {
        if let Err(error) = server.await {
            tracing::error!(%error, "the admin interface has stopped");
        }
    });
    Ok(handle)
}

/// Binds the interface's address; port 0 chooses any free one.
///
/// # Errors
/// When the address cannot be bound.
pub(crate) fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr), StartError> {
    let bound = TcpListener::bind(address).and_then(|listener| Ok((listener.local_addr()?, listener)));
    let (chosen, listener) =
        bound.map_err(|source| StartError::Bind { address: format!("http://{address}"), source })?;
    Ok((listener, chosen))
}
