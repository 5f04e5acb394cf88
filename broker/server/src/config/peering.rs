//! The settings with which a broker finds other brokers without a cluster file: its peer address, its role, and its
//! seeds (the addresses in `cluster.join`).

use millrace_cluster::join::MAX_SEEDS;
use millrace_cluster::trust::PeerTlsMode;
use millrace_metadata::config::{
    ADVERTISED_PEER_LISTENER, BROKER_ROLE, BrokerConfig, CLUSTER_FILE, CLUSTER_JOIN, Key, PEER_LISTENER, PEER_TLS, list,
};

use super::layers::Values;
use super::members::{Member, MemberRole, Members, PeerAddress};
use super::{own_id, peer_tls};
use crate::error::StartError;

/// The default port for connections from other brokers. If it is in use, a free port is chosen instead.
pub const DEFAULT_PEER_PORT: u16 = 9792;

/// The value of `peer.listener` that opens no port.
const OFF: &str = "off";

/// The longest host name, in bytes. Other brokers refuse a join request that contains a longer host name.
const MAX_HOST: usize = 255;

/// Where a broker listens for other brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerListener {
    /// No peer port is opened, so the broker runs standalone.
    Off,
    /// On the host of the first client listener, at a port that is free.
    Default,
    /// At this address.
    At(PeerAddress),
}

/// The settings for meeting other brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerConfig {
    /// `peer.listener`, or the address from the cluster file.
    pub listener: PeerListener,
    /// `advertised.peer.listener`, or the address from the cluster file. Port 0 stands for the bound port.
    pub advertised: Option<PeerAddress>,
    /// `cluster.join`.
    pub seeds: Vec<millrace_metadata::PeerAddress>,
    /// `broker.role`, or the role from the cluster file.
    pub role: Option<MemberRole>,
    /// `peer.tls`.
    pub tls: PeerTlsMode,
}

impl PeerListener {
    pub(super) fn of(config: &BrokerConfig) -> Result<Self, StartError> {
        match config.get(PEER_LISTENER) {
            None => Ok(Self::Default),
            Some(text) if text.eq_ignore_ascii_case(OFF) => Ok(Self::Off),
            Some(text) => {
                text.parse().map(Self::At).map_err(|source| StartError::Address { key: PEER_LISTENER.name, source })
            }
        }
    }
}

impl PeerConfig {
    /// Reads the settings, and checks them against each other and against the cluster file. On errors, records them in
    /// `values` and returns `None`.
    pub(super) fn new(values: &mut Values, config: &BrokerConfig, members: Option<&Members>) -> Option<Self> {
        let own = members.and_then(|members| members.brokers.get(&own_id(config)));
        let listener = values.noted(PEER_LISTENER, listener(config, members));
        let advertised = values.noted(ADVERTISED_PEER_LISTENER, advertised(config, own));
        let seeds = values.noted(CLUSTER_JOIN, seeds(&config.joined(CLUSTER_JOIN)));
        let role = values.noted(BROKER_ROLE, role(config, own));
        let tls = values.noted(PEER_TLS, peer_tls::mode(config));
        Some(Self { listener: listener?, advertised: advertised?, seeds: seeds?, role: role?, tls: tls? })
    }
}

fn listener(config: &BrokerConfig, members: Option<&Members>) -> Result<PeerListener, StartError> {
    let is_set = |key: &&Key| config.value(key).is_some_and(|value| !value.is_empty());
    let needing = [CLUSTER_JOIN.key, CLUSTER_FILE.key, ADVERTISED_PEER_LISTENER.key].into_iter().find(is_set);
    match (PeerListener::of(config)?, needing.map(|key| key.name)) {
        (PeerListener::Off, Some(key)) => Err(StartError::Contradiction(format!(
            "`peer.listener` is off, but `{key}` needs a port for other brokers"
        ))),
        (listener, _) => Ok(members.map_or(listener, |members| PeerListener::At(members.bind.clone()))),
    }
}

fn advertised(config: &BrokerConfig, own: Option<&Member>) -> Result<Option<PeerAddress>, StartError> {
    let set = config
        .get(ADVERTISED_PEER_LISTENER)
        .map(|text| reachable(ADVERTISED_PEER_LISTENER.name, &text, 0))
        .transpose()?;
    let Some(Member { peer, .. }) = own else { return Ok(set) };
    if set.is_some_and(|set| set.host() != peer.host() || ![0, peer.port()].contains(&set.port())) {
        return Err(StartError::Contradiction(format!(
            "`{ADVERTISED_PEER_LISTENER}` differs from {peer} in `cluster.file`"
        )));
    }
    Ok(Some(peer.clone()))
}

fn role(config: &BrokerConfig, own: Option<&Member>) -> Result<Option<MemberRole>, StartError> {
    let parse = |role: String| if role == "witness" { MemberRole::Witness } else { MemberRole::Broker };
    match (config.get(BROKER_ROLE).map(parse), own.map(|own| own.role)) {
        (Some(set), Some(listed)) if set != listed => {
            Err(StartError::Contradiction("`broker.role` differs from this broker's role in `cluster.file`".to_owned()))
        }
        (set, listed) => Ok(set.or(listed)),
    }
}

fn seeds(text: &str) -> Result<Vec<millrace_metadata::PeerAddress>, StartError> {
    let mut seeds = Vec::new();
    for text in list(text) {
        let seed = reachable(CLUSTER_JOIN.name, text, DEFAULT_PEER_PORT)?;
        if seed.port() == 0 {
            return Err(StartError::Contradiction(format!(
                "`{CLUSTER_JOIN}` holds `{text}`, but no broker listens on port 0"
            )));
        }
        seeds.push(seed.of_log());
    }
    seeds.sort();
    seeds.dedup();
    if seeds.len() > MAX_SEEDS {
        let text = format!("`{CLUSTER_JOIN}` holds {} addresses, and at most {MAX_SEEDS} are allowed", seeds.len());
        return Err(StartError::Contradiction(text));
    }
    Ok(seeds)
}

/// Parses an address that other brokers connect to. A host without a port gets `port`.
fn reachable(key: &'static str, text: &str, port: u16) -> Result<PeerAddress, StartError> {
    let bare = text.trim_end_matches('/');
    let has_port = bare.rsplit([']', '/']).next().is_some_and(|last| last.contains(':'));
    let whole = if has_port { bare.to_owned() } else { format!("{bare}:{port}") };
    let address: PeerAddress = whole.parse().map_err(|source| StartError::Address { key, source })?;
    if address.is_wildcard() || address.host().len() > MAX_HOST {
        let text = format!("`{key}` holds `{text}`, which no broker can connect to: write a host name or an address");
        return Err(StartError::Contradiction(text));
    }
    Ok(address)
}

#[cfg(test)]
mod tests {
    use super::super::{Config, Flags};
    use super::*;

    fn peering(values: &[(&str, &str)]) -> Result<PeerConfig, String> {
        let values = values.iter().map(|(key, value)| ("--set", (*key).to_owned(), (*value).to_owned())).collect();
        let config = Config::load(&Flags { config: None, values }, std::iter::empty());
        config.map(|config| config.peering).map_err(|error| error.to_string())
    }

    #[test]
    fn a_seed_without_a_port_has_the_default_port() {
        let seeds = peering(&[("cluster.join", "b, a:1,[::1],[::1]:2,b:9792")]).expect("valid").seeds;
        let seeds: Vec<String> = seeds.iter().map(ToString::to_string).collect();
        assert_eq!(seeds, ["[::1]:2", "[::1]:9792", "a:1", "b:9792"]);
    }

    #[test]
    fn unusable_settings_are_refused_with_the_reason() {
        let many = (1..=65).map(|port| format!("a:{port}")).collect::<Vec<_>>().join(",");
        for (values, reason) in [
            (&[("cluster.join", "0.0.0.0")][..], "no broker can connect"),
            (&[("cluster.join", ":9792")], "no broker can connect"),
            (&[("cluster.join", "a:0")], "port 0"),
            (&[("cluster.join", "a:b")], "no number"),
            (&[("cluster.join", "http://a:9644")], "write host:port"),
            (&[("cluster.join", "fe80::1")], "brackets"),
            (&[("cluster.join", &many)], "at most 64"),
            (&[("cluster.join", "a"), ("peer.listener", "off")], "needs a port"),
            (&[("advertised.peer.listener", "[::]:1")], "no broker can connect"),
            (&[("broker.role", "controller")], "witness"),
        ] {
            let error = peering(values).expect_err(reason);
            assert!(error.contains(reason), "{values:?}: {error}");
        }
    }
}
