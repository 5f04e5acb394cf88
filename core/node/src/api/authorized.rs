//! The operations that a client may perform on a resource, as the bit fields of responses (KIP-430).

use millrace_types::acl::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read, Write,
};

use super::Context;
use super::access::Resource;

/// The value returned when the request does not ask for authorized operations.
pub(super) const UNKNOWN: i32 = i32::MIN;

const TOPIC: &[Operation] = &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs];
const GROUP: &[Operation] = &[Read, Delete, Describe, DescribeConfigs, AlterConfigs];
const CLUSTER: &[Operation] = &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite];

/// Returns the operations allowed on the topic `name`.
pub(super) fn topic(cx: &Context<'_>, name: &str) -> i32 {
    bits(cx, TOPIC, Resource::Topic(name))
}

/// Returns the operations allowed on the group `id`.
pub(super) fn group(cx: &Context<'_>, id: &str) -> i32 {
    bits(cx, GROUP, Resource::Group(id))
}

/// Returns the operations allowed on the cluster. As in Kafka, a client that may not describe the cluster is told of
/// none.
pub(super) fn cluster(cx: &Context<'_>) -> i32 {
    if cx.allows(Describe, Resource::Cluster) { bits(cx, CLUSTER, Resource::Cluster) } else { 0 }
}

fn bits(cx: &Context<'_>, operations: &[Operation], resource: Resource<'_>) -> i32 {
    let allowed = operations.iter().filter(|operation| cx.allows(**operation, resource));
    allowed.map(|operation| 1 << operation.code()).sum()
}
