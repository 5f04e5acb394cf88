//! Reads the keys of a TLS listener that name no file: versions, cipher suites, store types and `ssl.client.auth`.

use std::sync::Arc;

use millrace_metadata::config::{
    BrokerConfig, BrokerKey, SSL_CIPHER_SUITES, SSL_CLIENT_AUTH, SSL_ENABLED_PROTOCOLS, listener_key,
};
use millrace_types::SecurityProtocol;
use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{ConfigBuilder, ServerConfig, SupportedCipherSuite, WantsVerifier};

/// Whether a listener asks its clients for a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientAuth {
    None,
    /// A client may show no certificate. A certificate that it does show must be valid.
    Requested,
    Required,
}

impl ClientAuth {
    /// Reads `ssl.client.auth` from the configuration of the whole broker.
    ///
    /// A SASL_SSL listener ignores the key unless it has the listener's prefix, as in Kafka (KIP-684). Many Kafka
    /// configurations set it for an SSL listener, and their SASL clients have no certificate.
    pub(super) fn of(broker: &BrokerConfig, listener: &str, protocol: SecurityProtocol) -> Result<Self, String> {
        let is_own = |name| {
            listener_key(name)
                .is_some_and(|(of, key)| key.name == SSL_CLIENT_AUTH.name && of.eq_ignore_ascii_case(listener))
        };
        if protocol.has_sasl() && !broker.iter().any(|(name, _)| is_own(name)) {
            return Ok(Self::None);
        }
        let value = broker.of_listener(listener).get(SSL_CLIENT_AUTH);
        match value.trim().to_ascii_lowercase().as_str() {
            "none" => Ok(Self::None),
            "requested" => Ok(Self::Requested),
            "required" => Ok(Self::Required),
            _ => Err(format!("`{SSL_CLIENT_AUTH}` is `{value}`: write required, requested or none")),
        }
    }
}

/// Fails if `key` names a type of store that only Java reads.
pub(super) fn check_store_type(config: &BrokerConfig, key: BrokerKey<String>) -> Result<(), String> {
    match config.get(key).to_ascii_uppercase().as_str() {
        "" | "PEM" | "PKCS12" | "JKS" => Ok(()),
        kind => Err(format!(
            "`{key}` is {kind}: set it to PKCS12, and convert the store with `keytool -importkeystore -srckeystore FILE \
             -srcstoretype {kind} -destkeystore store.p12 -deststoretype PKCS12`"
        )),
    }
}

/// Starts a server configuration with the versions of `ssl.enabled.protocols` and the suites of `ssl.cipher.suites`.
///
/// Kafka's configurations often list old versions and suites as well. Those are left out, and added to `ignored`.
pub(super) fn builder(
    config: &BrokerConfig,
    ignored: &mut Vec<String>,
) -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, String> {
    let mut versions = Vec::new();
    for name in config.get(SSL_ENABLED_PROTOCOLS) {
        match name.to_ascii_lowercase().as_str() {
            "tlsv1.2" => versions.push(&TLS12),
            "tlsv1.3" => versions.push(&TLS13),
            _ => ignored.push(name),
        }
    }
    if versions.is_empty() {
        return Err("`ssl.enabled.protocols` must contain TLSv1.2 or TLSv1.3".to_owned());
    }
    let all = super::provider().cipher_suites;
    let wanted = config.get(SSL_CIPHER_SUITES);
    let mut cipher_suites = if wanted.is_empty() { all.clone() } else { Vec::new() };
    for name in wanted {
        match all.iter().find(|suite| iana_name(suite).eq_ignore_ascii_case(&name)) {
            Some(suite) => cipher_suites.push(*suite),
            None => ignored.push(name),
        }
    }
    // A version without a suite is not offered, so that a client falls back to the other version.
    versions.retain(|version| cipher_suites.iter().any(|suite| suite.version() == *version));
    let provider = Arc::new(CryptoProvider { cipher_suites, ..super::provider() });
    ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions).map_err(|_| {
        let names: Vec<String> = all.iter().map(iana_name).collect();
        format!(
            "`ssl.cipher.suites` has no suite for the versions of `ssl.enabled.protocols`: use {}",
            names.join(", ")
        )
    })
}

fn iana_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}
