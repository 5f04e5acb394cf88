//! The authorized operations of a client, as bit fields (KIP-430). There are no ACLs, so every operation of a resource
//! is allowed.

/// The value returned when the request does not ask for authorized operations.
pub(super) const UNKNOWN: i32 = i32::MIN;
/// The operations allowed on a topic: Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs.
pub(super) const TOPIC: i32 = bits(&[3, 4, 5, 6, 7, 8, 10, 11]);
/// The operations allowed on a group: Read, Delete, Describe, DescribeConfigs, AlterConfigs.
pub(super) const GROUP: i32 = bits(&[3, 6, 8, 10, 11]);
/// The operations allowed on the cluster: Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs,
/// IdempotentWrite.
pub(super) const CLUSTER: i32 = bits(&[5, 7, 8, 9, 10, 11, 12]);

/// Returns a bit field with one bit set for each of the given ACL operation codes.
const fn bits(operations: &[u8]) -> i32 {
    let mut field = 0;
    let mut at = 0;
    while at < operations.len() {
        field |= 1 << operations[at];
        at += 1;
    }
    field
}
