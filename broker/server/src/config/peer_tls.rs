//! Reads `peer.tls`, and checks it against the keys that TLS between brokers needs.

use millrace_cluster::trust::PeerTlsMode;
use millrace_metadata::config::{
    BrokerConfig, BrokerKey, CLUSTER_KEY_FILE, PEER_SSL_KEY_LOCATION, PEER_SSL_KEYSTORE_LOCATION,
    PEER_SSL_TRUSTSTORE_LOCATION, PEER_TLS,
};

use crate::error::StartError;

/// Returns the mode. It is `Off` exactly if the broker has no cluster key.
pub(super) fn mode(config: &BrokerConfig) -> Result<PeerTlsMode, StartError> {
    let is_set = |key: BrokerKey<Option<String>>| config.get(key).is_some_and(|value| !value.is_empty());
    let named = config.get(PEER_TLS).and_then(|name| PeerTlsMode::ALL.into_iter().find(|mode| mode.name() == name));
    let mode = named.unwrap_or_else(|| if is_set(CLUSTER_KEY_FILE) { PeerTlsMode::Require } else { PeerTlsMode::Off });
    let lone = [PEER_SSL_TRUSTSTORE_LOCATION, PEER_SSL_KEY_LOCATION].into_iter().find(|key| is_set(*key));
    let contradiction = match lone.filter(|_| !is_set(PEER_SSL_KEYSTORE_LOCATION)) {
        Some(key) => format!("`{key}` needs `{PEER_SSL_KEYSTORE_LOCATION}`, the certificate of this broker"),
        None if is_set(PEER_SSL_KEYSTORE_LOCATION) && !is_set(CLUSTER_KEY_FILE) => format!(
            "`{PEER_SSL_KEYSTORE_LOCATION}` also needs `{CLUSTER_KEY_FILE}`, since gossip uses UDP and has no TLS: \
             create the key with `openssl rand -hex 32`"
        ),
        None if mode == PeerTlsMode::Off && is_set(CLUSTER_KEY_FILE) => format!(
            "`peer.tls` is off, so `{CLUSTER_KEY_FILE}` would protect nothing: remove `peer.tls`, or set it to \
             `accept` to secure a running cluster"
        ),
        None if mode != PeerTlsMode::Off && !is_set(CLUSTER_KEY_FILE) => {
            format!("`peer.tls={}` needs `{CLUSTER_KEY_FILE}`: create the key with `openssl rand -hex 32`", mode.name())
        }
        None => return Ok(mode),
    };
    Err(StartError::Contradiction(contradiction))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values: &[(&str, &str)]) -> Result<PeerTlsMode, String> {
        let config = BrokerConfig::new(values.iter().map(|(key, value)| (*key, (*value).to_owned()))).expect("known");
        mode(&config).map_err(|error| error.to_string())
    }

    #[test]
    fn a_key_requires_tls_and_half_a_configuration_is_refused() {
        assert_eq!(of(&[]), Ok(PeerTlsMode::Off));
        assert_eq!(of(&[("cluster.key.file", "k")]), Ok(PeerTlsMode::Require));
        assert_eq!(of(&[("cluster.key.file", "k"), ("peer.tls", "accept")]), Ok(PeerTlsMode::Accept));
        for (values, reason) in [
            (&[("peer.tls", "prefer")][..], "needs `cluster.key.file`"),
            (&[("peer.ssl.keystore.location", "c")], "gossip"),
            (&[("cluster.key.file", "k"), ("peer.tls", "off")], "would protect nothing"),
            (&[("cluster.key.file", "k"), ("peer.ssl.truststore.location", "t")], "needs `peer.ssl.keystore.location`"),
        ] {
            let error = of(values).expect_err(reason);
            assert!(error.contains(reason), "{error}");
        }
    }
}
