//! Converts the settings of TLS to a configuration of rustls.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::Secret;
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;

use super::reloading::{Reloading, digest_of};
use super::tls::{Source, Tls};
use crate::certificates::{self, JavaStore, Trust};
use crate::error::{ClientError, Result};
use crate::pem::{self, PemError};

/// A removed authority of the operating system counts for at most this long. They are too many to parse each time.
const SYSTEM_TRUST_AGE_MAX: Duration = Duration::from_secs(30);

impl Source {
    fn path(&self) -> Option<PathBuf> {
        match self {
            Self::File(path) => Some(path.clone()),
            Self::Text(_) => None,
        }
    }

    /// Returns `None` unless this is a file in PKCS#12 or JKS.
    fn java_store<T>(
        &self,
        setting: &'static str,
        passwords: [&Secret; 2],
        parse: fn(&JavaStore, &[u8]) -> std::result::Result<T, String>,
    ) -> Option<Result<T>> {
        // A pipe can be read only once, so it is left to the reader of PEM.
        let path = self.path().filter(|path| path.is_file())?;
        let store = JavaStore::new(&path, setting, passwords[0].clone(), passwords[1].clone());
        let parsed = parse(&store, store.read()?.expose());
        Some(parsed.map_err(|why| ClientError::config(format!("{}: {why}", path.display()))))
    }

    fn parse<T>(&self, parse: impl Fn(&[u8]) -> std::result::Result<T, PemError>) -> Result<T> {
        let parsed = match self {
            Self::Text(text) => parse(text.expose().as_bytes()),
            Self::File(path) => pem::read(path).and_then(|pem| parse(pem.expose()).map_err(|it| it.in_file(path))),
        };
        parsed.map_err(|error| ClientError::config(error.to_string()))
    }
}

impl Tls {
    /// Reads the certificates and the key, and returns a configuration of rustls 0.23 for connections of your own.
    /// It follows later changes of the files.
    ///
    /// # Errors
    /// [`ClientError::Config`] if a file cannot be used, or if the key does not belong to the certificate.
    pub fn rustls_config(&self) -> Result<Arc<rustls::ClientConfig>> {
        let builder = rustls::ClientConfig::builder_with_provider(Arc::new(certificates::provider()));
        let builder = if self.needs_tls13 {
            builder.with_protocol_versions(&[&rustls::version::TLS13])
        } else {
            builder.with_safe_default_protocol_versions()
        };
        let builder = builder.map_err(|error| ClientError::config(error.to_string()))?;
        let tls = self.clone();
        let trust = match &self.authorities {
            Some(source) => Reloading::new(source.path().into_iter().collect(), move || tls.trust())?,
            None => Reloading::polled(SYSTEM_TRUST_AGE_MAX, move || tls.trust())?,
        };
        let mut can_change = trust.can_change();
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(trust));
        let mut config = match self.identity.clone() {
            Some((certificate, key)) => {
                let tls = self.clone();
                let paths = certificate.path().into_iter().chain(key.path()).collect();
                let own = Reloading::new(paths, move || tls.pair(&certificate, &key))?;
                can_change |= own.can_change();
                builder.with_client_cert_resolver(Arc::new(own))
            }
            None => builder.with_no_client_auth(),
        };
        if can_change {
            // A resumed session exchanges no certificates, so it would keep the replaced identity and trust.
            config.resumption = Resumption::disabled();
        }
        Ok(Arc::new(config))
    }

    /// Returns the client's chain and the named authorities, unless the files still have the digest `seen`. The broker
    /// reports their expiry.
    #[doc(hidden)]
    pub fn changed_stores(&self, seen: &mut Vec<u8>) -> Option<[Result<Vec<CertificateDer<'static>>>; 2]> {
        let sources = self.identity.iter().flat_map(|(certificate, key)| [certificate, key]).chain(&self.authorities);
        let paths: Vec<PathBuf> = sources.filter_map(Source::path).collect();
        // A second read of a pipe would block.
        if paths.iter().any(|path| path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir())) {
            return None;
        }
        let previous = std::mem::replace(seen, digest_of(&paths));
        (previous != *seen).then(|| {
            let own = self.identity.as_ref().map(|(certificate, key)| self.pair(certificate, key).map(|it| it.cert));
            let trusted = self.authorities.as_ref().map(|_| self.trust().map(|it| it.certificates().to_vec()));
            [own, trusted].map(|store| store.transpose().map(Option::unwrap_or_default))
        })
    }

    fn pair(&self, certificate: &Source, key: &Source) -> Result<CertifiedKey> {
        let passwords = [&self.keystore_password, &self.key_password];
        let (chain, key) = match certificate.java_store("ssl.keystore.password", passwords, JavaStore::pair) {
            Some(pair) => pair?,
            None => (
                certificate.parse(pem::certificates)?,
                key.parse(|text| pem::private_key_with(text, &self.key_password))?,
            ),
        };
        certificates::pair(chain, &key)
            .map_err(|error| ClientError::config(format!("the client certificate cannot be used: {error}")))
    }

    fn trust(&self) -> Result<Trust> {
        let (certificates, lack) = match &self.authorities {
            Some(Source::File(folder)) if folder.is_dir() => (
                rustls_native_certs::load_certs_from_paths(None, Some(folder)).certs,
                "the folder of the CA certificates has none in PEM",
            ),
            Some(source) => {
                let passwords = [&self.truststore_password, &self.key_password];
                let stored = source.java_store("ssl.truststore.password", passwords, JavaStore::trusted);
                (
                    stored.unwrap_or_else(|| source.parse(pem::certificates))?,
                    "none of the CA certificates is valid X.509",
                )
            }
            None => {
                (rustls_native_certs::load_native_certs().certs, "this system has no CA certificates; name a CA file")
            }
        };
        let trust = Trust::of(certificates);
        if trust.certificates().is_empty() { Err(ClientError::config(lack)) } else { Ok(trust) }
    }
}
