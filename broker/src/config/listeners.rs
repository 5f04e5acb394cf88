//! The listeners of a broker, and the addresses that it advertises to clients.

use std::collections::BTreeMap;

use millrace_metadata::Endpoint;
use millrace_metadata::config::BrokerConfig;

use crate::error::StartError;
use crate::net::address::ListenerAddress;

/// Returns the addresses to bind, from `listeners`. Addresses that share a name appear to clients as one listener.
pub(super) fn bound(broker: &BrokerConfig) -> Result<Vec<ListenerAddress>, StartError> {
    let text = broker.value("listeners").unwrap_or_default();
    let listeners = parse("listeners", &text)?;
    if listeners.is_empty() {
        return Err(StartError::Contradiction("`listeners` names no address to listen on".to_owned()));
    }
    Ok(listeners)
}

/// The Kafka security protocols that Millrace does not support. A listener named after one of them is taken to use that
/// protocol, unless `listener.security.protocol.map` says otherwise.
const UNSUPPORTED: [&str; 3] = ["SSL", "SASL_PLAINTEXT", "SASL_SSL"];

/// Refuses listeners with an unsupported security protocol. Otherwise a user who configured encryption or
/// authentication would silently get a plaintext listener.
pub(super) fn check_protocols(broker: &BrokerConfig, listeners: &[ListenerAddress]) -> Result<(), StartError> {
    let text = broker.value("listener.security.protocol.map").unwrap_or_default();
    let mut mapped = BTreeMap::new();
    for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        let pair = entry.split_once(':').map(|(name, protocol)| (name.trim(), protocol.trim().to_ascii_uppercase()));
        match pair {
            Some((name, protocol)) if protocol == "PLAINTEXT" || UNSUPPORTED.contains(&protocol.as_str()) => {
                mapped.insert(name.to_ascii_uppercase(), protocol);
            }
            _ => {
                return Err(StartError::Contradiction(format!(
                    "`listener.security.protocol.map` holds `{entry}`: write NAME:PROTOCOL, and PLAINTEXT is the only \
                     protocol this release speaks"
                )));
            }
        }
    }
    // Kafka's default protocol map also lists SSL and SASL, even if no listener uses them. So refuse only a protocol
    // that a configured listener uses.
    let protocol = |listener: &ListenerAddress| mapped.get(&listener.name).unwrap_or(&listener.name).clone();
    match listeners.iter().find(|listener| UNSUPPORTED.contains(&protocol(listener).as_str())) {
        None => Ok(()),
        Some(listener) => Err(StartError::Contradiction(format!(
            "`listeners` holds `{listener}`, whose protocol is {}, but PLAINTEXT is the only protocol this release speaks: \
             remove the listener, or declare with {}:PLAINTEXT in `listener.security.protocol.map` that it has neither \
             encryption nor authentication",
            protocol(listener),
            listener.name
        ))),
    }
}

/// The advertised address of each listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Advertised(Vec<ListenerAddress>);

impl Advertised {
    /// Reads the advertised addresses and checks that each belongs to one of `listeners`.
    pub(super) fn new(broker: &BrokerConfig, listeners: &[ListenerAddress]) -> Result<Self, StartError> {
        const KEY: &str = "advertised.listeners";
        let text = broker.value(KEY).unwrap_or_default();
        let mut advertised = parse(KEY, &text)?;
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
                return Err(StartError::Address { key: KEY, source });
            }
            if address.is_wildcard() {
                let source = crate::net::address::AddressError::Wildcard(address.to_string());
                return Err(StartError::Address { key: KEY, source });
            }
            if !listeners.iter().any(|listener| listener.name == address.name) {
                let text = format!("`{KEY}` names {}, which `listeners` does not", address.name);
                return Err(StartError::Contradiction(text));
            }
        }
        Ok(Self(advertised))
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
    text.split(',')
        .map(str::trim)
        .filter(|address| !address.is_empty())
        .map(|address| address.parse().map_err(|source| StartError::Address { key, source }))
        .collect()
}
