//! A discovery request and its answer: the one request and the one response between brokers without a session
//! (membership J3).

use millrace_metadata::PeerAddress;
use millrace_types::{BrokerId, DirectoryId, Incarnation};
use serde::{Deserialize, Serialize};

use crate::directory::Contact;

/// The maximum number of seeds per broker. It also limits how many addresses a broker contacts while it joins.
pub const MAX_SEEDS: usize = 64;

/// The most contacts in an answer. The receiver learns further addresses from the metadata log.
pub(super) const MAX_CONTACTS: usize = 256;

/// The first message to a broker with which there is no session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DiscoveryRequest {
    /// The sender's data directory.
    pub directory: DirectoryId,
    /// The sender's peer address.
    pub address: PeerAddress,
    /// The reason for the discovery request.
    pub purpose: Purpose,
}

impl DiscoveryRequest {
    /// Whether the sender applies for admission to the cluster `id`.
    #[must_use]
    pub fn asks_to_join(&self, id: &str) -> bool {
        matches!(&self.purpose, Purpose::Join { cluster_id, .. } if cluster_id == id)
    }
}

/// The reason for a discovery request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Purpose {
    /// The sender only asks whether the receiver belongs to a cluster.
    Ask,
    /// The sender has no cluster yet, and asks for a broker id.
    Join {
        /// The cluster to join. A member of any other cluster does not admit the sender.
        cluster_id: String,
        /// The sender's `node.id`, if that is set.
        id: Option<BrokerId>,
    },
    /// The sender is a member. It reports its address, and asks for those of the other members (membership G7).
    Greet {
        /// The sender's cluster.
        cluster_id: String,
        /// The sender.
        broker: BrokerId,
        /// The sender's incarnation: the count of process starts on its data directory.
        incarnation: Incarnation,
    },
}

/// The answer to a discovery request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answer {
    /// The receiver belongs to no cluster yet.
    #[serde(rename = "blank")]
    Unformatted(UnformattedAnswer),
    /// The receiver belongs to a cluster.
    Bound(BoundAnswer),
}

/// The result of a discovery request to one host name: the answer of each broker that the name resolves to, or why none
/// answered.
pub type Answers = Result<Vec<Answer>, String>;

/// The answer of an unformatted broker, which belongs to no cluster yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UnformattedAnswer {
    /// Its data directory.
    pub directory: DirectoryId,
    /// Its peer address.
    pub address: PeerAddress,
    /// The directory id of the broker that it has chosen as the founder. The choice is durable (membership J6).
    pub names: Option<DirectoryId>,
    /// Its seeds.
    pub seeds: Vec<Seed>,
}

/// A seed of an unformatted broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Seed {
    /// The address as it was configured.
    pub name: PeerAddress,
    /// The data directory of the broker that answered at this address; `None` if no broker or several brokers answered.
    pub leads_to: Option<DirectoryId>,
}

/// The answer of a bound broker, which belongs to a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BoundAnswer {
    /// Its cluster.
    pub cluster_id: String,
    /// The data directory of the broker that several new brokers have chosen to found the cluster. It is nil if the
    /// cluster began with a single broker or a cluster file.
    pub founder: DirectoryId,
    /// Its data directory.
    pub directory: DirectoryId,
    /// Whether it may still give up its empty cluster for another one (membership J9).
    pub may_yield: bool,
    /// Its response to the purpose of the discovery request.
    pub verdict: JoinDecision,
    /// Its own contact, then those of other members. A running member sends them only if it admits the sender, or
    /// accepts the sender's greeting.
    pub contacts: Vec<Contact>,
    /// With [`JoinDecision::Duplicate`]: the generation of its metadata log, if that has registered another directory
    /// under the sender's id. Otherwise 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub replaced_in: u64,
}

const fn is_zero(generation: &u64) -> bool {
    *generation == 0
}

/// A member's response to the purpose of a discovery request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JoinDecision {
    /// The member has noted the discovery request.
    Noted,
    /// The sender has this broker id.
    Admitted(BrokerId),
    /// The member refuses for a reason that may be temporary.
    Later(String),
    /// The member refuses because another process runs with the sender's broker id.
    Duplicate(String),
    /// The member refuses until the sender's configuration changes.
    Refused(String),
    /// The sender was removed from the cluster.
    Removed,
    /// Healing has removed the sender, which may join again with a new directory id. Only [`Purpose::Ask`] gets this
    /// answer, since older releases cannot read it and never ask from a removed directory.
    Healed,
}

impl Answer {
    /// The data directory of the broker that has answered.
    #[must_use]
    pub const fn directory(&self) -> DirectoryId {
        match self {
            Self::Unformatted(unformatted) => unformatted.directory,
            Self::Bound(bound) => bound.directory,
        }
    }

    /// Returns the answer if it comes from a broker that belongs to a cluster.
    #[must_use]
    pub const fn bound(&self) -> Option<&BoundAnswer> {
        match self {
            Self::Unformatted(_) => None,
            Self::Bound(bound) => Some(bound),
        }
    }
}
