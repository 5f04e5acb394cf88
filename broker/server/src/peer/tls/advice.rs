//! Turns the failure of a TLS handshake into advice for the operator. In the texts, "it" is the other end.
//!
//! The texts are constants, so an unauthenticated client cannot write into the log. For the same reason the log can
//! count repeated lines instead of writing them.

use std::io;

use millrace_client::certificates::Unusable;
use rustls::{CertificateError, Error};

/// The advice if the other end has closed the connection instead of answering this broker's handshake.
pub(crate) const CLOSED: &str = "it has closed the connection during the TLS handshake. If that repeats, it has no \
    `cluster.key.file` (use `peer.tls=accept` until all brokers have one), or the address is not its peer port";

/// The advice if a valid certificate does not fit the broker that the other end is or claims to be.
pub(crate) const OTHER_BROKER: &str =
    "its certificate names another broker or cluster: check the peer addresses, and `node.id` against the certificate";

/// Returns the advice for `error`; `None` if it is an error of the network and not of TLS.
pub(crate) fn advice(error: &io::Error) -> Option<&'static str> {
    Some(match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidCertificate(error) => Unusable::within(error).map_or_else(|| of_certificate(error), |it| it.0),
        Error::NoCertificatesPresented => "it has shown no certificate, so it is no broker",
        Error::AlertReceived(_) => {
            "it has refused the certificate of this broker: its `cluster.key.file` must hold the first key of this \
             broker, or its `peer.ssl.truststore.location` the CA of an unexpired certificate of this broker"
        }
        _ => "it does not speak the TLS 1.3 of a peer port, which a broker prints at its start as `peers on`",
    })
}

const fn of_certificate(error: &CertificateError) -> &'static str {
    use CertificateError as E;
    match error {
        E::Expired | E::ExpiredContext { .. } | E::NotValidYet | E::NotValidYetContext { .. } => {
            "its certificate has expired or is not valid yet: renew its `peer.ssl.keystore.location`, and check the \
             clocks"
        }
        E::ApplicationVerificationFailure | E::InvalidPurpose | E::InvalidPurposeContext { .. } => {
            "its certificate is not a broker's: that needs the usage serverAuth, and the URI urn:millrace:broker:ID as \
             an alternative name"
        }
        _ => {
            "its certificate is not from a trusted CA: `cluster.key.file` must hold the first key of every broker, or \
             `peer.ssl.truststore.location` the CA of every broker"
        }
    }
}
