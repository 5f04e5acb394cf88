//! The entries of the metadata log: one for each metadata epoch, made of changes that take effect together.

mod envelope;

use std::collections::BTreeMap;

use millrace_types::{BrokerId, TopicId};
use serde::{Deserialize, Serialize};

use crate::adoption::AdoptionChange;
use crate::broker::Broker;
use crate::identity::{Acceptor, Proposal};
use crate::membership::MembershipChange;
use crate::reassignment::{TargetReached, TopicTargets};
use crate::security::SecurityChange;
use crate::tiering::TieringChange;
use crate::topic::Assignment;

/// An entry: the changes of one metadata epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// The changes, in the order in which they are applied.
    pub changes: Vec<Change>,
}

/// One change of the image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The first change of every cluster.
    Genesis {
        /// The cluster id.
        cluster_id: String,
        /// The acceptors from the next entry on. If there are none, the first registered broker becomes the acceptor.
        acceptors: Vec<Acceptor>,
        /// The lowest feature level of any broker so far. Releases before 0.1.3 neither write nor keep it, which gives 0.
        level: u16,
    },
    /// Records which proposal this entry came from. The process that proposed it may skip the Paxos prepare phase for
    /// the next entry.
    Proposed(Proposal),
    /// Replaces the acceptors from the next entry on.
    SetAcceptors {
        /// The acceptors.
        acceptors: Vec<Acceptor>,
    },
    /// Registers a broker, or replaces its registration.
    RegisterBroker(Broker),
    /// Sets each broker's counter of process starts. A snapshot includes this change only if the counters cannot be
    /// derived from the brokers' registrations.
    BrokerStarts(BTreeMap<BrokerId, u64>),
    /// Creates a topic.
    CreateTopic(TopicRecord),
    /// Adds partitions to a topic, after the existing ones.
    CreatePartitions(NewAssignments),
    /// Begins reassignments of partitions of a topic.
    SetTarget(TopicTargets),
    /// Completes a reassignment.
    TargetDone(TargetReached),
    /// Deletes a topic.
    DeleteTopic {
        /// The topic.
        id: TopicId,
    },
    /// Replaces the configuration of a topic.
    SetTopicConfig {
        /// The topic.
        id: TopicId,
        /// The topic's complete set of configuration overrides.
        overrides: BTreeMap<String, String>,
    },
    /// Replaces the dynamic configuration of a broker, or the default of all brokers.
    SetBrokerConfig {
        /// The broker; `None` for the default of all brokers.
        broker: Option<BrokerId>,
        /// The complete set of dynamic configuration overrides.
        overrides: BTreeMap<String, String>,
    },
    /// Replaces the configuration of a client metrics subscription (KIP-714).
    SetClientMetrics {
        /// The subscription.
        name: String,
        /// The subscription's complete configuration. An empty map removes the subscription.
        overrides: BTreeMap<String, String>,
    },
    /// Replaces the configuration of a group (KIP-848).
    SetGroupConfig {
        /// The group.
        group: String,
        /// The group's complete set of configuration overrides.
        overrides: BTreeMap<String, String>,
    },
    /// Changes the feature level, the set of brokers, or a cluster operation such as a decommission.
    Membership(MembershipChange),
    /// Changes users, ACLs or quotas.
    Security(SecurityChange),
    /// Changes the state of tiered storage.
    Tiering(TieringChange),
    /// Changes the link or adopted topics.
    Adoption(AdoptionChange),
}

/// A new topic, as stored in a metadata log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRecord {
    /// The topic id.
    pub id: TopicId,
    /// The topic name.
    pub name: String,
    /// The assignment of each partition, in order of their numbers.
    pub partitions: Vec<Assignment>,
    /// The topic's configuration overrides.
    #[serde(default)]
    pub overrides: BTreeMap<String, String>,
}

/// New partitions of a topic, as stored in a metadata log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewAssignments {
    /// The topic.
    pub id: TopicId,
    /// The assignment of each new partition, in order.
    pub partitions: Vec<Assignment>,
}

/// Why an entry cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EntryError {
    /// The bytes are not an entry.
    #[error("malformed metadata entry: {0}")]
    Malformed(#[from] serde_json::Error),
    /// This release does not know the kind of a required change.
    #[error("a required metadata change has the unknown kind {kind:?} (version {version}); upgrade this broker")]
    UnknownKind {
        /// The unknown kind of change.
        kind: String,
        /// The format version of the change.
        version: u16,
    },
    /// A required change needs a later release.
    #[error(
        "metadata change {kind:?} needs a reader of version {min_reader}, this broker has {supported}; upgrade this broker"
    )]
    TooNew {
        /// The kind of change.
        kind: String,
        /// The minimum reader version that the change requires.
        min_reader: u16,
        /// The newest version that this release can read.
        supported: u16,
    },
}

impl Change {
    /// The topics that the change names, and whose replicas may therefore have to start, stop or take new settings.
    #[must_use]
    pub fn touched_topics(&self) -> Vec<TopicId> {
        match self {
            Self::CreateTopic(TopicRecord { id, .. })
            | Self::CreatePartitions(NewAssignments { id, .. })
            | Self::DeleteTopic { id }
            | Self::SetTopicConfig { id, .. }
            | Self::SetTarget(TopicTargets { id, .. })
            | Self::TargetDone(TargetReached { id, .. })
            | Self::Tiering(TieringChange::FollowBackUpAll(id)) => vec![*id],
            Self::Adoption(change) => change.promoted().collect(),
            Self::Genesis { .. }
            | Self::Proposed(_)
            | Self::SetAcceptors { .. }
            | Self::RegisterBroker(_)
            | Self::BrokerStarts(_)
            | Self::Membership(_)
            | Self::Security(_)
            | Self::Tiering(_)
            | Self::SetBrokerConfig { .. }
            | Self::SetClientMetrics { .. }
            | Self::SetGroupConfig { .. } => Vec::new(),
        }
    }
}

impl Entry {
    /// An entry of these changes.
    #[must_use]
    pub const fn new(changes: Vec<Change>) -> Self {
        Self { changes }
    }

    /// Identifies the proposal that this entry came from. `None` if the cluster's only acceptor wrote the entry
    /// directly, without a Paxos round.
    #[must_use]
    pub fn proposal(&self) -> Option<Proposal> {
        self.changes.iter().find_map(|change| match change {
            Change::Proposed(proposal) => Some(*proposal),
            _ => None,
        })
    }
}
