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

#[test]
fn the_move_of_a_witness_is_not_listed() {
    use millrace_metadata::{Change, Entry, PartitionTarget, TopicTargets};
    use millrace_types::BrokerId as Id;
    let mut admin = Admin::new(&[]);
    admin.world.neighbour(2, None);
    admin.world.neighbour(3, None);
    admin.world.placed("t", &[&[2, 3]]);
    admin.world.neighbour(4, None);
    let id = admin.world.shared.directory.image().topic("t").expect("placed").id;
    for (replicas, witness, listed) in [(vec![Id(2), Id(3)], Some(Id(4)), 0), (vec![Id(2), Id(3), Id(4)], None, 1)] {
        let targets = vec![PartitionTarget { partition: 0, replicas, witness, operation: None }];
        admin.apply(&Entry::new(vec![Change::SetTarget(TopicTargets { id, targets })]));
        let response = admin.request(0, &ListPartitionReassignmentsRequest::default().with_topics(None));
        assert_eq!(response.topics.len(), listed);
    }
}
