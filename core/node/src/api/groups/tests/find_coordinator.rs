//! Tests of FindCoordinator.

use super::*;

#[test]
fn a_coordinator_is_found_and_its_topic_created() {
    for version in 0..=4 {
        let mut apis = GroupApis::new();
        let mut request = FindCoordinatorRequest::default();
        if version >= 4 {
            request.coordinator_keys = vec![string("g"), string("h")];
        } else {
            request.key = string("g");
        }
        apis.failure = Some(ErrorCode::RequestTimedOut);
        let failed = apis.ask(version, &request);
        let error = failed.coordinators.first().map_or(failed.error_code, |found| found.error_code);
        assert_eq!(error, ErrorCode::CoordinatorNotAvailable.code());
        apis.failure = None;
        for _ in 0..2 {
            let found = apis.ask(version, &request);
            if version >= 4 {
                let seen: Vec<_> =
                    found.coordinators.iter().map(|c| (&*c.key, c.node_id.0, &*c.host, c.port)).collect();
                assert_eq!(seen, [("g", 1, "broker.test", 9092), ("h", 1, "broker.test", 9092)]);
            } else {
                assert_eq!((found.error_code, found.node_id.0, &*found.host, found.port), (0, 1, "broker.test", 9092));
            }
        }
    }
}

#[test]
fn a_transactional_producer_gets_a_fatal_error_until_the_upgrade_is_finalized() {
    let early = ErrorCode::TransactionalIdAuthorizationFailed;
    let late = ErrorCode::UnsupportedVersion;
    for (key_type, early, late) in [(1, early, late), (9, ErrorCode::InvalidRequest, ErrorCode::InvalidRequest)] {
        let mut apis = GroupApis::new();
        for version in 1..=3 {
            let request = FindCoordinatorRequest::default().with_key_type(key_type).with_key(string("tx"));
            let found = apis.ask(version, &request);
            assert_eq!((found.error_code, found.node_id.0), (early.code(), -1), "{version}");
            assert!(found.error_message.is_some(), "the message gives the reason");
        }
        let request =
            FindCoordinatorRequest::default().with_key_type(key_type).with_coordinator_keys(vec![string("tx")]);
        let found = apis.ask(4, &request);
        assert_eq!(found.coordinators[0].error_code, late.code());
        assert!(found.coordinators[0].error_message.is_some());
    }
}
