//! Errors of TLS, of logins and of missing permissions.

use std::sync::Arc;

use millrace_types::ErrorCode;

use super::{ClientError, OtherProtocol};

/// The number of characters of a broker's text that an error repeats.
const QUOTED_MAX: usize = 300;

/// The kind of a [`ClientError::Security`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SecurityProblem {
    /// No trusted certificate authority has signed the broker's certificate.
    UnknownAuthority,
    /// The broker's certificate has expired, or is not valid yet.
    CertificateExpired,
    /// The broker's certificate is for other host names or addresses.
    WrongHostName,
    /// The broker's certificate is unusable for another reason.
    BadCertificate,
    /// The broker demands a client certificate, and the client has none.
    ClientCertificateRequired,
    /// The broker does not accept the client's certificate.
    ClientCertificateRefused,
    /// The TLS handshake has failed for another reason, for example without a common cipher suite.
    TlsHandshake,
    /// The client uses TLS, and the listener does not.
    NoTls,
    /// The listener demands a login, and the client has no credentials.
    LoginRequired,
    /// The client tries to log in, and the listener does not use SASL.
    NoSasl,
    /// The listener has not enabled the client's SASL mechanism.
    MechanismNotEnabled,
    /// The user name, password or token is wrong.
    LoginRefused,
    /// The broker has failed a check of SCRAM, so it may be an impostor.
    BrokerNotAuthentic,
}

impl SecurityProblem {
    /// The error code with which a broker reports this problem.
    pub(super) fn code(self) -> Option<ErrorCode> {
        match self {
            Self::NoSasl => Some(ErrorCode::IllegalSaslState),
            Self::MechanismNotEnabled => Some(ErrorCode::UnsupportedSaslMechanism),
            Self::LoginRefused => Some(ErrorCode::SaslAuthenticationFailed),
            _ => None,
        }
    }
}

impl ClientError {
    /// Whether the user lacks a permission (an ACL). The client does not retry such a request.
    #[must_use]
    pub fn is_unauthorized(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::GroupAuthorizationFailed
                    | ErrorCode::ClusterAuthorizationFailed
                    | ErrorCode::TransactionalIdAuthorizationFailed
            )
        )
    }

    pub(crate) fn security(address: &Arc<str>, problem: SecurityProblem, reason: impl AsRef<str>) -> Self {
        Self::Security { address: Arc::clone(address), problem, reason: Arc::from(reason.as_ref()) }
    }

    /// Whether a connection has failed because the security settings of client and broker do not fit.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::Security { .. } | Self::NotKafka { protocol: OtherProtocol::Tls, .. })
    }

    /// Adds the name of the topic, if this error denies access to a topic or refuses its name.
    pub(crate) fn on_topic(self, name: &str) -> Self {
        self.naming(ErrorCode::TopicAuthorizationFailed, "topic", name).naming(
            ErrorCode::InvalidTopicException,
            "topic",
            name,
        )
    }

    /// Adds the name of the group, if this error denies access to a group.
    pub(crate) fn on_group(self, name: &str) -> Self {
        self.naming(ErrorCode::GroupAuthorizationFailed, "group", name)
    }

    /// Adds the transactional id, if this error denies access to one.
    pub(crate) fn on_transactional_id(self, id: &str) -> Self {
        self.naming(ErrorCode::TransactionalIdAuthorizationFailed, "transactional id", id)
    }

    /// Replaces the broker's message, which only repeats the error code in these cases.
    fn naming(self, denied: ErrorCode, kind: &str, name: &str) -> Self {
        match self {
            Self::Broker { api, code, .. } if code == denied => Self::about(api, code, kind, name),
            other => other,
        }
    }
}

/// Shortens a text from a broker that is not authenticated yet, and removes its control characters.
pub(crate) fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(QUOTED_MAX).collect()
}
