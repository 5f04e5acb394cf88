//! The types in which the host and the coordinator speak about streams groups (KIP-1071).

mod messages;
mod topology;

pub use messages::{
    DescribedStreamsGroup, DescribedStreamsMember, Endpoint, EndpointPartitions, Role, Status, StatusCode,
    StreamsHeartbeat, StreamsHeartbeatResult, StreamsMember, StreamsState, Task,
};
pub use topology::{Copartition, InternalTopic, Subtopology, Topology};

/// The name of the only assignor.
pub const ASSIGNOR: &str = "sticky";
