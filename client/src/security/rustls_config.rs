//! Converts the settings of TLS to a configuration of rustls.

use std::sync::Arc;

use rustls::sign::SingleCertAndKey;

use super::tls::{Source, Tls};
use crate::certificates::{self, Trust};
use crate::error::{ClientError, Result};
use crate::pem::{self, PemError};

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
