//! Encryption (TLS) and login (SASL) of a client's connections.
//!
//! ```no_run
//! use millrace_client::{ProducerConfig, Sasl, Security, Tls};
//!
//! # async fn example(password: String) -> millrace_client::Result<()> {
//! let tls = Tls::new().ca_file("ca.pem");
//! let security = Security::new().with_tls(tls).with_sasl(Sasl::scram_sha_512("alice", password));
//! let producer = security.secure(ProducerConfig::new("kafka-1:9093")).connect().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Limits
//!
//! - An encrypted PEM key must be PKCS#8 with AES. For any other, the error has the command that decrypts it.
//! - The host name check cannot be turned off. A certificate needs a `subjectAltName` unless it is pinned. Revocation
//!   lists are not read.
//! - rustls runs with ring, which has no post-quantum key exchange.
//! - There is no GSSAPI, `AWS_MSK_IAM`, delegation token, or request to an OAuth token endpoint. The application can
//!   call such an endpoint in its own token provider.

mod from_properties;
#[doc(hidden)]
pub mod jaas;
#[cfg(feature = "tls")]
mod reloading;
#[cfg(feature = "tls")]
mod rustls_config;
mod sasl;
#[cfg(test)]
#[cfg(feature = "tls")]
mod tests;
mod tls;

use millrace_types::SecurityProtocol;

pub(crate) use self::from_properties::{KEYS, PROTOCOL};
pub use self::sasl::Sasl;
pub use self::tls::Tls;
use crate::config::{GroupProtocol, Partitioner};

/// The way in which a client connects. The default is plaintext without a login.
#[derive(Debug, Clone, Default)]
pub struct Security {
    tls: Option<Tls>,
    sasl: Option<Sasl>,
}

impl Security {
    /// Plaintext without a login.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Encrypts all connections.
    #[must_use]
    pub fn with_tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Logs in on all connections. Without TLS, anybody on the network can read a PLAIN password or a token.
    #[must_use]
    pub fn with_sasl(self, sasl: Sasl) -> Self {
        Self { sasl: Some(sasl), ..self }
    }

    /// The settings of TLS, if connections are encrypted.
    #[must_use]
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_ref()
    }

    /// The login, if there is one.
    #[must_use]
    pub fn sasl(&self) -> Option<&Sasl> {
        self.sasl.as_ref()
    }

    /// `security.protocol`: the protocol that the brokers' listener must have.
    #[must_use]
    pub fn protocol(&self) -> SecurityProtocol {
        match (&self.tls, &self.sasl) {
            (None, None) => SecurityProtocol::Plaintext,
            (Some(_), None) => SecurityProtocol::Ssl,
            (None, Some(_)) => SecurityProtocol::SaslPlaintext,
            (Some(_), Some(_)) => SecurityProtocol::SaslSsl,
        }
    }

    /// Combines these settings with the configuration of a producer, consumer or admin client. The result has a method
    /// for each `connect` function of that client.
    #[must_use]
    pub fn secure<C>(&self, config: C) -> Secured<C> {
        Secured { security: self.clone(), ..Secured::plain(config) }
    }
}

/// The configuration of a client together with its [`Security`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Secured<C> {
    /// The configuration of the producer, consumer or admin client.
    pub config: C,
    /// The way in which the client connects.
    pub security: Security,
    /// A new field in a configuration would break programs that list all fields, so later settings are here.
    pub(crate) partitioner: Partitioner,
    pub(crate) protocol: GroupProtocol,
    /// Whether a producer lets the broker create missing topics.
    pub(crate) creates_topics: bool,
}

impl<C> Secured<C> {
    /// Plaintext without a login.
    pub(crate) fn plain(config: C) -> Self {
        Self {
            config,
            security: Security::new(),
            partitioner: Partitioner::default(),
            protocol: GroupProtocol::Classic,
            creates_topics: true,
        }
    }
}
