//! The settings of TLS, and their conversion to a configuration of rustls.

use std::path::PathBuf;
use std::sync::Arc;

use millrace_types::Secret;
use rustls::sign::SingleCertAndKey;

use crate::certificates::{self, Trust};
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

    /// Trusts only the certificate authorities in this PEM file, or in the files of this folder. A broker's own
    /// certificate may stand there too, such as a self-signed one.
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
        let builder = rustls::ClientConfig::builder_with_provider(Arc::new(certificates::provider()));
        let builder = builder.with_safe_default_protocol_versions();
        let builder = builder.map_err(|error| ClientError::config(error.to_string()))?;
        let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(self.trust()?));
        let Some((certificate, key)) = &self.identity else { return Ok(Arc::new(builder.with_no_client_auth())) };
        let own = certificates::pair(certificate.parse(pem::certificates)?, &key.parse(pem::private_key)?);
        let own =
            own.map_err(|error| ClientError::config(format!("the client certificate cannot be used: {error}")))?;
        Ok(Arc::new(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))))
    }

    fn trust(&self) -> Result<Trust> {
        let (certificates, lack) = match &self.authorities {
            Some(Source::File(folder)) if folder.is_dir() => (
                rustls_native_certs::load_certs_from_paths(None, Some(folder)).certs,
                "the folder of the CA certificates has none in PEM",
            ),
            Some(source) => (source.parse(pem::certificates)?, "none of the CA certificates is valid X.509"),
            None => {
                (rustls_native_certs::load_native_certs().certs, "this system has no CA certificates; name a CA file")
            }
        };
        let trust = Trust::of(certificates);
        if trust.certificates().is_empty() { Err(ClientError::config(lack)) } else { Ok(trust) }
    }
}
