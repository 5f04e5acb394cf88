//! Tests that coordinator errors appear in the right response field at each version.

use super::*;

/// Sends a request to every group API at every version, and checks that the response has `error`.
fn assert_every_request_fails(apis: &mut GroupApis, error: ErrorCode) {
    let error = error.code();
    for version in 0..=9 {
        assert_eq!(apis.ask(version, &join(version, "m")).error_code, error);
    }
    for version in 0..=5 {
        let mut sync = SyncGroupRequest::default().with_group_id(group("g"));
        if version >= 5 {
            sync = sync.with_protocol_type(Some(string("consumer"))).with_protocol_name(Some(string("range")));
        }
        assert_eq!(apis.ask(version, &sync).error_code, error);
        assert_eq!(apis.ask(version, &LeaveGroupRequest::default().with_group_id(group("g"))).error_code, error);
        let described = apis.ask(version, &DescribeGroupsRequest::default().with_groups(vec![group("g")]));
        assert_eq!((described.groups[0].error_code, &**described.groups[0].group_id), (error, "g"));
    }
    for version in 0..=4 {
        // As in Kafka, a heartbeat succeeds while the group is being loaded.
        let beat = if error == ErrorCode::CoordinatorLoadInProgress.code() { 0 } else { error };
        assert_eq!(apis.ask(version, &HeartbeatRequest::default().with_group_id(group("g"))).error_code, beat);
    }
    for version in 2..=9 {
        let committed = apis.ask(version, &commit(version, &string("m"), 1, &[("t", 0)]));
        assert_eq!(committed.topics[0].partitions[0].error_code, error);
    }
    // Version 1 has no top-level error code, only one per partition.
    let fetched = apis.ask(1, &fetch_old(Some(&["t"])));
    assert_eq!(
        (fetched.topics[0].partitions[0].error_code, fetched.topics[0].partitions[0].committed_offset),
        (error, -1)
    );
    for version in 2..=7 {
        assert_eq!(apis.ask(version, &fetch_old(None)).error_code, error);
    }
    for version in 8..=9 {
        assert_eq!(apis.ask(version, &fetch_new(&["g"], None)).groups[0].error_code, error);
    }
    for version in 0..=2 {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group("g")]);
        assert_eq!(apis.ask(version, &request).results[0].error_code, error);
    }
    assert_eq!(apis.ask(0, &OffsetDeleteRequest::default().with_group_id(group("g"))).error_code, error);
}

#[test]
fn an_error_of_a_coordinator_is_returned_at_every_version() {
    let mut apis = GroupApis::with_offsets_topic();
    apis.failure = Some(ErrorCode::CoordinatorLoadInProgress);
    assert_every_request_fails(&mut apis, ErrorCode::CoordinatorLoadInProgress);
    for version in 0..=4 {
        let listed = apis.ask(version, &ListGroupsRequest::default());
        assert_eq!(listed.error_code, ErrorCode::CoordinatorLoadInProgress.code(), "an incomplete list is an error");
    }
}

#[test]
fn without_the_offsets_topic_there_are_no_coordinators_and_no_groups() {
    let mut apis = GroupApis::new();
    assert_every_request_fails(&mut apis, ErrorCode::NotCoordinator);
    for version in 0..=4 {
        let listed = apis.ask(version, &ListGroupsRequest::default());
        assert_eq!((listed.error_code, listed.groups.len()), (0, 0));
    }
}
