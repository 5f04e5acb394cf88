//! The listeners of a broker, their security protocols, and the addresses that it advertises to clients.

use std::collections::BTreeMap;

use millrace_metadata::Endpoint;
use millrace_metadata::config::{
    ADVERTISED_LISTENERS, BrokerConfig, LISTENER_SECURITY_PROTOCOL_MAP, LISTENERS, SASL_SERVER_MAX_RECEIVE_SIZE, list,
};
use millrace_types::SecurityProtocol;

use crate::error::StartError;
use crate::net::address::{ListenerAddress, is_loopback};
use crate::tls::{ListenerSecurity, ServerTls};

/// Returns the addresses to bind, from `listeners`. Addresses that share a name appear to clients as one listener.
pub(super) fn bound(broker: &BrokerConfig) -> Result<Vec<ListenerAddress>, StartError> {
    let text = broker.joined(LISTENERS);
    let listeners = parse(LISTENERS.name, &text)?;
    if listeners.is_empty() {
        return Err(StartError::Contradiction("`listeners` names no address to listen on".to_owned()));
    }
    Ok(listeners)
}

/// Returns the protocols of `listener.security.protocol.map`, and of the listeners that are named after a protocol.
pub(super) fn protocols(broker: &BrokerConfig) -> Result<BTreeMap<String, SecurityProtocol>, StartError> {
    let mut protocols: BTreeMap<String, SecurityProtocol> =
        SecurityProtocol::EVERY.iter().map(|protocol| (protocol.name().to_owned(), *protocol)).collect();
    for entry in broker.get(LISTENER_SECURITY_PROTOCOL_MAP) {
        let refused = |reason: String| {
            StartError::Contradiction(format!("`{LISTENER_SECURITY_PROTOCOL_MAP}` holds `{entry}`: {reason}"))
        };
        let (name, protocol) = entry.split_once(':').ok_or_else(|| refused("write NAME:PROTOCOL".to_owned()))?;
        let protocol = protocol.parse::<SecurityProtocol>().map_err(|error| refused(error.to_string()))?;
        protocols.insert(name.trim().to_ascii_uppercase(), protocol);
    }
    Ok(protocols)
}

/// Returns the security of each listener name, and loads the certificates of the listeners with TLS.
///
/// A listener without an entry in `listener.security.protocol.map` has the protocol that it is named after, or else
/// PLAINTEXT. Kafka's default map also lists SSL, so only the names in `listeners` need certificates.
pub(super) fn security(
    broker: &BrokerConfig,
    listeners: &[ListenerAddress],
) -> Result<BTreeMap<String, ListenerSecurity>, StartError> {
    let protocols = protocols(broker)?;
    let mut security = BTreeMap::new();
    for ListenerAddress { name, .. } in listeners {
        if !security.contains_key(name) {
            let protocol = protocols.get(name).copied().unwrap_or(SecurityProtocol::Plaintext);
            let tls = protocol.has_tls().then(|| ServerTls::load(broker, name, protocol)).transpose()?;
            let max_login_frame = broker.of_listener(name).get(SASL_SERVER_MAX_RECEIVE_SIZE);
            let max_login_frame = usize::try_from(max_login_frame).unwrap_or(0);
            security.insert(name.clone(), ListenerSecurity { protocol, tls, max_login_frame });
        }
    }
    Ok(security)
}

impl super::Config {
    /// Returns the best address for a command in the broker's container: one without security, whose advertised port
    /// is not a published one that exists only outside.
    #[must_use]
    pub fn address_for_commands(&self) -> Option<String> {
        let best = self.listeners.iter().min_by_key(|one| {
            let is_mapped =
                self.advertised.0.iter().any(|set| set.name == one.name && ![0, one.port].contains(&set.port));
            (self.protocol(&one.name) != SecurityProtocol::Plaintext, is_mapped, one.port != 9092)
        });
        best.map(ListenerAddress::dialed)
    }

    /// Returns the security protocol of the listener with the name `listener`. A name that is not in `listeners` counts
    /// as PLAINTEXT.
    #[must_use]
    pub fn protocol(&self, listener: &str) -> SecurityProtocol {
        self.security_of(listener).protocol
    }

    /// Returns the protocol and the certificates of the listener with the name `listener`.
    pub(crate) fn security_of(&self, listener: &str) -> ListenerSecurity {
        let plain = ListenerSecurity { protocol: SecurityProtocol::Plaintext, tls: None, max_login_frame: 0 };
        self.listener_security.get(&listener.to_ascii_uppercase()).cloned().unwrap_or(plain)
    }
}

/// The advertised address of each listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advertised(Vec<ListenerAddress>);

impl Advertised {
    /// Reads the advertised addresses and checks that each belongs to one of `listeners`.
    pub(super) fn new(broker: &BrokerConfig, listeners: &[ListenerAddress]) -> Result<Self, StartError> {
        let text = broker.joined(ADVERTISED_LISTENERS);
        let mut advertised = parse(ADVERTISED_LISTENERS.name, &text)?;
        // If there is only one listener name, a single advertised address without `NAME://` takes that name.
        let one_name = listeners.windows(2).all(|pair| matches!(pair, [a, b] if a.name == b.name));
        if let ([only], Some(listener)) = (advertised.as_mut_slice(), listeners.first())
            && one_name
            && !text.contains("://")
        {
            only.name.clone_from(&listener.name);
        }
        for address in &advertised {
            if address.host.is_empty() {
                let source = crate::net::address::AddressError::NoHost(address.to_string());
                return Err(StartError::Address { key: ADVERTISED_LISTENERS.name, source });
            }
            if address.is_wildcard() {
                let source = crate::net::address::AddressError::Wildcard(address.to_string());
                return Err(StartError::Address { key: ADVERTISED_LISTENERS.name, source });
            }
            if !listeners.iter().any(|listener| listener.name == address.name) {
                let text = format!("`{ADVERTISED_LISTENERS}` names {}, which `listeners` does not", address.name);
                return Err(StartError::Contradiction(text));
            }
        }
        Ok(Self(advertised))
    }

    /// Returns the first of `bound` that is advertised at a loopback address, and that address. A Compose file has such
    /// a listener for the clients on its host.
    #[must_use]
    pub fn local<'a>(&self, bound: &'a [ListenerAddress]) -> Option<(&'a ListenerAddress, String)> {
        bound.iter().find_map(|address| {
            let set = self.0.iter().find(|set| set.name == address.name && is_loopback(&set.host))?;
            let port = if set.port == 0 { address.port } else { set.port };
            Some((address, ListenerAddress { port, ..set.clone() }.dialed()))
        })
    }

    /// Returns the endpoint to advertise for each listener in `bound`, the addresses actually bound. `host_name` is
    /// advertised for a listener that binds a wildcard address and has no advertised address.
    #[must_use]
    pub fn endpoints(&self, bound: &[ListenerAddress], host_name: &str) -> Vec<Endpoint> {
        let mut endpoints: Vec<Endpoint> = Vec::new();
        for address in bound {
            if endpoints.iter().any(|endpoint| endpoint.listener == address.name) {
                continue;
            }
            let set = self.0.iter().find(|set| set.name == address.name);
            let host = match set {
                Some(set) => set.host.clone(),
                None if address.host.is_empty() || address.is_wildcard() => host_name.to_owned(),
                None => address.host.clone(),
            };
            let port = set.map_or(0, |set| set.port);
            let port = if port == 0 { address.port } else { port };
            endpoints.push(Endpoint { listener: address.name.clone(), host, port });
        }
        endpoints
    }
}

fn parse(key: &'static str, text: &str) -> Result<Vec<ListenerAddress>, StartError> {
    list(text)
        .into_iter()
        .map(|address| address.parse().map_err(|source| StartError::Address { key, source }))
        .collect()
}
