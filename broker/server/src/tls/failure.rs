//! The reasons for which a TLS handshake fails, in words for an operator.

use millrace_client::certificates::{Unusable, certificate_fault, in_words, tls_fault};
use rustls::{AlertDescription, CertificateError, Error, OtherError};

use crate::net::records::RecordError;

/// The most letters of a failure's detail. It may contain the subject of a client's certificate.
const MAX_DETAIL: usize = 500;

/// A client shows no certificate if none of its own fits the CAs and the algorithms that the broker names.
const NO_CERTIFICATE: &str = "the client has shown no certificate, but `ssl.client.auth` is required: it needs one \
    that the truststore trusts, for a key of RSA (not RSA-PSS), P-256, P-384, P-521 or Ed25519";

/// A failed handshake.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    /// One of a few fixed words, so that it can be the label of a metric.
    pub reason: &'static str,
    /// The cause, and the remedy if there is one.
    pub detail: String,
}

impl Failure {
    pub(crate) fn new(reason: &'static str, detail: &str) -> Self {
        Self { reason, detail: detail.chars().take(MAX_DETAIL).collect() }
    }

    pub(super) fn closed() -> Self {
        Self::new("closed", "the client has closed the connection; it may not trust the broker's certificate")
    }

    pub(super) fn not_tls() -> Self {
        Self::new("not_tls", "the client does not speak TLS: set its security.protocol to SSL or SASL_SSL")
    }
}

impl From<RecordError> for Failure {
    fn from(error: RecordError) -> Self {
        Self::new("invalid", &error.to_string())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let (reason, detail) = match error {
            Error::NoCertificatesPresented => ("no_certificate", NO_CERTIFICATE.to_owned()),
            Error::InvalidCertificate(error) => ("bad_certificate", certificate(&error)),
            Error::AlertReceived(alert) => ("refused_by_client", refusal(alert)),
            Error::PeerIncompatible(why) => (
                "incompatible",
                format!(
                    "the client's TLS does not fit `ssl.enabled.protocols`, `ssl.cipher.suites` or the key: {}",
                    in_words(&why)
                ),
            ),
            error => ("invalid", tls_fault("the client", &error)),
        };
        Self::new(reason, &detail)
    }
}

fn certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => "no CA of the truststore has issued the client's certificate".to_owned(),
        CertificateError::Other(OtherError(other)) if Unusable::within(error).is_none() => {
            format!("the client's certificate is refused: {other}")
        }
        error => certificate_fault("the client's", error),
    }
}

fn refusal(alert: AlertDescription) -> String {
    let hint = match alert {
        AlertDescription::UnknownCA => "it does not trust the CA of the broker's certificate",
        AlertDescription::BadRecordMac => {
            "a record of the broker was changed on its way: check proxies and the network"
        }
        AlertDescription::CertificateExpired => "the broker's certificate has expired",
        _ => "check that it trusts the broker's certificate, and that the certificate has the host name it uses",
    };
    format!("the client has sent the alert \"{}\": {hint}", in_words(&alert))
}
