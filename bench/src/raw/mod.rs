//! The Kafka protocol over blocking TCP or TLS, with minimal work per request.
//!
//! `kafka-protocol` encodes the requests. Responses on the hot path (Produce, Fetch) are parsed in place. The tool uses
//! fixed API versions, which identify topics by name and are supported since Kafka 2.4.

pub(crate) mod cluster;
pub(crate) mod connection;
pub(crate) mod fetch;
pub(crate) mod log_dirs;
mod login;
pub(crate) mod payload;
pub(crate) mod produce;
mod reader;
mod stream;

pub(crate) use cluster::{Cluster, Led};
pub(crate) use connection::{Connection, Receiver, Sender};

/// Keys, versions and names of the APIs that this tool always needs.
pub(crate) const VERSIONS: &[(i16, i16, &str)] = &[
    (0, PRODUCE, "Produce"),
    (1, FETCH, "Fetch"),
    (2, LIST_OFFSETS, "ListOffsets"),
    (3, METADATA, "Metadata"),
    (19, CREATE_TOPICS, "CreateTopics"),
    (20, DELETE_TOPICS, "DeleteTopics"),
];
/// The ElectLeaders version to use: it has an election type (KIP-460), but no compact fields. Only `failover` needs it.
pub(crate) const ELECT_LEADERS: i16 = 1;
/// The last version of Produce without compact fields. It supports zstd.
pub(crate) const PRODUCE: i16 = 7;
/// The last version of Fetch without compact fields. It supports sessions (KIP-227).
pub(crate) const FETCH: i16 = 11;
/// The ListOffsets version to use. It has leader epochs.
pub(crate) const LIST_OFFSETS: i16 = 5;
/// The Metadata version to use. It has compact fields, but no topic ids.
pub(crate) const METADATA: i16 = 9;
/// The CreateTopics version to use. It supports the broker's default partition and replica counts (KIP-464).
pub(crate) const CREATE_TOPICS: i16 = 5;
/// The DeleteTopics version to use. It identifies topics by name.
pub(crate) const DELETE_TOPICS: i16 = 4;
