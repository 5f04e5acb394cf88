//! The certificates of a truststore, and the check of another end's certificate against them.
//!
//! A certificate counts as a CA if its `basicConstraints` extension says `CA:TRUE`. A certificate without that
//! extension counts as a CA if it has the key usage `keyCertSign`, or if it is self-signed and of version 1.

use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage};
use x509_parser::prelude::{ASN1Time, GeneralName, X509Certificate, X509Version};

use super::leaf::{self, Leaf};
use super::{explain, parse};

/// The end of a connection that shows a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The end that has accepted the connection. Both ends between brokers count as servers.
    Server,
    /// The end that has opened the connection.
    Client,
}

/// Trusted certificates. Each one is *pinned*: its holder may show it as it is. A CA may also issue others.
#[derive(Debug, Clone, Default)]
pub struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    authorities: Vec<TrustAnchor<'static>>,
    issuers: Vec<DistinguishedName>,
}

impl Trust {
    /// Trusts those of `certificates` that are well-formed.
    pub fn of(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Self {
        let mut trust = Self::default();
        for certificate in certificates {
            trust.add(certificate);
        }
        trust
    }

    /// Trusts `certificate`. Returns false if it is malformed.
    pub fn add(&mut self, certificate: CertificateDer<'static>) -> bool {
        let (Some(fields), Ok(anchor)) = (parse(&certificate), webpki::anchor_from_trusted_cert(&certificate)) else {
            return false;
        };
        let may_issue = may_issue(&fields);
        let issuer = if may_issue { fields.subject() } else { fields.issuer() };
        self.issuers.push(issuer.as_raw().to_vec().into());
        self.authorities.extend(may_issue.then(|| anchor.to_owned()));
        self.certificates.push(certificate);
        true
    }

    /// Returns the trusted certificates.
    #[must_use]
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.certificates
    }

    /// Returns the names of the issuers by which the other end selects one of its certificates.
    #[must_use]
    pub fn issuers(&self) -> &[DistinguishedName] {
        &self.issuers
    }

    /// Checks that `own` is pinned or stems from a trusted CA, is valid at `now`, and is meant for `role`.
    ///
    /// # Errors
    /// The reason for the refusal, which [`explain::certificate_fault`] puts into words.
    pub fn verify(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
        role: Role,
    ) -> Result<(), Error> {
        let leaf = Leaf::of(own)?;
        let refused = |error| explain::refusal(error, own, issuers, &self.certificates);
        let copy = EndEntityCert::try_from(&leaf.copy).map_err(refused)?;
        explain::check_key(&leaf.fields)?;
        if self.is_pinned(own) {
            return Ok(check_pinned(&leaf.fields, now, role)?);
        }
        let usage = if role == Role::Server { KeyUsage::server_auth() } else { KeyUsage::client_auth() };
        let algorithms = leaf.algorithms();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> = algorithms.iter().map(|one| one as _).collect();
        copy.verify_for_usage(&algorithms, &self.authorities, issuers, now, usage, None, None).map_err(refused)?;
        Ok(())
    }

    fn is_pinned(&self, own: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|trusted| trusted.as_ref() == own.as_ref())
    }
}

/// Whether a trusted certificate is a CA's, by the rules of OpenSSL. webpki takes any certificate for one, so the
/// holder of a pinned certificate could issue itself any other name.
pub(super) fn may_issue(fields: &X509Certificate<'_>) -> bool {
    match fields.basic_constraints() {
        Ok(Some(constraints)) => constraints.value.ca,
        Ok(None) if fields.version() == X509Version::V1 => fields.subject().as_raw() == fields.issuer().as_raw(),
        Ok(None) => matches!(fields.key_usage(), Ok(Some(usage)) if usage.value.key_cert_sign()),
        Err(_) => false,
    }
}

/// Checks the validity and the purpose of a pinned certificate. Its signature adds nothing, so any algorithm will do.
fn check_pinned(fields: &X509Certificate<'_>, time: UnixTime, role: Role) -> Result<(), CertificateError> {
    let unix = |at: ASN1Time| UnixTime::since_unix_epoch(Duration::from_secs(at.timestamp().try_into().unwrap_or(0)));
    let not_before = unix(fields.validity().not_before);
    let not_after = unix(fields.validity().not_after);
    let purposes = fields.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?.map(|found| found.value);
    if time < not_before {
        Err(CertificateError::NotValidYetContext { time, not_before })
    } else if time > not_after {
        Err(CertificateError::ExpiredContext { time, not_after })
    } else if purposes.is_none_or(|it| it.any || if role == Role::Server { it.server_auth } else { it.client_auth }) {
        Ok(())
    } else {
        Err(CertificateError::InvalidPurpose)
    }
}

/// Whether the certificate has `host` as its common name, and no host among its alternative names.
fn has_only_common_name(fields: &X509Certificate<'_>, host: &ServerName<'_>) -> bool {
    let is_host = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_));
    let names = fields.subject_alternative_name();
    let common = fields.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
    names.is_ok_and(|names| names.is_none_or(|names| !names.value.general_names.iter().any(is_host)))
        && common.is_some_and(|name| name.eq_ignore_ascii_case(&host.to_str()))
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(own, issuers, now, Role::Server)?;
        let leaf = Leaf::of(own)?;
        // A CA also issues common names to users, and its name constraints do not cover them (RFC 9525).
        if !(self.is_pinned(own) && has_only_common_name(&leaf.fields, host)) {
            rustls::client::verify_server_name(&ParsedCertificate::try_from(&leaf.copy)?, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        leaf::verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        leaf::verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        leaf::schemes()
    }
}
