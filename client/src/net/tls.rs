//! Opens TLS connections, and explains why a handshake has failed.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::certificates::{in_words, tls_fault};
use crate::error::{ClientError, SecurityProblem};
use crate::security::Tls;

pub(super) type Config = Arc<rustls::ClientConfig>;

pub(super) fn config(tls: &Tls) -> Result<Config, ClientError> {
    tls.rustls_config()
}

/// Performs the handshake, which checks that the broker's certificate is valid for `host`.
pub(super) async fn handshake(config: &Config, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    let invalid = |_| io::Error::new(io::ErrorKind::InvalidInput, "no certificate can have this host name");
    let name = ServerName::try_from(host.to_owned()).map_err(invalid)?;
    TlsConnector::from(Arc::clone(config)).connect(name, stream).await
}

/// Explains an `error` of a connection to `address` that uses `config`. Returns `None` if the error does not come from
/// TLS, or if another attempt may succeed.
#[must_use]
pub fn explain_tls_error(config: &rustls::ClientConfig, address: &str, error: &io::Error) -> Option<ClientError> {
    let error = error.get_ref()?.downcast_ref()?;
    let (problem, reason) = match error {
        rustls::Error::InvalidCertificate(fault) => (problem_of(fault), tls_fault("the broker", error)),
        rustls::Error::AlertReceived(alert) => refusal(*alert, config.client_auth_cert_resolver.has_certs())?,
        rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType) => {
            (SecurityProblem::NoTls, "the client is configured for TLS, but the port responds without it".to_owned())
        }
        rustls::Error::PeerIncompatible(_) => (SecurityProblem::TlsHandshake, tls_fault("the broker", error)),
        _ => return None,
    };
    Some(ClientError::security(&Arc::from(address), problem, reason))
}

const fn problem_of(error: &CertificateError) -> SecurityProblem {
    use CertificateError as E;
    match error {
        // A signature is also bad if a trusted authority has the issuer's name but another key.
        E::UnknownIssuer | E::BadSignature => SecurityProblem::UnknownAuthority,
        E::Expired | E::ExpiredContext { .. } | E::NotValidYetContext { .. } => SecurityProblem::CertificateExpired,
        E::NotValidForNameContext { .. } => SecurityProblem::WrongHostName,
        _ => SecurityProblem::BadCertificate,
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
            "the broker does not accept its certificate authority (CA), name, key or signature; its log has the cause"
        }
        AlertDescription::HandshakeFailure
        | AlertDescription::ProtocolVersion
        | AlertDescription::InsufficientSecurity
        | AlertDescription::UnrecognisedName => {
            let causes = "it may need a client certificate, or other TLS versions or cipher suites";
            return Some((
                SecurityProblem::TlsHandshake,
                format!("the broker ends the TLS handshake ({}): {causes}", in_words(&alert)),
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
