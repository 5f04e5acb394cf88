//! A registered broker and its advertised addresses.

use std::collections::BTreeMap;
use std::fmt;

use millrace_types::{BrokerId, DirectoryId, Incarnation};
use serde::{Deserialize, Serialize};

use crate::feature::Feature;

/// The role of a broker: whether it may host replicas, or only witnesses (voters that store no records).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BrokerRole {
    /// The broker hosts partition replicas with their records.
    #[default]
    Data,
    /// The broker hosts only witnesses, which vote but store no records.
    Witness,
}

/// A broker of the cluster, as it registered itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Broker {
    /// The broker id.
    pub id: BrokerId,
    /// Its rack (`broker.rack`), which the placement of replicas considers.
    pub rack: Option<String>,
    /// Advertised addresses, one per listener name.
    pub endpoints: Vec<Endpoint>,
    /// The id of the broker's data directory.
    pub directory: DirectoryId,
    /// Counts the process starts on this data directory.
    pub incarnation: Incarnation,
    /// Whether the broker hosts replicas or only witnesses. A change of role does not affect the replicas and witnesses
    /// already assigned to the broker.
    #[serde(default, skip_serializing_if = "is_data")]
    pub role: BrokerRole,
    /// The address at which other brokers reach this one. `None` if the broker runs release 0.1.0, which does not
    /// report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<PeerAddress>,
    /// The highest feature level that the process supports.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub feature_level: u16,
    /// The values of [`crate::config::POLICY_KEYS`] and of the safety switches in its configuration, and its JAAS users.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub policy: BTreeMap<String, String>,
}

pub(crate) fn is_zero(level: &u16) -> bool {
    *level == 0
}

fn is_data(role: &BrokerRole) -> bool {
    *role == BrokerRole::Data
}

impl Broker {
    /// The entry of [`Self::policy`] with the names in the broker's JAAS settings, between commas.
    pub const JAAS_USERS: &str = "jaas.users";

    /// Whether the broker's JAAS settings list the user `name`.
    #[must_use]
    pub fn lists_user(&self, name: &str) -> bool {
        self.policy.get(Self::JAAS_USERS).is_some_and(|names| names.split(',').any(|one| one == name))
    }

    /// The entry of [`Self::policy`] by which a process claims that its directory is a copy from a clean stop. The
    /// value is the incarnation that the copy has last registered.
    pub const COPY_OF: &str = "copy.of";

    /// The entry that the planner puts in the place of a true claim. The value is the incarnation that has made it.
    pub(crate) const MOVED: &str = "moved.in";

    /// Whether this process has started on a copy from a clean stop, and the metadata know no start in between (M19).
    #[must_use]
    pub fn has_moved(&self) -> bool {
        self.policy.get(Self::MOVED).is_some_and(|start| start.parse() == Ok(self.incarnation))
    }

    /// Returns the registration without the entries about a copy.
    pub(crate) fn without_move(&self) -> Self {
        let mut plain = self.clone();
        plain.policy.retain(|key, _| key != Self::COPY_OF && key != Self::MOVED);
        plain
    }

    /// Whether the process has `feature`. It may be used only once the cluster supports it.
    #[must_use]
    pub const fn supports(&self, feature: Feature) -> bool {
        self.feature_level >= feature.level()
    }

    /// Whether this broker may host replicas, and not only witnesses.
    #[must_use]
    pub fn holds_data(&self) -> bool {
        is_data(&self.role)
    }

    /// The address advertised for `listener`; `None` when the broker has no such listener.
    #[must_use]
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.listener == listener)
    }
}

/// One advertised address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    /// Name of the listener, for example `PLAINTEXT`.
    pub listener: String,
    /// Host name or address, IPv6 without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

/// The address at which other brokers reach a broker. They use TCP for lasting connections and for one-off requests
/// such as joining, and UDP for gossip.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PeerAddress {
    /// Host name or address, IPv6 without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}
