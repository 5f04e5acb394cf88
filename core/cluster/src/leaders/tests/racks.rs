//! Tests of `leader.preferred.racks` (membership P12).

use std::sync::Arc;

use millrace_metadata::membership::{MembershipChange, Operation, OperationKind};
use millrace_metadata::{Assignment, Broker, Change, Entry, TopicRecord, apply};
use millrace_types::BrokerId;

use super::{BROKERS, Net, image, rebalance, tp};
use crate::mutation::{Mutation, assert_noticed};

/// Puts brokers 2 and 3 into the preferred rack, and the partition on brokers 1, 2 and 3. Only the brokers `aware` know
/// the setting.
fn racked(aware: &[i32], drained: Option<i32>) -> Net {
    let net = Net::joined();
    for (id, side) in &net.sides {
        let mut image = image(*id);
        let rack = |id: BrokerId| Some(if matches!(id.0, 2 | 3) { "near" } else { "far" }.to_owned());
        let racked = |one: &Broker| Change::RegisterBroker(Broker { rack: rack(one.id), ..one.clone() });
        let mut changes: Vec<_> = image.brokers().values().map(racked).collect();
        let order = |ids: [i32; 3]| Assignment::new(ids.map(BrokerId).to_vec());
        // Broker 3 leads partition 1 as its first replica, so partition 0 falls to broker 2.
        let partitions = vec![order([1, 3, 2]), order([3, 2, 1])];
        changes.push(Change::DeleteTopic { id: tp(0).topic });
        changes.push(Change::CreateTopic(TopicRecord {
            id: tp(0).topic,
            name: "t".to_owned(),
            partitions,
            overrides: [].into(),
        }));
        let overrides = [("leader.preferred.racks".to_owned(), "Near".to_owned())].into();
        changes.extend(aware.contains(id).then_some(Change::SetBrokerConfig { broker: None, overrides }));
        let kind = drained.map(|id| OperationKind::Drain { broker: BrokerId(id) });
        let drain = kind.map(|kind| Operation { number: 1, kind, bytes_per_second: None, moved: 0 });
        changes.extend(drain.map(MembershipChange::BeginOperation).map(Change::Membership));
        apply(&mut image, &Entry::new(changes)).expect("applies");
        side.directory.publish_image(Arc::new(image));
    }
    net
}

/// The broker to which `leader` hands partition 0 within 20 s.
fn successor(mut net: Net, leader: i32, in_sync: &[i32]) -> Option<i32> {
    net.view(leader, 0, 5, Some(leader), in_sync);
    net.settle();
    (1..=BROKERS).for_each(|at| rebalance(&mut net, at, (1..=20).map(|seconds| seconds * 1_000)));
    let mut asked: Vec<i32> = net.sides[&leader].transfers.iter().map(|(_, to)| to.broker.0).collect();
    asked.dedup();
    assert!(asked.len() <= 1, "{asked:?} compete");
    asked.pop()
}

#[test]
fn leadership_goes_to_the_preferred_rack_while_a_replica_there_is_able() {
    let all = |drained| racked(&[1, 2, 3, 4], drained);
    assert_eq!(successor(all(None), 1, &[1, 2, 3]), Some(2));
    assert_eq!(successor(all(None), 3, &[1, 2, 3]), Some(2));
    assert_eq!(successor(all(None), 2, &[1, 2, 3]), None);
    assert_eq!(successor(all(None), 1, &[1, 3]), Some(3));
    assert_eq!(successor(all(None), 3, &[1, 3]), None);
    assert_eq!(successor(all(None), 1, &[1]), None);
    assert_eq!(successor(all(Some(2)), 1, &[1, 2, 3]), Some(3));
    assert_eq!(successor(all(Some(2)), 1, &[1, 2]), None);
    assert_eq!(successor(racked(&[], None), 2, &[1, 2, 3]), Some(1));
}

#[test]
fn a_broker_of_an_earlier_release_does_not_take_leadership_out_of_the_rack() {
    assert_eq!(successor(racked(&[2, 3], None), 2, &[1, 2, 3]), None);
}

#[test]
fn a_broken_rule_of_preferred_racks_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_preferred_racks_is_noticed",
        &[(Mutation::LeaveRacks, a_broker_of_an_earlier_release_does_not_take_leadership_out_of_the_rack)],
    );
}
