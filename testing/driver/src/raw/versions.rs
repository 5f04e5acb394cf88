//! The fixed API versions. They identify topics by name, and are supported since Kafka 2.4.

/// Keys, versions and names of the APIs that this tool always needs.
pub const VERSIONS: &[(i16, i16, &str)] = &[
    (0, PRODUCE, "Produce"),
    (1, FETCH, "Fetch"),
    (2, LIST_OFFSETS, "ListOffsets"),
    (3, METADATA, "Metadata"),
    (19, CREATE_TOPICS, "CreateTopics"),
    (20, DELETE_TOPICS, "DeleteTopics"),
];
/// The ElectLeaders version to use: it has an election type (KIP-460), but no compact fields. Only `failover` needs it.
pub const ELECT_LEADERS: i16 = 1;
/// The last version of Produce without compact fields. It supports zstd.
pub const PRODUCE: i16 = 7;
/// The last version of Fetch without compact fields. It supports sessions (KIP-227).
pub const FETCH: i16 = 11;
/// The ListOffsets version to use. It has leader epochs.
pub const LIST_OFFSETS: i16 = 5;
/// The Metadata version to use. It has compact fields, but no topic ids.
pub const METADATA: i16 = 9;
/// The CreateTopics version to use. It supports the broker's default partition and replica counts (KIP-464).
pub const CREATE_TOPICS: i16 = 5;
/// The DeleteTopics version to use. It identifies topics by name.
pub const DELETE_TOPICS: i16 = 4;
/// The DescribeConfigs version to use. A cluster without it still gets measured.
pub const DESCRIBE_CONFIGS: i16 = 2;
