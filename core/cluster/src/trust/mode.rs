//! The values of `peer.tls`.

use millrace_mutation::mutation;

/// How a broker protects its connections to other brokers.
///
/// Brokers with neighbouring modes understand each other. So a running cluster goes from `Off` to `Require` in three
/// rolling restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerTlsMode {
    /// The broker has no cluster key, and all its connections are plain.
    Off,
    /// The broker accepts TLS and plain connections, and opens plain ones.
    Accept,
    /// The broker accepts TLS and plain connections, and opens TLS connections.
    Prefer,
    /// The broker accepts and opens only TLS connections.
    Require,
}

impl PeerTlsMode {
    /// The modes, in the order in which a running cluster passes them.
    pub const ALL: [Self; 4] = [Self::Off, Self::Accept, Self::Prefer, Self::Require];

    /// Returns the value of `peer.tls` that selects this mode.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Accept => "accept",
            Self::Prefer => "prefer",
            Self::Require => "require",
        }
    }

    /// Whether the broker opens its connections with TLS, and seals its gossip with the cluster key.
    #[must_use]
    pub fn sends_secured(self) -> bool {
        self >= Self::Prefer
    }

    /// Whether the broker accepts TLS connections, and gossip that is sealed with the cluster key.
    #[must_use]
    pub fn accepts_secured(self) -> bool {
        self >= Self::Accept
    }

    /// Whether the broker accepts plain connections, and gossip from brokers without a key. Any unauthenticated client
    /// can send both.
    #[must_use]
    #[mutation(PlainDespiteRequire => true)]
    pub fn accepts_plain(self) -> bool {
        self != Self::Require
    }
}
