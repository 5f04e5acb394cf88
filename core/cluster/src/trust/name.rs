//! The name in a broker's certificate, and the statements that it covers.
//!
//! The name is a URI among the certificate's subject alternative names. Certificates of clients have no such name, so
//! they do not pass as a broker's even if the same CA has signed them.

use std::fmt;

use millrace_mutation::mutation;
use millrace_types::BrokerId;

use crate::join::{Answer, DiscoveryRequest, Purpose};
use crate::keys::ClusterTag;

const NEWCOMER: &str = "urn:millrace:newcomer";
const BROKER: &str = "urn:millrace:broker";

/// The identity that a CA has certified for the other end of a peer connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertifiedName {
    /// `urn:millrace:newcomer`: a broker that has no cluster yet. It may ask to join, but cannot have a session.
    Newcomer,
    /// `urn:millrace:broker[:ID[:CLUSTER]]`: a broker. A part that is missing, or is `*`, stands for any value.
    Broker {
        /// The broker's id.
        id: Option<BrokerId>,
        /// The cluster id, or its hash in hexadecimal.
        cluster: Option<String>,
    },
}

impl CertifiedName {
    /// The name of broker `id` in a cluster. It has only a hash of the cluster id, because a TLS server shows its
    /// certificate to any unauthenticated client.
    #[must_use]
    pub fn of_member(id: BrokerId, cluster_id: &str) -> Self {
        Self::Broker { id: Some(id), cluster: Some(ClusterTag::of(cluster_id).to_string()) }
    }

    /// Finds the name among the URIs of a certificate. Returns `None` unless exactly one of them is such a name.
    #[must_use]
    pub fn among<'a>(uris: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        let mut names = uris.into_iter().filter_map(Self::parse);
        let first = names.next()?;
        let is_only_one = names.next().is_none();
        is_only_one.then_some(first)
    }

    fn parse(uri: &str) -> Option<Self> {
        if uri == NEWCOMER {
            return Some(Self::Newcomer);
        }
        let rest = match uri.strip_prefix(BROKER)? {
            "" => "*",
            rest => rest.strip_prefix(':')?,
        };
        let (id, cluster) = rest.split_once(':').unwrap_or((rest, "*"));
        let id = match id {
            "*" => None,
            id => Some(BrokerId(id.parse().ok().filter(|id| *id >= 0)?)),
        };
        Some(Self::Broker { id, cluster: (cluster != "*").then(|| cluster.to_owned()) })
    }

    /// Whether the holder of the certificate may act as this broker of this cluster (security S23).
    #[must_use]
    #[mutation(CertificateOfAnyBroker => { let _ = (broker, cluster_id); true })]
    pub fn is_broker(&self, broker: BrokerId, cluster_id: &str) -> bool {
        matches!(self, Self::Broker { id, .. } if id.is_none_or(|id| id == broker)) && self.allows_cluster(cluster_id)
    }

    /// Whether the holder of the certificate may send `discovery`, a request to join or an announcement of its address.
    #[must_use]
    pub fn covers_discovery(&self, discovery: &DiscoveryRequest) -> bool {
        match (&discovery.purpose, self) {
            (Purpose::Ask, _) => true,
            // If the broker left the choice to the cluster, it could get an id that its certificate does not name.
            (Purpose::Join { cluster_id, id: wanted }, Self::Broker { id: Some(id), .. }) => {
                *wanted == Some(*id) && self.allows_cluster(cluster_id)
            }
            (Purpose::Join { cluster_id, .. }, _) => self.allows_cluster(cluster_id),
            (Purpose::Greet { cluster_id, broker, .. }, _) => self.is_broker(*broker, cluster_id),
        }
    }

    /// Whether the holder of the certificate may give `answer` to a discovery request.
    #[must_use]
    pub fn covers_answer(&self, answer: &Answer) -> bool {
        answer.bound().is_none_or(|bound| self.allows_cluster(&bound.cluster_id))
    }

    fn allows_cluster(&self, cluster_id: &str) -> bool {
        let Self::Broker { cluster: Some(named), .. } = self else { return true };
        named == cluster_id || *named == ClusterTag::of(cluster_id).to_string()
    }
}

impl fmt::Display for CertifiedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newcomer => f.write_str(NEWCOMER),
            Self::Broker { id: None, cluster: None } => f.write_str(BROKER),
            Self::Broker { id: Some(id), cluster: None } => write!(f, "{BROKER}:{id}"),
            Self::Broker { id: None, cluster: Some(cluster) } => write!(f, "{BROKER}:*:{cluster}"),
            Self::Broker { id: Some(id), cluster: Some(cluster) } => write!(f, "{BROKER}:{id}:{cluster}"),
        }
    }
}
