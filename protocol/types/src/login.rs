//! The ways in which a client proves who it is, and the resulting identity.

use std::fmt;
use std::sync::Arc;

use crate::named::named;

named! {
    /// The encryption and authentication of a listener.
    SecurityProtocol, "security protocol", {
        /// Neither encryption nor authentication.
        Plaintext = 0, "PLAINTEXT";
        /// TLS. A client certificate, if there is one, identifies the client.
        Ssl = 1, "SSL";
        /// A SASL login without encryption.
        SaslPlaintext = 2, "SASL_PLAINTEXT";
        /// A SASL login inside TLS.
        SaslSsl = 3, "SASL_SSL";
    }
}

impl SecurityProtocol {
    /// Whether connections are encrypted.
    #[must_use]
    pub const fn has_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether a client must log in before its first request.
    #[must_use]
    pub const fn has_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }
}

named! {
    /// A SASL mechanism. The wire has only its name.
    SaslMechanism, "SASL mechanism", {
        /// The client sends its password (RFC 4616).
        Plain = 0, "PLAIN";
        /// The client proves that it knows its password (RFC 7677).
        ScramSha256 = 1, "SCRAM-SHA-256";
        /// The same with SHA-512.
        ScramSha512 = 2, "SCRAM-SHA-512";
        /// The client sends a signed token (RFC 7628).
        OAuthBearer = 3, "OAUTHBEARER";
    }
}

impl SaslMechanism {
    /// Returns the mechanism as a SCRAM mechanism, if it is one.
    #[must_use]
    pub const fn scram(self) -> Option<ScramMechanism> {
        match self {
            Self::ScramSha256 => Some(ScramMechanism::Sha256),
            Self::ScramSha512 => Some(ScramMechanism::Sha512),
            Self::Plain | Self::OAuthBearer => None,
        }
    }
}

named! {
    /// The hash function of a SCRAM credential (KIP-554).
    ScramMechanism, "SCRAM mechanism", {
        /// SHA-256.
        Sha256 = 1, "SCRAM-SHA-256";
        /// SHA-512.
        Sha512 = 2, "SCRAM-SHA-512";
    }
}

impl ScramMechanism {
    /// The fewest iterations of a credential, and the default.
    pub const MIN_ITERATIONS: u32 = 4_096;
    /// The most iterations of a credential.
    pub const MAX_ITERATIONS: u32 = 16_384;

    /// Returns the length of the hash function's output, and so of every key, in bytes.
    #[must_use]
    pub const fn key_len(self) -> usize {
        match self {
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }
}

/// The identity behind a request, in Kafka's form `User:alice`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal(Arc<str>);

impl Principal {
    const ANONYMOUS: &str = "User:ANONYMOUS";
    const BROKER: &str = "Broker:self";

    /// The user with this name.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self(format!("User:{name}").into())
    }

    /// A client that has neither logged in nor shown a certificate.
    #[must_use]
    pub fn anonymous() -> Self {
        Self(Self::ANONYMOUS.into())
    }

    /// A broker that acts on its own behalf, and so may do everything. No login results in this principal, since its
    /// type is not `User`.
    #[must_use]
    pub fn broker() -> Self {
        Self(Self::BROKER.into())
    }

    /// Whether this is [`Principal::anonymous`].
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        &*self.0 == Self::ANONYMOUS
    }

    /// Whether this is [`Principal::broker`].
    #[must_use]
    pub fn is_broker(&self) -> bool {
        &*self.0 == Self::BROKER
    }

    /// Returns the type and the name, as `User:alice`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name without the type, as `alice`.
    #[must_use]
    pub fn name(&self) -> &str {
        self.0.split_once(':').map_or(&self.0, |(_, name)| name)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_user_name_makes_a_broker() {
        for name in ["self", "Broker:self", ""] {
            assert!(!Principal::user(name).is_broker());
            assert_eq!(Principal::user(name).name(), name);
        }
        assert!(Principal::broker().is_broker() && Principal::user("ANONYMOUS").is_anonymous());
    }
}
