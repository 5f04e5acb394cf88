//! A certificate authority for tests, with certificates for brokers and clients.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};

/// A self-signed certificate authority.
pub struct Ca(CertifiedIssuer<'static, KeyPair>);

/// A certificate with its private key.
pub struct Identity {
    /// The certificate.
    pub certificate: rcgen::Certificate,
    /// The private key.
    pub key: KeyPair,
}

/// Returns the parameters of a certificate with the subject `CN=name,O=tests`, valid for `hosts`.
pub fn parameters(name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
    let mut parameters = CertificateParams::new(hosts).expect("valid names");
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "tests");
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

impl Ca {
    /// Creates a CA with the subject `CN=name,O=tests`.
    pub fn new(name: &str) -> Self {
        let mut parameters = parameters(name, &[]);
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(parameters, KeyPair::generate().expect("a key")).expect("signed"))
    }

    /// Returns the CA's certificate.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Writes the CA's certificate to `path`, and returns the path.
    pub fn write(&self, path: &Path) -> PathBuf {
        replace(path, &self.pem())
    }

    /// Issues a certificate for a new key.
    pub fn issue(&self, parameters: &CertificateParams) -> Identity {
        let key = KeyPair::generate().expect("a key");
        Identity { certificate: parameters.signed_by(&key, &self.0).expect("signed"), key }
    }

    /// Issues a certificate for `localhost` and `127.0.0.1`.
    pub fn server(&self) -> Identity {
        self.issue(&parameters("broker", &["localhost", "127.0.0.1"]))
    }

    /// Issues a certificate with the subject `CN=name,O=tests`.
    pub fn client(&self, name: &str) -> Identity {
        self.issue(&parameters(name, &[]))
    }

    /// Issues a certificate for `localhost` and `127.0.0.1` that expired in the year 2000.
    pub fn expired(&self, name: &str) -> Identity {
        let mut parameters = parameters(name, &["localhost", "127.0.0.1"]);
        parameters.not_after = rcgen::date_time_ymd(2000, 1, 1);
        self.issue(&parameters)
    }

    /// Returns the settings of a client that trusts this CA, and shows `identity` if the server asks.
    pub fn client_config(&self, identity: Option<&Identity>) -> Arc<ClientConfig> {
        self.client_config_with(identity, rustls::ALL_VERSIONS)
    }

    /// Like [`Ca::client_config`], with only these versions of TLS.
    pub fn client_config_with(
        &self,
        identity: Option<&Identity>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).expect("a CA");
        #[expect(deprecated, reason = "the broker uses the same cryptography")]
        let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let builder = builder.with_protocol_versions(versions).expect("versions").with_root_certificates(roots);
        Arc::new(match identity {
            Some(own) => builder.with_client_auth_cert(vec![own.der()], own.private_key()).expect("a pair"),
            None => builder.with_no_client_auth(),
        })
    }
}

impl Identity {
    /// Returns the certificate for rustls.
    pub fn der(&self) -> CertificateDer<'static> {
        self.certificate.der().clone()
    }

    /// Returns the key for rustls.
    pub fn private_key(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(self.key.serialize_der().into())
    }

    /// Returns the key and the certificate as one text, which is the content of a keystore.
    pub fn pem(&self) -> String {
        format!("{}{}", self.key.serialize_pem(), self.certificate.pem())
    }

    /// Writes the key and the certificate to `path`, and returns the path.
    pub fn write(&self, path: &Path) -> PathBuf {
        replace(path, &self.pem())
    }
}

/// Replaces a file in one step, so that a broker never reads half of it.
fn replace(path: &Path, text: &str) -> PathBuf {
    let new = path.with_extension("new");
    std::fs::write(&new, text).and_then(|()| std::fs::rename(&new, path)).expect("written");
    path.to_owned()
}
