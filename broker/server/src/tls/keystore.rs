//! The certificates that a listener shows, with their private keys.
//!
//! Keystores and truststores are loaded with the configuration, so a mistake prevents the start. An expired certificate
//! does not, since the other listeners and the replicas still work. It is logged as an error daily.
//!
//! If a keystore has several keys, the broker uses the first.

use std::sync::Arc;

use millrace_client::certificates::{self, PairError};
use millrace_metadata::config::{
    BrokerConfig, SSL_KEY_LOCATION, SSL_KEYSTORE_CERTIFICATE_CHAIN, SSL_KEYSTORE_KEY, SSL_KEYSTORE_LOCATION,
    SSL_KEYSTORE_PASSWORD, SSL_KEYSTORE_TYPE, SSL_SNI_KEYSTORE_LOCATIONS,
};
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::options;
use super::reloaded::{ReloadableStore, Source, Text};

/// The keystores of a listener. The first is the default, and the others are those of `ssl.sni.keystore.locations`.
#[derive(Debug)]
pub(super) struct Keystores(pub(super) Vec<ReloadableStore<CertifiedKey>>);

impl Keystores {
    pub(super) fn load(config: &BrokerConfig) -> Result<Self, String> {
        options::check_store_type(config, SSL_KEYSTORE_TYPE)?;
        let chain = Source::of(config, SSL_KEYSTORE_LOCATION, SSL_KEYSTORE_CERTIFICATE_CHAIN)?.ok_or(
            "TLS needs a certificate: set `ssl.keystore.location` to a PEM, PKCS#12 or JKS file with the certificate \
             and its private key. `millrace secure` creates one",
        )?;
        let chain = chain.or_java_store(config, SSL_KEYSTORE_PASSWORD);
        let key = Source::of(config, SSL_KEY_LOCATION, SSL_KEYSTORE_KEY)?;
        let mut keystores = vec![ReloadableStore::load(std::iter::once(chain).chain(key).collect(), pair)?];
        for path in config.get(SSL_SNI_KEYSTORE_LOCATIONS) {
            keystores.push(ReloadableStore::load(
                vec![Source::file(SSL_SNI_KEYSTORE_LOCATIONS.name, &path).or_java_store(config, SSL_KEYSTORE_PASSWORD)],
                pair,
            )?);
        }
        Ok(Self(keystores))
    }
}

/// Parses the certificates of the first text and the private key of the last one, which may be the same text.
pub(super) fn pair(texts: &[Text<'_>]) -> Result<CertifiedKey, String> {
    let (Some(first), Some(last)) = (texts.first(), texts.last()) else { return Err("there is no keystore".into()) };
    let chain_name = first.source.name();
    let key_name = last.source.name();
    let (chain, key) = first.chain_and_key(last)?;
    certificates::pair(chain, &key).map_err(|error| match error {
        PairError::UnsupportedKey => format!("{key_name}: {error}"),
        PairError::Malformed => format!("{chain_name}: {error}"),
        PairError::Mismatch => format!("the private key of {key_name} fits no certificate of {chain_name}"),
    })
}

impl ResolvesServerCert for Keystores {
    /// Returns the first certificate that is valid for the host name that the client asks for (SNI), or else the
    /// default.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = hello.server_name().filter(|_| self.0.len() > 1).and_then(|name| ServerName::try_from(name).ok());
        let fitting =
            name.and_then(|name| self.0.iter().map(ReloadableStore::current).find(|pair| is_for(pair, &name)));
        fitting.or_else(|| self.0.first().map(ReloadableStore::current))
    }
}

fn is_for(pair: &CertifiedKey, name: &ServerName<'_>) -> bool {
    let own = pair.end_entity_cert().and_then(ParsedCertificate::try_from);
    own.and_then(|own| verify_server_name(&own, name)).is_ok()
}
