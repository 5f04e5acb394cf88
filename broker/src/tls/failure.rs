//! The reasons for which a TLS handshake fails, in words for an operator.

use rustls::{AlertDescription, CertificateError, Error, OtherError};

use crate::net::records::RecordError;

/// The most letters of a failure's detail. It may contain the subject of a client's certificate.
const MAX_DETAIL: usize = 500;

/// A failed handshake.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// One of a few fixed words, so that it can be the label of a metric.
    pub(crate) reason: &'static str,
    /// The cause, and the remedy if there is one.
    pub(crate) detail: String,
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
            Error::NoCertificatesPresented => {
                ("no_certificate", "the client has shown no certificate, but `ssl.client.auth` is required".to_owned())
            }
            Error::InvalidCertificate(error) => ("bad_certificate", certificate(&error)),
            Error::AlertReceived(alert) => ("refused_by_client", refusal(alert)),
            Error::PeerIncompatible(why) => (
                "incompatible",
                format!(
                    "the client's TLS does not fit `ssl.enabled.protocols`, `ssl.cipher.suites` or the key: {why:?}"
                ),
            ),
            error => ("invalid", error.to_string()),
        };
        Self::new(reason, &detail)
    }
}

fn certificate(error: &CertificateError) -> String {
    match error {
        CertificateError::UnknownIssuer => "no CA of the truststore has issued the client's certificate".to_owned(),
        CertificateError::Other(OtherError(error)) => match error.to_string().as_str() {
            "UnsupportedCertVersion" => {
                "the client's certificate is not of X.509 version 3: issue it with extensions".into()
            }
            "CaUsedAsEndEntity" => "the client's certificate is that of a CA: issue one with CA:FALSE".into(),
            text => format!("the client's certificate is refused: {text}"),
        },
        error => format!("the client's certificate is refused: {error}"),
    }
}

fn refusal(alert: AlertDescription) -> String {
    let hint = match alert {
        AlertDescription::UnknownCA => "it does not trust the CA of the broker's certificate",
        AlertDescription::CertificateExpired => "the broker's certificate has expired",
        _ => "check that it trusts the broker's certificate, and that the certificate has the host name it uses",
    };
    format!("the client has sent the alert {alert:?}: {hint}")
}
