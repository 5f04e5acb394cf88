//! The settings of TLS, and their conversion to a configuration of rustls.

use std::path::PathBuf;
use std::sync::Arc;

use millrace_types::Secret;
use rustls::RootCertStore;

use crate::error::{ClientError, Result};
use crate::pem::{self, PemError};

/// The settings of TLS 1.2 and 1.3.
///
/// The client always checks that a broker's certificate contains the host name or IP address to which it has connected.
/// It reads the files once, when it is created.
#[derive(Debug, Clone, Default)]
pub struct Tls {
    authorities: Option<Source>,
    /// The client's certificate chain and its private key.
    identity: Option<(Source, Source)>,
}

/// The place of PEM data.
#[derive(Debug, Clone)]
pub(super) enum Source {
    File(PathBuf),
    Text(Secret),
}

impl Source {
    fn parse<T>(&self, parse: fn(&[u8]) -> std::result::Result<T, PemError>) -> Result<T> {
        let parsed = match self {
            Self::Text(text) => parse(text.expose().as_bytes()),
            Self::File(path) => pem::read(path).and_then(|pem| parse(pem.expose()).map_err(|it| it.in_file(path))),
        };
        parsed.map_err(|error| ClientError::config(error.to_string()))
    }
}

impl Tls {
    /// Trusts the certificate authorities of the operating system, and shows no client certificate.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    pub(super) fn of(authorities: Option<Source>, identity: Option<(Source, Source)>) -> Self {
        Self { authorities, identity }
    }

    /// Trusts only the certificate authorities in this PEM file.
    #[must_use]
    pub fn ca_file(self, path: impl Into<PathBuf>) -> Self {
        Self { authorities: Some(Source::File(path.into())), ..self }
    }

    /// Trusts only the certificate authorities in this PEM text.
    #[must_use]
    pub fn ca_pem(self, pem: impl Into<String>) -> Self {
        Self { authorities: Some(Source::Text(pem.into().into())), ..self }
    }

    /// Shows a client certificate from PEM files. The certificate comes first in its file, followed by those of any
    /// intermediate authorities. Both paths may name the same file.
    #[must_use]
    pub fn identity_files(self, certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { identity: Some((Source::File(certificate.into()), Source::File(key.into()))), ..self }
    }

    /// Shows a client certificate from PEM texts.
    #[must_use]
    pub fn identity_pem(self, certificate: impl Into<String>, key: impl Into<Secret>) -> Self {
        Self { identity: Some((Source::Text(certificate.into().into()), Source::Text(key.into()))), ..self }
    }

    /// Reads the certificates and the key, and returns a configuration of rustls 0.23 for connections of your own.
    ///
    /// # Errors
    /// [`ClientError::Config`] if a file cannot be used, or if the key does not belong to the certificate.
    pub fn rustls_config(&self) -> Result<Arc<rustls::ClientConfig>> {
        // The process-wide default provider belongs to the application, so this library neither reads nor sets it.
        #[expect(deprecated, reason = "ring lacks post-quantum key exchange, which the brokers do not require")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| ClientError::config(error.to_string()))?;
        let builder = builder.with_root_certificates(self.roots()?);
        let Some((certificate, key)) = &self.identity else { return Ok(Arc::new(builder.with_no_client_auth())) };
        let config = builder.with_client_auth_cert(certificate.parse(pem::certificates)?, key.parse(pem::private_key)?);
        config.map(Arc::new).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                ClientError::config("the private key does not belong to the client certificate")
            }
            error => ClientError::config(format!("the client certificate or its key cannot be used: {error}")),
        })
    }

    fn roots(&self) -> Result<RootCertStore> {
        let (certificates, lack) = match &self.authorities {
            Some(source) => (source.parse(pem::certificates)?, "none of the CA certificates is valid X.509"),
            None => {
                (rustls_native_certs::load_native_certs().certs, "this system has no CA certificates; name a CA file")
            }
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        if roots.is_empty() { Err(ClientError::config(lack)) } else { Ok(roots) }
    }
}
