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
    // The last request first deletes the old member. Its record for the new member then exceeds the usual batch size.
    for (member, epoch) in [("old", 0), ("old", -2), ("new", 0)] {
        host.ask(large_member(member, epoch));
    }
    while host.work() {}
    let accepted = |response: &&GroupResponse| matches!(response, GroupResponse::ConsumerHeartbeat(Ok(_)));
    assert_eq!(host.responses.values().filter(accepted).count(), 3);
    assert_eq!(host.appends, 2, "one append for the commit, one for the three heartbeats");
}
