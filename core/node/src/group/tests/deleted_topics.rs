//! Tests of the committed offsets of deleted topics.

use super::*;

/// The event that deletes the offsets of these topics.
fn deleted(names: &[&str]) -> GroupEvent {
    GroupEvent::Forget(std::sync::Arc::new(names.iter().map(|name| std::sync::Arc::from(*name)).collect()))
}

#[test]
fn offsets_of_a_deleted_topic_are_deleted_durably() {
    let mut host = Host::new();
    assert!(is_committed(&host.answer(commit(&[(0, 5)], ""))));
    host.step(deleted(&["other"]));
    assert_eq!(host.offset(0), 5);
    host.step(deleted(&["t"]));
    assert_eq!(host.offset(0), -1);
    let mut host = host.crash(CrashKind::Power);
    assert_eq!(host.offset(0), -1, "the deletion is in the log");
    assert!(is_committed(&host.answer(commit(&[(0, 1)], ""))));
    assert_eq!(host.offset(0), 1, "a topic created again has new offsets");
}

#[test]
fn offsets_of_a_topic_deleted_during_a_load_are_deleted() {
    let mut host = Host::new();
    assert!(is_committed(&host.answer(commit(&[(0, 5)], ""))));
    let view = host.world.shared.directory.partition(&host.partition).expect("the replica is there");
    host.core = GroupCoordinator::new(view, &host.world.shared.settings, 8);
    host.core.step(host.world.now, GroupEvent::Start, &mut Vec::new());
    assert!(host.core.stats().loading);
    host.step(deleted(&["t"]));
    assert_eq!(host.offset(0), -1);
}

#[test]
fn offsets_of_a_deleted_topic_are_deleted_after_a_failed_append() {
    let mut host = Host::new();
    assert!(is_committed(&host.answer(commit(&[(0, 5)], ""))));
    host.fault = Some(Fault::Refused(ErrorCode::NotEnoughReplicas));
    host.step(deleted(&["t"]));
    assert!(host.fault.is_none(), "the append failed, and the log was loaded again");
    assert_eq!(host.offset(0), -1);
}
