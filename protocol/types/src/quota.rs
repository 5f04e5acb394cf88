//! The clients to which a quota applies, and the kinds of quota (KIP-546).

use serde::{Deserialize, Serialize};

use crate::named::named;

named! {
    /// The rate that a quota limits on each broker. The wire has only its name.
    QuotaKey, "quota", {
        /// Bytes of Produce requests per second.
        ProducerByteRate = 0, "producer_byte_rate";
        /// Bytes of Fetch responses per second.
        ConsumerByteRate = 1, "consumer_byte_rate";
        /// The percentage of one thread's time.
        RequestPercentage = 2, "request_percentage";
        /// Partitions created or deleted per second.
        ControllerMutationRate = 3, "controller_mutation_rate";
        /// New connections per second. This is the only quota of an IP address.
        ConnectionCreationRate = 4, "connection_creation_rate";
    }
}

/// One part of a [`QuotaEntity`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum EntityName {
    /// Each user, client id or address that has no quota of its own.
    Default,
    /// The one with this name.
    Named(String),
}

/// The clients to which a quota applies: a user, a client id, both, or else an IP address.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct QuotaEntity {
    /// The user's name, without `User:`. Its entity type on the wire is `user`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<EntityName>,
    /// The client id. Its entity type on the wire is `client-id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<EntityName>,
    /// The IP address. Its entity type on the wire is `ip`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<EntityName>,
}
