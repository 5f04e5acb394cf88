//! The settings of TLS.

use std::path::PathBuf;

use millrace_types::Secret;

/// The settings of TLS 1.2 and 1.3.
///
/// The client always checks that a broker's certificate contains the host name or IP address to which it has connected.
/// Each new connection uses the current content of the files, or their last usable content during a rotation.
/// Without the Cargo feature `tls`, a client refuses these settings.
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "a client refuses these settings"))]
#[derive(Debug, Clone, Default)]
pub struct Tls {
    pub(super) authorities: Option<Source>,
    /// The client's certificate chain and its private key.
    pub(super) identity: Option<(Source, Source)>,
    /// The passwords of stores in PKCS#12 or JKS. One that is not set is empty.
    pub(super) truststore_password: Secret,
    pub(super) keystore_password: Secret,
    pub(super) key_password: Secret,
    pub(super) needs_tls13: bool,
}

/// The place of certificates or of a key.
#[cfg_attr(not(feature = "tls"), expect(dead_code, reason = "a client refuses these settings"))]
#[derive(Debug, Clone)]
pub(super) enum Source {
    File(PathBuf),
    Text(Secret),
}

impl Tls {
    /// Trusts the certificate authorities of the operating system, and shows no client certificate.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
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
}
