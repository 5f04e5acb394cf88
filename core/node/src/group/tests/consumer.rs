//! The records of groups with the consumer protocol on their way into the log.

use millrace_coordinator::ConsumerHeartbeat;

use super::*;

/// A heartbeat of a static member whose subscription takes 600 KB.
fn large_member(member: &str, epoch: i32) -> GroupRequest {
    GroupRequest::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
        group: "large".into(),
        member_id: member.into(),
        epoch,
        instance_id: Some("i".into()),
        rebalance_timeout: Some(Duration::from_secs(60)),
        topics: Some((0..3_000).map(|number| format!("{number:0200}").into()).collect()),
        owned: Some([].into()),
        ..ConsumerHeartbeat::default()
    }))
}

#[test]
fn a_batch_does_not_end_in_the_middle_of_a_change() {
    let mut host = Host::new();
    host.world.hold = true;
    host.ask(commit(&[(0, 5)], ""));
    // The last request first deletes the old member. Only these tombstones would fit behind the earlier requests.
    for (member, epoch) in [("old", 0), ("old", -2), ("new", 0)] {
        host.ask(large_member(member, epoch));
    }
    while host.work() {}
    let accepted = |response: &&GroupResponse| matches!(response, GroupResponse::ConsumerHeartbeat(Ok(_)));
    assert_eq!(host.responses.values().filter(accepted).count(), 3);
    assert_eq!(host.appends, 3, "one append for the commit, one for the old member, one for its replacement");
    let log = &host.world.shared.directory.partition(&host.partition).expect("the replica is there").log;
    let last = log.read(log.log_end() - 1, log.log_end(), 1, true).expect("the last batch is readable");
    assert!(last.bytes.windows(3).any(|member| member == b"old"), "the tombstones are in the new member's batch");
}

#[test]
fn queued_changes_are_combined_only_as_far_as_a_segment_holds_them() {
    let mut host = Host::new();
    host.configure(&[("segment.bytes", "4096")]);
    host.world.hold = true;
    let tokens: Vec<_> = (0..20).map(|offset| host.ask(commit(&[(0, offset)], &"m".repeat(500)))).collect();
    while host.work() {}
    let first = host.responses[&tokens[0]].clone();
    assert!(tokens.iter().all(|token| host.responses[token] == first), "{:?}", host.responses);
    assert!((4..10).contains(&host.appends), "{} appends", host.appends);
}
