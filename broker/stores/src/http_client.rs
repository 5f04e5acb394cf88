//! The settings of ureq for all HTTP requests: those to a store, of the command line, and for the keys of tokens.
//!
//! Only the user names the host. So ureq follows no redirect, and takes no proxy from the environment. ureq's own
//! TLS takes no verifier, so the connection gets the TLS of the Kafka client, and both accept the same certificates.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use ureq::config::ConfigBuilder;
use ureq::typestate::AgentScope;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error};

/// The protection of a connection.
#[derive(Debug, Clone)]
pub enum Protection {
    /// HTTP to any host.
    None,
    /// HTTP to this machine. A request to another one fails with [`Error::TlsRequired`] before it connects.
    Loopback,
    /// HTTPS.
    Tls(Arc<ClientConfig>),
}

/// Returns a client whose requests take at most `timeout`, from resolving the host to the last byte. It returns
/// responses of every status.
pub fn agent(protection: Protection, timeout: Duration) -> Agent {
    let config = settings().max_idle_connections(0).timeout_global(Some(timeout));
    Agent::with_parts(config.build(), protection, DefaultResolver::default())
}

/// The settings that all clients share.
pub(crate) fn settings() -> ConfigBuilder<AgentScope> {
    Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false).user_agent("millrace")
}

impl Protection {
    fn admits(&self, addresses: &[SocketAddr]) -> bool {
        let mut ips = addresses.iter().map(|address| address.ip().to_canonical());
        !matches!(self, Self::Loopback) || ips.all(|ip| ip.is_loopback() || ip.is_unspecified())
    }

    pub(crate) fn admit(&self, addresses: &[SocketAddr]) -> Result<(), Error> {
        if self.admits(addresses) { Ok(()) } else { Err(Error::TlsRequired) }
    }

    /// Adds TLS to `socket`, if that is the protection.
    pub(crate) fn protect(
        &self,
        details: &ConnectionDetails<'_>,
        socket: Box<dyn Transport>,
    ) -> Result<Box<dyn Transport>, Error> {
        let Self::Tls(config) = self else { return Ok(socket) };
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let session = ClientConnection::new(Arc::clone(config), name).map_err(io::Error::other)?;
        let stream = StreamOwned::new(session, TransportAdapter::new(socket, Arc::clone(&details.current_time)));
        let buffers = LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Box::new(TlsConnection { stream, buffers }))
    }
}

impl Connector for Protection {
    type Out = Box<dyn Transport>;

    fn connect(&self, details: &ConnectionDetails<'_>, _: Option<()>) -> Result<Option<Self::Out>, Error> {
        self.admit(&details.addrs)?;
        let socket = TcpConnector::default().connect(details, None::<()>)?.ok_or(Error::ConnectionFailed)?;
        self.protect(details, Box::new(socket)).map(Some)
    }
}

/// A connection with TLS. The first write makes the handshake.
struct TlsConnection {
    stream: StreamOwned<ClientConnection, TransportAdapter>,
    buffers: LazyBuffers,
}

impl std::fmt::Debug for TlsConnection {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Encrypted")
    }
}

impl Transport for TlsConnection {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(self.buffers.output().get(..amount).unwrap_or_default())?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let amount = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(amount);
        Ok(amount > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_this_machine_only_if_all_its_addresses_are() {
        let addresses = ["127.0.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "192.0.2.1:1"].map(|it| it.parse().unwrap());
        assert!(Protection::Loopback.admits(&addresses[..3]));
        assert!(!Protection::Loopback.admits(&addresses) && Protection::None.admits(&addresses));
    }
}
