//! Tests of the modes, the names in certificates, relayed requests and the pending connections.

use std::net::IpAddr;

use millrace_types::{BrokerId, Principal, Random};
use proptest::prelude::*;

use super::*;
use crate::join::tests::{founded, member};
use crate::join::{DiscoveryRequest, Purpose};
use crate::mutation::{Mutation, assert_noticed};
use crate::sessions::{LENGTH_LEN, keepalive_frame, relay_frame};

fn name(uri: &str) -> CertifiedName {
    CertifiedName::among([uri]).expect("the name of a broker")
}

#[test]
fn only_neighbouring_modes_understand_each_other() {
    let hears = |to: PeerTlsMode, from: PeerTlsMode| {
        if from.sends_secured() { to.accepts_secured() } else { to.accepts_plain() }
    };
    for (at, one) in PeerTlsMode::ALL.into_iter().enumerate() {
        for (other_at, other) in PeerTlsMode::ALL.into_iter().enumerate() {
            assert_eq!(hears(one, other) && hears(other, one), at.abs_diff(other_at) <= 1, "{one:?} and {other:?}");
        }
    }
}

#[test]
fn a_name_covers_only_its_own_broker_and_cluster() {
    let derived = CertifiedName::of_member(BrokerId(2), "c").to_string();
    for (uri, covered) in [
        (derived.as_str(), [true, false, false]),
        ("urn:millrace:broker:2:c", [true, false, false]),
        ("urn:millrace:broker:2", [true, false, true]),
        ("urn:millrace:broker:*:c", [true, true, false]),
        ("urn:millrace:broker", [true, true, true]),
        ("urn:millrace:broker:2:", [false, false, false]),
        ("urn:millrace:newcomer", [false, false, false]),
    ] {
        let claims = [(2, "c"), (3, "c"), (2, "d")];
        assert_eq!(claims.map(|(id, cluster)| name(uri).is_broker(BrokerId(id), cluster)), covered, "{uri}");
        assert_eq!(name(uri).to_string(), uri);
    }
    for uri in ["urn:millrace:brokers", "urn:millrace:broker:", "urn:millrace:broker:-1", "spiffe://a/broker", ""] {
        assert_eq!(CertifiedName::among([uri]), None, "{uri}");
    }
    assert_eq!(CertifiedName::among(["urn:millrace:broker:1", "urn:millrace:broker:2"]), None);
    assert_eq!(CertifiedName::among(["spiffe://a/b", "urn:millrace:newcomer"]), Some(CertifiedName::Newcomer));
}

#[test]
fn a_discovery_must_fit_the_name() {
    let greeting = member(2).greeting();
    let join = |id: Option<i32>| Purpose::Join { cluster_id: "c".to_owned(), id: id.map(BrokerId) };
    let purposes = [Purpose::Ask, join(None), join(Some(2)), greeting.purpose.clone()];
    for (uri, covered) in [
        ("urn:millrace:newcomer", [true, true, true, false]),
        ("urn:millrace:broker", [true, true, true, true]),
        ("urn:millrace:broker:2", [true, false, true, true]),
        ("urn:millrace:broker:3", [true, false, false, false]),
        ("urn:millrace:broker:*:d", [true, false, false, false]),
    ] {
        let covers = |purpose| name(uri).covers_discovery(&DiscoveryRequest { purpose, ..greeting.clone() });
        assert_eq!(purposes.clone().map(covers), covered, "{uri}");
    }
}

#[test]
fn a_relayed_request_needs_a_member_with_its_own_certificate() {
    let image = founded(&member(1));
    let me = BrokerId(7);
    let cluster_id = "c".to_owned();
    let principal = "User:alice".to_owned();
    let host = "192.0.2.1".to_owned();
    let relay = Relay { cluster_id, from: BrokerId(1), to: me, principal, host };
    let released = br#"{"clusterId":"c","from":1,"to":7,"principal":"User:alice","host":"192.0.2.1"}"#;
    assert_eq!(relay.frame()[8..], [&[1, 7][..], released].concat());
    assert_eq!(Relay::read(&relay.frame().slice(LENGTH_LEN..)), Some(relay.clone()));
    assert_eq!(Relay::read(&keepalive_frame(1).slice(LENGTH_LEN..)), None);
    let check = |relay: Relay, uri: Option<&str>| relay.check(&image, me, uri.map(name).as_ref());
    let of = |principal: &str| Relay { principal: principal.to_owned(), ..relay.clone() };
    assert_eq!(check(relay.clone(), Some("urn:millrace:broker:1")), Ok(Principal::user("alice")));
    assert_eq!(check(of("Broker:self"), None), Err(RelayRefusal::Principal));
    assert_eq!(check(relay.clone(), Some("urn:millrace:broker:2")), Err(RelayRefusal::Sender));
    assert_eq!(check(Relay { from: BrokerId(2), ..relay.clone() }, None), Err(RelayRefusal::Sender));
    assert_eq!(check(Relay { to: BrokerId(8), ..relay.clone() }, None), Err(RelayRefusal::Receiver));
    assert_eq!(check(Relay { cluster_id: "d".to_owned(), ..relay.clone() }, None), Err(RelayRefusal::Receiver));
}

#[test]
fn only_requests_that_describe_are_relayed() {
    let relayed: Vec<i16> = (-1..100).filter(|key: &i16| is_describing_api(&key.to_be_bytes())).collect();
    assert_eq!(relayed, [2, 9, 15, 16, 35, 61, 65, 66, 69, 77, 89, 90]);
    assert!(!is_describing_api(&[0]));
    assert_eq!(PeerTlsMode::ALL.map(|mode| relays_everything(mode, true)), [false, false, false, true]);
    assert_eq!(PeerTlsMode::ALL.map(|mode| relays_everything(mode, false)), [true; 4]);
}

/// Address 0 floods the port, and four other addresses have at most one connection each. The model is a list in the
/// order of arrival.
#[test]
fn a_flood_displaces_only_its_own_oldest_connections() {
    const CAPACITY: usize = 8;
    for seed in 0..20 {
        let mut random = Random::new(seed);
        let mut pending_connections = PendingConnections::new(CAPACITY);
        let mut model: Vec<(u64, u8, usize)> = Vec::new();
        for step in 0..300 {
            if !model.is_empty() && random.below(4) == 0 {
                pending_connections.leave(model.remove(random.below(model.len())).0);
                continue;
            }
            let drawn = u8::try_from(random.below(5)).unwrap();
            let from = if model.iter().any(|(_, from, _)| *from == drawn) { 0 } else { drawn };
            let (ticket, displaced) = pending_connections.enter(IpAddr::from([192, 0, 2, from]), step);
            model.push((ticket, from, step));
            let oldest = model.iter().position(|(_, from, _)| *from == 0).filter(|_| model.len() > CAPACITY);
            assert_eq!(displaced, oldest.map(|at| model.remove(at).2), "seed {seed}, step {step}");
        }
    }
}

#[test]
fn breaking_a_rule_of_the_peer_port_is_noticed() {
    assert_noticed(
        "breaking_a_rule_of_the_peer_port_is_noticed",
        &[
            (Mutation::PlainDespiteRequire, only_neighbouring_modes_understand_each_other),
            (Mutation::CertificateOfAnyBroker, a_name_covers_only_its_own_broker_and_cluster),
            (Mutation::RelayAnyRequest, only_requests_that_describe_are_relayed),
            (Mutation::DisplaceNewest, a_flood_displaces_only_its_own_oldest_connections),
        ],
    );
}

proptest! {
    #[test]
    fn no_input_causes_a_panic(text in ".*", bytes: Vec<u8>) {
        let _name = CertifiedName::among([format!("urn:millrace:broker{text}").as_str()]);
        prop_assert_eq!(Relay::read(&relay_frame(&bytes).slice(LENGTH_LEN..)), None);
    }
}
