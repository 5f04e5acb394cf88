//! Finds out why a certificate is refused, and puts the errors of TLS into words with a remedy.

use std::fmt::Debug;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error, OtherError};
use x509_parser::asn1_rs::{FromDer, Oid};
use x509_parser::prelude::X509Certificate;
use x509_parser::public_key::PublicKey;

use super::parse;
use super::trust::may_issue;
use crate::error::printable;

/// A fault for which rustls has no error. The text is a constant, and begins with "its certificate".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unusable(pub &'static str);

const WEAK_HASH: &str = "its certificate or an intermediate CA is signed with SHA-1 or MD5, which can be forged: issue \
    it again with SHA-256 (`-sha256` in OpenSSL)";
const PSS: &str = "its certificate or an intermediate CA is signed with RSA-PSS in an unsupported form: issue it again \
    without PSS, or with SHA-256 and a salt as long as the hash (`-sigopt rsa_pss_saltlen:digest` in OpenSSL)";
const OTHER_SIGNATURE: &str = "its certificate or an intermediate CA has an unsupported signature: issue it again from \
    a CA with RSA, ECDSA or Ed25519, and with SHA-256, SHA-384 or SHA-512";
const OWN_KEY: &str = "its certificate has a weak or unsupported key: issue one for RSA (not RSA-PSS) with 2048 to \
    8192 bits, for the named curve P-256, P-384 or P-521, or for Ed25519";
const CA_KEY: &str = "its certificate is from a CA with a weak or unsupported key: use a CA with RSA (not RSA-PSS) of \
    2048 to 8192 bits, with the named curve P-256, P-384 or P-521, or with Ed25519";
const NO_CA: &str = "its certificate is issued by one that is no CA: create the issuer's certificate again with \
    `basicConstraints=CA:TRUE`";
const CONSTRAINED: &str = "its certificate has a name or a chain length that its CA may not issue: get it from a CA \
    whose constraints allow that";
const CRITICAL: &str = "its certificate or an intermediate CA has a critical extension that is not supported: issue it \
    again with that extension not marked as critical";
const LONG_CHAIN: &str = "its certificate has too many issuers to check: send only the chain to the trusted CA";

impl Unusable {
    /// Returns the fault in `error`, if it is one of these.
    #[must_use]
    pub fn within(error: &CertificateError) -> Option<Self> {
        let CertificateError::Other(OtherError(other)) = error else { return None };
        other.downcast_ref().copied()
    }
}

fn unusable(text: &'static str) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(Unusable(text))))
}

/// Fails unless a handshake with the key of this certificate can be verified. ring would only call it a bad signature.
pub(super) fn check_key(fields: &X509Certificate<'_>) -> Result<(), CertificateError> {
    const CURVES: [&str; 3] = ["1.2.840.10045.3.1.7", "1.3.132.0.34", "1.3.132.0.35"];
    const ED25519: &str = "1.3.101.112";
    let key = fields.public_key();
    let curve = key.algorithm.parameters.as_ref().and_then(|parameters| parameters.as_oid().ok());
    let is_supported = match key.parsed() {
        Ok(PublicKey::RSA(rsa)) => (256..=1024).contains(&rsa.modulus.iter().skip_while(|byte| **byte == 0).count()),
        Ok(PublicKey::EC(_)) => curve.is_some_and(|curve| CURVES.contains(&curve.to_id_string().as_str())),
        _ => key.algorithm.algorithm.to_id_string() == ED25519,
    };
    if is_supported { Ok(()) } else { Err(unusable(OWN_KEY)) }
}

/// Converts the error of webpki about the certificate `own`, which has come with `issuers`.
pub(super) fn refusal(
    error: webpki::Error,
    own: &CertificateDer<'_>,
    issuers: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
) -> CertificateError {
    use webpki::Error as E;
    let has_issuer = |is_meant: fn(&X509Certificate<'_>) -> bool| {
        let shown = parse(own).into_iter().chain(issuers.iter().filter_map(parse));
        let issued = shown.filter(|one| one.issuer().as_raw() != one.subject().as_raw());
        let names: Vec<Vec<u8>> = issued.map(|one| one.issuer().as_raw().to_vec()).collect();
        let mut known = issuers.iter().filter_map(parse).chain(trusted.iter().filter_map(parse));
        known.any(|one| names.iter().any(|name| name == one.subject().as_raw()) && is_meant(&one))
    };
    match error {
        E::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        E::CertNotValidYet { time, not_before } => CertificateError::NotValidYetContext { time, not_before },
        E::InvalidCertValidity => CertificateError::Expired,
        E::CertDistrusted => CertificateError::Revoked,
        E::RequiredEkuNotFoundContext(_) | E::EmptyEkuExtension => CertificateError::InvalidPurpose,
        E::UnsupportedSignatureAlgorithmContext(context) => unusable(of_signature(&context.signature_algorithm_id)),
        E::InvalidSignatureForPublicKey | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            if has_issuer(|one| check_key(one).is_err()) { unusable(CA_KEY) } else { CertificateError::BadSignature }
        }
        // An issuer of version 1 counts only if it is in the truststore.
        E::UnknownIssuer | E::UnsupportedCertVersion => {
            if has_issuer(|one| !may_issue(one)) {
                unusable(NO_CA)
            } else {
                CertificateError::UnknownIssuer
            }
        }
        E::EndEntityUsedAsCa => unusable(NO_CA),
        E::NameConstraintViolation | E::PathLenConstraintViolated => unusable(CONSTRAINED),
        E::UnsupportedCriticalExtension => unusable(CRITICAL),
        E::MaximumPathDepthExceeded
        | E::MaximumPathBuildCallsExceeded
        | E::MaximumSignatureChecksExceeded
        | E::MaximumNameConstraintComparisonsExceeded => unusable(LONG_CHAIN),
        _ => CertificateError::BadEncoding,
    }
}

/// Returns the text for a signature whose algorithm has the identifier `id`, and is not supported.
fn of_signature(id: &[u8]) -> &'static str {
    match Oid::from_der(id).map(|(_, oid)| oid.to_id_string()).unwrap_or_default().as_str() {
        "1.2.840.113549.1.1.4" | "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" | "1.2.840.10040.4.3" => WEAK_HASH,
        "1.2.840.113549.1.1.10" => PSS,
        _ => OTHER_SIGNATURE,
    }
}

/// Returns a sentence about the refused certificate of `owner`, which is a text such as "the broker's".
#[must_use]
pub fn certificate_fault(owner: &str, error: &CertificateError) -> String {
    use CertificateError as E;
    let fault = match error {
        E::UnknownIssuer => "is signed by an unknown certificate authority (CA)".to_owned(),
        E::BadSignature => "is signed by an unknown certificate authority (CA) that has the name of a trusted one, or \
                            is shown without its private key"
            .to_owned(),
        E::ExpiredContext { time, not_after } => format!("expired {} ago", span(*not_after, *time)),
        E::Expired => "has expired".to_owned(),
        E::NotValidYetContext { time, not_before } => {
            format!("becomes valid only in {}; check the clocks", span(*time, *not_before))
        }
        E::NotValidForNameContext { expected, presented } => {
            let host = expected.to_str();
            let names = presented.iter().filter_map(|name| host_in(name));
            match printable(&names.collect::<Vec<_>>().join(", ")).as_str() {
                "" => {
                    let kind = if host.parse::<std::net::IpAddr>().is_ok() { "IP" } else { "DNS" };
                    format!("has no host among its alternative names: issue it with `subjectAltName={kind}:{host}`")
                }
                names => format!("is for {names}, not for {host}"),
            }
        }
        E::InvalidPurpose => "is meant for another purpose: its extendedKeyUsage, and that of an intermediate CA, \
                              needs serverAuth for a server and clientAuth for a client"
            .to_owned(),
        E::Revoked => "is from a CA that is no longer trustworthy".to_owned(),
        E::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => "does not fit the handshake's signature".into(),
        other => match Unusable::within(other) {
            Some(Unusable(text)) => text.trim_start_matches("its certificate ").to_owned(),
            None => "is malformed: issue it again".to_owned(),
        },
    };
    format!("{owner} certificate {fault}")
}

/// Takes the host out of a text such as `DnsName("kafka-1")` or `IpAddress(10.0.0.1)`.
fn host_in(name: &str) -> Option<&str> {
    let inner = name.strip_prefix("DnsName(").or_else(|| name.strip_prefix("IpAddress("))?;
    Some(inner.trim_end_matches(')').trim_matches('"'))
}

fn span(from: UnixTime, to: UnixTime) -> String {
    match to.as_secs().saturating_sub(from.as_secs()) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} minutes", seconds / 60),
        seconds @ ..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Returns a sentence about any error of TLS. `other` names the other end, as in "the server".
#[must_use]
pub fn tls_fault(other: &str, error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => certificate_fault(&format!("{other}'s"), error),
        Error::AlertReceived(alert) => format!("{other} has sent the TLS alert \"{}\"", in_words(alert)),
        Error::PeerIncompatible(why) => format!("{other}'s TLS is not compatible: {}", in_words(why)),
        Error::PeerMisbehaved(why) => format!("{other} has broken a rule of TLS: {}", in_words(why)),
        Error::InvalidMessage(why) => format!("{other} has sent a malformed TLS message: {}", in_words(why)),
        Error::InappropriateMessage { .. } | Error::InappropriateHandshakeMessage { .. } => {
            format!("{other} has sent a TLS message out of order")
        }
        error => error.to_string(),
    }
}

/// Turns the name of a variant of rustls, such as `NoCipherSuitesInCommon`, into words. rustls has no texts for them.
#[must_use]
pub fn in_words(variant: &impl Debug) -> String {
    let mut words = String::new();
    let mut is_in_word = false;
    for letter in format!("{variant:?}").chars().take_while(char::is_ascii_alphanumeric) {
        if letter.is_ascii_uppercase() && is_in_word {
            words.push(' ');
        }
        is_in_word = !letter.is_ascii_uppercase();
        words.push(letter.to_ascii_lowercase());
    }
    words
}
