//! Opens TLS connections, and explains why a handshake has failed.

use std::io;
use std::sync::Arc;

use rustls::pki_types::{ServerName, UnixTime};
use rustls::{AlertDescription, CertificateError};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::error::{ClientError, SecurityProblem, printable};

/// Performs the handshake, which checks that the broker's certificate is valid for `host`.
pub(super) async fn handshake(
    config: &Arc<rustls::ClientConfig>,
    host: &str,
    stream: TcpStream,
) -> io::Result<TlsStream<TcpStream>> {
    let invalid = |_| io::Error::new(io::ErrorKind::InvalidInput, "no certificate can have this host name");
    let name = ServerName::try_from(host.to_owned()).map_err(invalid)?;
    TlsConnector::from(Arc::clone(config)).connect(name, stream).await
}

/// Explains an `error` of a connection to `address` that uses `config`. Returns `None` if the error does not come from
/// TLS, or if another attempt may succeed.
#[must_use]
pub fn explain_tls_error(config: &rustls::ClientConfig, address: &str, error: &io::Error) -> Option<ClientError> {
    let (problem, reason) = match error.get_ref()?.downcast_ref()? {
        rustls::Error::InvalidCertificate(error) => broker_certificate(error),
        rustls::Error::AlertReceived(alert) => refusal(*alert, config.client_auth_cert_resolver.has_certs())?,
        rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => {
            (SecurityProblem::NoTls, "the client is configured for TLS, but the port responds without it".to_owned())
        }
        rustls::Error::PeerIncompatible(why) => {
            (SecurityProblem::TlsHandshake, format!("the broker's TLS is not compatible with this client: {why:?}"))
        }
        _ => return None,
    };
    Some(ClientError::security(&Arc::from(address), problem, reason))
}

fn broker_certificate(error: &CertificateError) -> (SecurityProblem, String) {
    let (problem, fault) = match error {
        // A signature is also bad if a trusted authority has the issuer's name but another key.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            (SecurityProblem::UnknownAuthority, "is signed by an unknown certificate authority (CA)".to_owned())
        }
        CertificateError::ExpiredContext { time, not_after } => {
            (SecurityProblem::CertificateExpired, format!("expired {} ago", span(*not_after, *time)))
        }
        CertificateError::Expired => (SecurityProblem::CertificateExpired, "has expired".to_owned()),
        CertificateError::NotValidYetContext { time, not_before } => (
            SecurityProblem::CertificateExpired,
            format!("becomes valid only in {}; check the clocks", span(*time, *not_before)),
        ),
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<&str> = presented.iter().map(|name| bare_name(name)).collect();
            let names =
                if names.is_empty() { "no host (it has no subjectAltName)".to_owned() } else { names.join(", ") };
            (SecurityProblem::WrongHostName, format!("is for {}, not for {}", printable(&names), expected.to_str()))
        }
        other => (SecurityProblem::BadCertificate, format!("is not valid: {}", printable(&other.to_string()))),
    };
    (problem, format!("the broker's certificate {fault}"))
}

/// Takes the name out of a text such as `DnsName("kafka-1")` or `IpAddress(10.0.0.1)`.
fn bare_name(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, inner)| inner.trim_end_matches(')').trim_matches('"'))
}

fn span(from: UnixTime, to: UnixTime) -> String {
    match to.as_secs().saturating_sub(from.as_secs()) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} minutes", seconds / 60),
        seconds @ ..172_800 => format!("{} hours", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Explains an alert, which is the only way in which a TLS server states why it ends a handshake.
fn refusal(alert: AlertDescription, has_certificate: bool) -> Option<(SecurityProblem, String)> {
    let why = match alert {
        AlertDescription::CertificateExpired => "it has expired or is not valid yet",
        AlertDescription::CertificateRevoked => "it is revoked",
        AlertDescription::UnknownCA | AlertDescription::CertificateRequired | AlertDescription::DecryptError => {
            "the broker does not trust its certificate authority (CA)"
        }
        AlertDescription::UnsupportedCertificate => "it is not meant for client authentication",
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown | AlertDescription::AccessDenied => {
            "the broker does not trust its certificate authority (CA) or its name"
        }
        AlertDescription::HandshakeFailure
        | AlertDescription::ProtocolVersion
        | AlertDescription::InsufficientSecurity
        | AlertDescription::UnrecognisedName => {
            let causes = "it may need a client certificate, or other TLS versions or cipher suites";
            return Some((
                SecurityProblem::TlsHandshake,
                format!("the broker ends the TLS handshake ({alert:?}): {causes}"),
            ));
        }
        _ => return None,
    };
    Some(if has_certificate {
        (SecurityProblem::ClientCertificateRefused, format!("the client certificate was refused: {why}"))
    } else {
        (SecurityProblem::ClientCertificateRequired, "the broker requires a client certificate".to_owned())
    })
}
