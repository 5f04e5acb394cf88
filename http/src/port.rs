//! The bound socket of the HTTP interface, with its certificate and its rules for `Host` and `Origin`.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use millrace_metadata::security::Authorizer;
use millrace_server::config::{Config, demands_login};
use millrace_server::error::StartError;
use millrace_server::life::preflight::admin_tls;
use millrace_server::state::ServerState;
use millrace_server::tls::ServerTls;
use millrace_types::SecurityProtocol;

use super::server::{Options, Server};
use super::site::Site;

/// The HTTP interface before it serves.
pub struct Port {
    /// The URL of the interface, with the port that was bound.
    pub url: String,
    pub(super) site: Site,
    listener: TcpListener,
    tls: Option<Arc<ServerTls>>,
}

impl Port {
    /// Binds `admin.listener`, unless it is empty. Port 0 chooses any free one. `host_name` is the machine's name.
    ///
    /// # Errors
    /// When the address cannot be bound, or the certificate cannot be used.
    pub fn bind(config: &Config, host_name: &str) -> Result<Option<Self>, StartError> {
        let Some(address) = config.admin else { return Ok(None) };
        let (protocol, tls) = (config.admin_protocol, admin_tls(config)?);
        tls.iter().for_each(ServerTls::follow);
        let url = |address: SocketAddr| format!("{}://{address}", if protocol.has_tls() { "https" } else { "http" });
        let bound = TcpListener::bind(address).and_then(|listener| Ok((listener.local_addr()?, listener)));
        let (chosen, listener) = bound.map_err(|source| StartError::Bind { address: url(address), source })?;
        let site = Site::new(config, host_name);
        warn_of_risks(config, &site, chosen);
        Ok(Some(Self { url: url(chosen), site, listener, tls }))
    }

    /// Starts a server for `routes`. It has an audit log if `shared` is given.
    pub(super) fn serve(
        &self,
        connections_max: usize,
        shared: Option<Arc<ServerState>>,
        routes: impl FnOnce(&mut ServiceConfig) + Send + 'static,
    ) -> Result<Server, StartError> {
        let options =
            Options { tls: self.tls.clone(), connections_max, faces_strangers: self.site.demands_login, shared };
        let site = Data::new(self.site.clone());
        Server::start(&self.listener, options, Box::new(move |config| routes(config.app_data(site))))
    }
}

fn warn_of_risks(config: &Config, site: &Site, address: SocketAddr) {
    let mut names = config.listeners.iter().map(|listener| listener.name.as_str());
    let clients_log_in = names.any(|name| demands_login(&config.broker, name, config.protocol(name)));
    if clients_log_in && !site.demands_login && !Authorizer::of(&config.broker).is_enabled() {
        tracing::warn!(
            "clients must log in, but every process on this machine can administer the cluster through the admin \
             interface; set admin.security.protocol=SASL_SSL, or switch ACLs on"
        );
    }
    if site.protocol == SecurityProtocol::SaslPlaintext && !address.ip().to_canonical().is_loopback() {
        tracing::warn!(
            "the admin interface takes passwords without encryption; let only a proxy that terminates TLS reach it"
        );
    }
}
