//! Tests of ListPartitionReassignments over the wire.

use super::*;
use crate::testing::admin::Admin;

#[test]
fn the_list_is_empty_without_reassignments() {
    let mut admin = Admin::new(&[]);
    admin.world.topic("a", 1, &[]);
    let response = admin.request(0, &ListPartitionReassignmentsRequest::default().with_topics(None));
    assert_eq!(response.error_code, 0);
    assert!(response.topics.is_empty() && response.error_message.is_none());
}
