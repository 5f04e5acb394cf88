//! The bound sockets of the HTTP interface, each with its certificate and its rules for `Host` and `Origin`.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use millrace_metadata::config::{ADMIN_LISTENER, ADMIN_OPEN, MONITORING_LISTENER, SCHEMA_REGISTRY_LISTENER};
use millrace_metadata::security::Authorizer;
use millrace_server::config::{Config, demands_login};
use millrace_server::error::StartError;
use millrace_server::life::preflight::admin_tls;
use millrace_server::net::address::host_name;
use millrace_server::net::bind::{Twin, bind};
use millrace_server::state::ServerState;
use millrace_server::tls::ServerTls;
use millrace_types::SecurityProtocol;

use super::server::{Options, Server};
use super::site::{Hosts, SitePolicy};

/// The HTTP ports of a broker before they serve. A port is `None` if its key is empty.
pub struct Ports {
    /// `admin.listener`.
    pub(super) admin: Option<Port>,
    /// `schema.registry.listener`.
    pub(super) registry: Option<Port>,
    /// `monitoring.listener`.
    pub(super) monitoring: Option<Port>,
    /// Whether every listener for Kafka clients needs a login.
    pub(super) is_closed: bool,
}

impl Ports {
    /// Binds the ports. Port 0 chooses any free one.
    ///
    /// # Errors
    /// When an address cannot be bound, or the certificate cannot be used.
    pub fn bind(config: &Config) -> Result<Self, StartError> {
        let site = SitePolicy::new(config, &host_name());
        let tls = admin_tls(config)?;
        tls.iter().for_each(ServerTls::follow);
        let twin = |key: &str| Twin::of_host("", config.default_hosts.contains(key));
        let bind = |address, key, setting| Port::bind(address, twin(key), setting, site.clone(), tls.clone());
        let admin = config.admin.map(|address| bind(address, ADMIN_LISTENER.name, "--admin, `admin.listener`"));
        let admin = admin.transpose()?;
        let key = SCHEMA_REGISTRY_LISTENER.name;
        let registry = config.registry.map(|address| bind(address, key, "`schema.registry.listener`")).transpose()?;
        config.admin.or(config.registry).into_iter().for_each(|address| warn_of_risks(config, &site, address));
        let monitoring = config
            .monitoring
            .map(|address| {
                Port::bind(
                    address,
                    twin(MONITORING_LISTENER.name),
                    "`monitoring.listener`",
                    SitePolicy::of_monitoring(),
                    None,
                )
            })
            .transpose()?;
        let mut names = config.listeners.iter().map(|listener| listener.name.as_str());
        let all_log_in = names.all(|name| demands_login(&config.broker, name, config.protocol(name)));
        Ok(Self { admin, registry, monitoring, is_closed: all_log_in })
    }

    /// Returns the name and the URL of each port, with the number that was bound.
    #[must_use]
    pub fn urls(&self) -> Vec<(&'static str, &str)> {
        self.all().map(|(name, port)| (name, port.url.as_str())).collect()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = (&'static str, &Port)> {
        let all = [("admin", &self.admin), ("registry", &self.registry), ("monitoring", &self.monitoring)];
        all.into_iter().filter_map(|(name, port)| Some((name, port.as_ref()?)))
    }
}

/// A bound port.
pub(crate) struct Port {
    pub(super) url: String,
    pub(super) site: SitePolicy,
    sockets: Vec<TcpListener>,
    tls: Option<Arc<ServerTls>>,
}

impl Port {
    /// An error names the `setting` that moves the port.
    pub(super) fn bind(
        address: SocketAddr,
        twin: Twin,
        setting: &str,
        site: SitePolicy,
        tls: Option<Arc<ServerTls>>,
    ) -> Result<Self, StartError> {
        let url = |address: SocketAddr| format!("{}://{address}", if tls.is_some() { "https" } else { "http" });
        let bound = bind(&[address], twin).and_then(|sockets| Ok((sockets[0].local_addr()?, sockets)));
        let failed = |source| StartError::Bind { address: format!("{} ({setting})", url(address)), source };
        let (chosen, sockets) = bound.map_err(failed)?;
        Ok(Self { url: url(chosen), site, sockets, tls })
    }

    /// Starts a server for `routes`. It has an audit log if `shared` is given.
    pub(super) fn serve(
        &self,
        connections_max: usize,
        shared: Option<Arc<ServerState>>,
        routes: impl FnOnce(&mut ServiceConfig) + Send + 'static,
    ) -> Result<Server, StartError> {
        let options =
            Options { tls: self.tls.clone(), connections_max, is_exposed: self.site.hosts != Hosts::Loopback, shared };
        let site = Data::new(self.site.clone());
        Server::start(&self.sockets, options, Box::new(move |config| routes(config.app_data(site))))
    }
}

fn warn_of_risks(config: &Config, site: &SitePolicy, address: SocketAddr) {
    let mut names = config.listeners.iter().map(|listener| listener.name.as_str());
    let clients_log_in = names.any(|name| demands_login(&config.broker, name, config.protocol(name)));
    if clients_log_in && !site.demands_login && !Authorizer::of(&config.broker).is_enabled() {
        tracing::warn!(
            "clients must log in, but every process on this machine can administer the cluster through the admin \
             interface; set admin.security.protocol=SASL_SSL, or switch ACLs on"
        );
    }
    if config.broker.get(ADMIN_OPEN) {
        tracing::warn!(
            %address,
            "the console needs no login (--dev, `admin.open`): everybody who reaches it can read, change and delete \
             all that an anonymous client may; use this only for development"
        );
    }
    if site.protocol == SecurityProtocol::SaslPlaintext && !address.ip().to_canonical().is_loopback() {
        tracing::warn!(
            "the admin interface takes passwords without encryption; let only a proxy that terminates TLS reach it"
        );
    }
}
