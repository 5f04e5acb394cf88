//! A group changes from the classic protocol to the consumer protocol and back while it runs.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use millrace_types::ErrorCode;

use super::stage::{Stage, full, plain};
use crate::record::{decode_assignment, encode_assignment, encode_subscription};
use crate::*;

/// The `JoinGroup` of a subscriber of `a` that keeps consuming these partitions of it during the rebalance.
pub(super) fn join(member: &str, owned: &[i32]) -> JoinGroup {
    let mut metadata = BytesMut::from(&encode_subscription(&["a".into()].into())[..]);
    metadata[1] = 1;
    let owned = encode_assignment(&vec![("a".into(), owned.to_vec())]);
    metadata.put_slice(&owned[2..owned.len() - 4]);
    JoinGroup {
        group: "g".into(),
        member_id: member.into(),
        instance_id: None,
        client_id: "classic".into(),
        client_host: "".into(),
        principal: None,
        session_timeout: Duration::from_secs(45),
        rebalance_timeout: Duration::from_secs(30),
        protocol_type: "consumer".into(),
        protocols: vec![JoinProtocol { name: "range".into(), metadata: metadata.freeze() }],
        requires_known_member_id: false,
        supports_skipping_assignment: true,
    }
}

pub(super) fn sync(member_id: &Arc<str>, generation: i32, assignments: Vec<(Arc<str>, Bytes)>) -> GroupRequest {
    let group = "g".into();
    let member_id = member_id.clone();
    let instance_id = None;
    let protocol_type = None;
    let protocol = None;
    GroupRequest::Sync(SyncGroup { group, member_id, instance_id, generation, protocol_type, protocol, assignments })
}

pub(super) fn heartbeat(stage: &mut Stage, member_id: &Arc<str>, generation: i32) -> ErrorCode {
    let request = Heartbeat { group: "g".into(), member_id: member_id.clone(), instance_id: None, generation };
    let token = stage.send(GroupRequest::Heartbeat(request));
    let Some(GroupResponse::Heartbeat(error)) = stage.replies.remove(&token) else { panic!("no heartbeat") };
    error
}

/// Joins and syncs. As the leader, the member assigns `assignment` to itself. Returns id, generation and partitions.
pub(super) fn rebalance(stage: &mut Stage, request: JoinGroup, assignment: Bytes) -> (Arc<str>, i32, Vec<i32>) {
    let GroupResponse::Join(joined) = stage.ask(GroupRequest::Join(request)) else { panic!("no join") };
    assert_eq!(joined.error, ErrorCode::None);
    let request = sync(&joined.member_id, joined.generation, vec![(joined.member_id.clone(), assignment)]);
    let GroupResponse::Sync(synced) = stage.ask(request) else { panic!("no sync") };
    let topics = decode_assignment(&synced.assignment).unwrap().0;
    (joined.member_id, joined.generation, topics.into_iter().flat_map(|(_, partitions)| partitions).collect())
}

pub(super) fn everything() -> Bytes {
    encode_assignment(&vec![("a".into(), vec![0, 1, 2, 3])])
}

#[test]
fn a_group_with_a_static_member_is_upgraded_and_downgraded() {
    let fixed = |member: &str, owned: &[i32]| JoinGroup { instance_id: Some("i".into()), ..join(member, owned) };
    let mut stage = Stage::new(|_| {});
    let (id, generation, _) = rebalance(&mut stage, fixed("", &[]), everything());
    let epoch = stage.beat(full("new", 0, &[])).unwrap().epoch;
    assert_eq!(epoch, generation + 1, "the conversion and the new member share one epoch");
    stage.restart();
    assert_eq!(stage.commit(&id, generation, 3), ErrorCode::None);
    assert_eq!(heartbeat(&mut stage, &id, generation), ErrorCode::RebalanceInProgress);
    assert_eq!(rebalance(&mut stage, fixed(&id, &[0, 1, 2, 3]), Bytes::new()), (id.clone(), generation, vec![0, 1]));
    assert_eq!(stage.beat(plain("new", epoch)).unwrap().assignment, None);
    assert_eq!(rebalance(&mut stage, fixed(&id, &[0, 1]), Bytes::new()), (id.clone(), epoch, vec![0, 1]));
    assert_eq!(stage.beat(plain("new", epoch)).unwrap().assignment.unwrap()[0].1, [2, 3]);

    let (id, generation, kept) = rebalance(&mut stage, fixed("", &[]), Bytes::new());
    assert_eq!((generation, kept), (epoch, vec![0, 1]), "a restart of the static member moves nothing");
    assert_eq!(heartbeat(&mut stage, &id, generation), ErrorCode::None);

    stage.beat(plain("new", -1)).unwrap();
    assert_eq!(stage.describe(), None);
    stage.restart();
    assert_eq!(stage.commit(&id, generation, 0), ErrorCode::None);
    assert_eq!(heartbeat(&mut stage, &id, generation), ErrorCode::RebalanceInProgress, "two partitions have no owner");
    assert_eq!(rebalance(&mut stage, fixed(&id, &[0, 1]), everything()), (id, generation + 1, vec![0, 1, 2, 3]));
    assert_eq!(stage.shard.offsets(), 2);
}

#[test]
fn a_classic_member_syncs_only_a_current_assignment_in_the_version_of_its_subscription() {
    let mut stage = Stage::new(|_| {});
    stage.beat(full("new", 0, &[])).unwrap();
    let (id, generation, _) = rebalance(&mut stage, join("", &[]), Bytes::new());
    let GroupResponse::Sync(synced) = stage.ask(sync(&id, generation, vec![])) else { panic!("no sync") };
    assert_eq!(synced.assignment[..2], [0, 1]);
    stage.beat(full("newer", 0, &[])).unwrap();
    let GroupResponse::Sync(synced) = stage.ask(sync(&id, generation, vec![])) else { panic!("no sync") };
    assert_eq!(synced.error, ErrorCode::RebalanceInProgress);
    let worker = JoinGroup { protocol_type: "connect".into(), ..join(&id, &[]) };
    let GroupResponse::Join(joined) = stage.ask(GroupRequest::Join(worker)) else { panic!("no join") };
    assert_eq!((joined.error, &*joined.member_id), (ErrorCode::InconsistentGroupProtocol, ""));
}

#[test]
fn a_classic_member_gets_its_id_before_its_subscription_is_read() {
    let mut stage = Stage::new(|_| {});
    stage.beat(full("new", 0, &[])).unwrap();
    let mut ask = |member: &str| {
        let protocols = vec![JoinProtocol { name: "range".into(), metadata: Bytes::new() }];
        let request = JoinGroup { protocols, requires_known_member_id: true, ..join(member, &[]) };
        let GroupResponse::Join(joined) = stage.ask(GroupRequest::Join(request)) else { panic!("no join") };
        joined
    };
    let first = ask("");
    assert_eq!(first.error, ErrorCode::MemberIdRequired);
    assert_eq!(ask(&first.member_id).error, ErrorCode::InconsistentGroupProtocol);
}

#[test]
fn a_static_member_that_restarts_before_it_hands_over_a_partition_starts_a_rebalance() {
    let fixed = |member: &str, owned: &[i32]| JoinGroup { instance_id: Some("i".into()), ..join(member, owned) };
    for (kept, rebalances) in [(vec![0, 1, 2, 3], 0), (vec![0, 1], 1)] {
        let mut stage = Stage::new(|_| {});
        let (id, ..) = rebalance(&mut stage, fixed("", &[]), everything());
        let assignment = encode_assignment(&vec![("a".into(), kept)]);
        let (_, generation, _) = rebalance(&mut stage, fixed(&id, &[0, 1, 2, 3]), assignment);
        stage.restart();
        for _ in 0..2 {
            let (_, next, partitions) = rebalance(&mut stage, fixed("", &[]), everything());
            assert_eq!((next, partitions), (generation + rebalances, vec![0, 1, 2, 3]));
        }
    }
}

fn with_user_data() -> Bytes {
    Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\x01x")
}

fn join_with_assignor(name: &str) -> JoinGroup {
    let mut request = join("", &[]);
    request.protocols[0].name = name.into();
    request
}

#[test]
fn the_user_data_of_a_standard_assignor_does_not_prevent_an_upgrade() {
    let mut stage = Stage::new(|_| ());
    rebalance(&mut stage, join_with_assignor("cooperative-sticky"), with_user_data());
    assert!(stage.beat(full("new", 0, &[])).is_ok());
}

#[test]
fn only_plain_consumers_are_upgraded_and_only_if_the_policy_allows_it() {
    for (migration, protocol_type, assignment) in [
        (Migration::Downgrade, "consumer", everything()),
        (Migration::Bidirectional, "connect", everything()),
        (Migration::Bidirectional, "consumer", with_user_data()),
    ] {
        let mut stage = Stage::new(|config| config.consumer.migration = migration);
        let request = JoinGroup { protocol_type: protocol_type.into(), ..join_with_assignor("custom") };
        let (id, generation, _) = rebalance(&mut stage, request, assignment);
        assert_eq!(stage.beat(full("new", 0, &[])), Err(ErrorCode::GroupIdNotFound));
        assert_eq!(heartbeat(&mut stage, &id, generation), ErrorCode::None);
        stage.pass(45_000);
        assert!(stage.beat(full("new", 0, &[])).is_ok(), "an empty group takes either protocol");
    }
}

#[test]
fn a_member_of_another_kind_cannot_join_consumers() {
    let mut stage = Stage::new(|_| {});
    stage.beat(full("new", 0, &[])).unwrap();
    let worker = || JoinGroup { protocol_type: "connect".into(), ..join("", &[]) };
    let GroupResponse::Join(joined) = stage.ask(GroupRequest::Join(worker())) else { panic!("no join") };
    assert_eq!(joined.error, ErrorCode::InconsistentGroupProtocol);
    stage.beat(plain("new", -1)).unwrap();
    rebalance(&mut stage, worker(), Bytes::new());
    stage.restart();
    assert_eq!(stage.describe(), None);
}

#[test]
fn classic_members_need_a_common_protocol_however_many_they_offer() {
    // Comparing each offered name with each stored one would take billions of steps.
    let offering = |prefix: &str, last: &str| {
        let mut request = join("", &[]);
        let names = (0..40_000).map(|at| format!("{prefix}{at}")).chain([last.to_owned()]);
        request.protocols.extend(names.map(|name| JoinProtocol { name: name.into(), metadata: Bytes::new() }));
        request.protocols[0].name = prefix.into();
        request
    };
    let mut stage = Stage::new(|config| config.consumer.migration = Migration::Upgrade);
    stage.beat(full("new", 0, &[])).unwrap();
    let mut ask = |request| match stage.ask(GroupRequest::Join(request)) {
        GroupResponse::Join(joined) => joined.error,
        other => panic!("{other:?}"),
    };
    assert_eq!(ask(offering("x", "common")), ErrorCode::None);
    assert_eq!(ask(offering("y", "other")), ErrorCode::InconsistentGroupProtocol);
    assert_eq!(ask(offering("y", "common")), ErrorCode::None);
    assert_eq!(ask(offering("x", "other")), ErrorCode::InconsistentGroupProtocol, "only one member supports x");
    stage.beat(plain("new", -1)).unwrap();
    let (_, protocol, _) = stage.shard.groups["g"].consumer().unwrap().downgrade(&stage.topics).unwrap();
    assert_eq!(&*protocol, "common");
}
