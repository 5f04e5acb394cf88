//! Chooses and binds the address at which other brokers reach this one.

use std::io;
use std::net::TcpListener;

use millrace_cluster::trust::PeerTlsMode;
use millrace_metadata::config::{ALLOW_EVERYONE_IF_NO_ACL_FOUND, BrokerConfig, PEER_TLS};
use millrace_metadata::security::{Authorizer, AuthorizerClass};
use millrace_metadata::{Image, PeerAddress};

use crate::config::{Config, DEFAULT_PEER_PORT, PeerListener};
use crate::error::StartError;
use crate::net::address::ListenerAddress;
use crate::net::address::is_loopback;
use crate::net::bind::Twin;
use crate::peer::tls::PeerTls;

/// The sockets that other brokers connect to.
#[derive(Debug)]
pub(crate) struct PeerPort {
    /// The socket of its address, and that of the twin if there is one.
    pub(crate) sockets: Vec<TcpListener>,
    /// The peer address that this broker advertises to other brokers.
    pub(crate) address: PeerAddress,
    /// The protection of the connections to and from other brokers.
    pub(crate) tls: PeerTls,
}

impl PeerPort {
    /// Fails if this port would be a way around the ACLs that the broker has only from its cluster's `image`.
    pub(super) fn check_for_cluster(&self, config: &Config, image: &Image) -> Result<(), StartError> {
        let is_restricted = image.authorizer().is_enabled() && !image.authorizer().allows_everyone();
        let is_unchosen = config.peering.tls == PeerTlsMode::Off && config.broker.configured(PEER_TLS).is_none();
        let is_inherited =
            !matches!(AuthorizerClass::of(&config.broker), AuthorizerClass::Standard | AuthorizerClass::Off);
        if is_restricted && is_unchosen && is_inherited && !is_local(&self.sockets) {
            let text = "the cluster has ACLs on, but this configuration has none, and any machine that reaches the \
                peer port could bypass them: start the broker with the security settings of the cluster, such as \
                --secure or `cluster.key.file`, or with `peer.tls=off` behind a firewall";
            return Err(StartError::Contradiction(text.to_owned()));
        }
        Ok(())
    }
}

fn is_local(sockets: &[TcpListener]) -> bool {
    sockets.iter().all(|socket| socket.local_addr().is_ok_and(|local| local.ip().to_canonical().is_loopback()))
}

/// Binds the peer port; `None` if it is turned off. `bound` holds the addresses of the client listeners. `registered`
/// is the peer port that the broker last registered, which is tried first by default.
///
/// # Errors
/// A configured address cannot be bound. It is no error if the default port is in use: any free port is bound instead,
/// since several standalone brokers may share a machine. It is also an error if the port would let unauthenticated
/// clients bypass the protection of the client listeners.
pub(super) fn bind(
    config: &Config,
    bound: &[ListenerAddress],
    registered: Option<u16>,
) -> Result<Option<PeerPort>, StartError> {
    let Some((own, ports)) = candidates(config, bound, registered) else { return Ok(None) };
    let host = own.host.clone();
    let twin = match config.peering.listener {
        PeerListener::Default => config.twin_of(own),
        _ => Twin::of_host(&own.host, false),
    };
    let (sockets, port) = first_free(own, twin, &ports).map_err(|source| {
        let address = PeerAddress { host: host.clone(), port: ports.last().copied().unwrap_or_default() };
        StartError::Bind { address: format!("{address} (--peer, `peer.listener`)"), source }
    })?;
    let address = match &config.peering.advertised {
        Some(set) if set.port() == 0 => PeerAddress { port, ..set.of_log() },
        Some(set) => set.of_log(),
        None if host.is_empty() || own.is_wildcard() => PeerAddress { host: advertised_host(config, bound), port },
        None => PeerAddress { host, port },
    };
    if !is_local(&sockets)
        && let Some(warning) = exposure(&config.broker, config.peering.tls, config.has_secured_listener())?
    {
        tracing::warn!(%address, "{warning}");
    }
    let tls = PeerTls::new(config);
    tls.follow();
    Ok(Some(PeerPort { sockets, address, tls }))
}

/// Fails if [`bind`] would refuse to open the peer port to other machines. It binds nothing.
pub(super) fn check(config: &Config) -> Result<(), StartError> {
    let Some((own, _)) = candidates(config, &config.listeners, None) else { return Ok(()) };
    if own.resolve().is_ok_and(|all| all.iter().all(|address| address.ip().to_canonical().is_loopback())) {
        return Ok(());
    }
    exposure(&config.broker, config.peering.tls, config.has_secured_listener()).map(drop)
}

/// Returns the address whose host the peer port binds, and the ports to try in their order; `None` if it is turned off.
fn candidates<'a>(
    config: &'a Config,
    listeners: &'a [ListenerAddress],
    registered: Option<u16>,
) -> Option<(&'a ListenerAddress, Vec<u16>)> {
    match &config.peering.listener {
        PeerListener::At(address) => Some((address.listener(), vec![address.port()])),
        PeerListener::Default => {
            Some((listeners.first()?, registered.into_iter().chain([DEFAULT_PEER_PORT, 0]).collect()))
        }
        PeerListener::Off => None,
    }
}

/// Returns the warning for a peer port that other machines can reach, unless that port refuses unauthenticated clients.
///
/// An unauthenticated client can join through a port without a key, and then create users and read all records. So a
/// broker that restricts its clients opens such a port only if the operator has set `peer.tls=off`. ACLs that allow
/// everyone by default cause only a warning, since such a broker is open to unauthenticated clients by its operator's
/// choice.
fn exposure(
    config: &BrokerConfig,
    mode: PeerTlsMode,
    has_secured_clients: bool,
) -> Result<Option<&'static str>, StartError> {
    const BYPASS: &str = "clients are restricted, but any machine that reaches the peer port can bypass that and read \
        all records: set `cluster.key.file`, or `peer.listener=off` for a broker that stays alone";
    let has_acls = Authorizer::of(config).is_enabled();
    let restricts_clients = has_secured_clients || has_acls && !config.get(ALLOW_EVERYONE_IF_NO_ACL_FOUND);
    Ok(Some(match mode {
        PeerTlsMode::Require => return Ok(None),
        PeerTlsMode::Accept | PeerTlsMode::Prefer => {
            "the peer port still accepts any machine without TLS: take `peer.tls` on all brokers to prefer, and then to \
             require"
        }
        PeerTlsMode::Off if restricts_clients && config.configured(PEER_TLS).is_none() => {
            return Err(StartError::Contradiction(format!(
                "{BYPASS}, or `peer.tls=off` behind a firewall. In a Compose file, give every broker \
                 MILLRACE_CLUSTER_KEY_FILE with the same file from `openssl rand -hex 32`, or MILLRACE_PEER_TLS=off"
            )));
        }
        PeerTlsMode::Off if restricts_clients || has_acls => BYPASS,
        PeerTlsMode::Off => {
            "any machine that reaches the peer port can join this cluster: set `cluster.key.file`, or \
             `peer.listener=off` for a broker that stays alone"
        }
    }))
}

/// Binds the first of `ports` that is free on the host of `own`.
fn first_free(own: &ListenerAddress, twin: Twin, ports: &[u16]) -> io::Result<(Vec<TcpListener>, u16)> {
    let mut addresses = own.resolve()?;
    let mut failure = io::Error::from(io::ErrorKind::AddrNotAvailable);
    for port in ports {
        addresses.iter_mut().for_each(|address| address.set_port(*port));
        match crate::net::bind::bind(&addresses, twin) {
            Ok(sockets) => return sockets[0].local_addr().map(|local| (sockets, local.port())),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn advertised_host(config: &Config, bound: &[ListenerAddress]) -> String {
    let host_name = crate::net::address::host_name();
    let first = config.advertised.endpoints(bound, &host_name).into_iter().next().map(|endpoint| endpoint.host);
    // This function is only called for a peer port on a wildcard address, which is meant for other machines. They
    // cannot use a loopback address of the client listener, so they get the machine's host name instead.
    let is_local_only = bound.first().is_some_and(|first| is_loopback(&first.host));
    first.filter(|host| !(is_local_only && is_loopback(host))).unwrap_or(host_name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restricted_clients_need_a_key_or_an_explicit_choice() {
        let starts = |values: &[(&str, &str)], mode, has_secured_clients| {
            exposure(&BrokerConfig::new(values.iter().copied()).unwrap(), mode, has_secured_clients).is_ok()
        };
        assert!(starts(&[], PeerTlsMode::Off, false));
        assert!(!starts(&[], PeerTlsMode::Off, true));
        assert!(!starts(&[("authorizer.class.name", "standard")], PeerTlsMode::Off, false));
        let open = [("authorizer.class.name", "standard"), ("allow.everyone.if.no.acl.found", "true")];
        assert!(starts(&open, PeerTlsMode::Off, false) && !starts(&open, PeerTlsMode::Off, true));
        assert!(starts(&[("peer.tls", "off")], PeerTlsMode::Off, true));
        assert!(starts(&[], PeerTlsMode::Require, true));
    }
}
