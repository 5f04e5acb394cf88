//! Reads `peer.tls`, and checks it against the keys that TLS between brokers needs.

use millrace_cluster::trust::PeerTlsMode;
use millrace_metadata::config::BrokerConfig;

use crate::error::StartError;

const KEY_FILE: &str = "cluster.key.file";
const KEYSTORE: &str = "peer.ssl.keystore.location";

/// Returns the mode. It is `Off` exactly if the broker has no cluster key.
pub(super) fn mode(config: &BrokerConfig) -> Result<PeerTlsMode, StartError> {
    let is_set = |key: &str| config.value(key).is_some_and(|value| !value.is_empty());
    let named = config.value("peer.tls").and_then(|name| PeerTlsMode::ALL.into_iter().find(|mode| mode.name() == name));
    let mode = named.unwrap_or_else(|| if is_set(KEY_FILE) { PeerTlsMode::Require } else { PeerTlsMode::Off });
    let lone = ["peer.ssl.truststore.location", "peer.ssl.key.location"].into_iter().find(|key| is_set(key));
    let contradiction = match lone.filter(|_| !is_set(KEYSTORE)) {
        Some(key) => format!("`{key}` needs `{KEYSTORE}`, the certificate of this broker"),
        None if is_set(KEYSTORE) && !is_set(KEY_FILE) => format!(
            "`{KEYSTORE}` also needs `{KEY_FILE}`, since gossip uses UDP and has no TLS: create the key with `openssl \
             rand -hex 32`"
        ),
        None if mode == PeerTlsMode::Off && is_set(KEY_FILE) => format!(
            "`peer.tls` is off, so `{KEY_FILE}` would protect nothing: remove `peer.tls`, or set it to `accept` to \
             secure a running cluster"
        ),
        None if mode != PeerTlsMode::Off && !is_set(KEY_FILE) => {
            format!("`peer.tls={}` needs `{KEY_FILE}`: create the key with `openssl rand -hex 32`", mode.name())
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
        assert_eq!(of(&[(KEY_FILE, "k")]), Ok(PeerTlsMode::Require));
        assert_eq!(of(&[(KEY_FILE, "k"), ("peer.tls", "accept")]), Ok(PeerTlsMode::Accept));
        for (values, reason) in [
            (&[("peer.tls", "prefer")][..], "needs `cluster.key.file`"),
            (&[(KEYSTORE, "c")], "gossip"),
            (&[(KEY_FILE, "k"), ("peer.tls", "off")], "would protect nothing"),
            (&[(KEY_FILE, "k"), ("peer.ssl.truststore.location", "t")], "needs `peer.ssl.keystore.location`"),
        ] {
            let error = of(values).expect_err(reason);
            assert!(error.contains(reason), "{error}");
        }
    }
}
