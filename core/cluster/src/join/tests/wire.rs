//! Tests of the frames of a discovery request.

use bytes::Bytes;
use millrace_metadata::PeerAddress;
use proptest::prelude::*;

use super::super::message::MAX_CONTACTS;
use super::super::wire::{DiscoveryError, Exchange, MAX_DISCOVERY_FRAME, is_discovery};
use super::super::{Answer, BoundAnswer, DiscoveryRequest, JoinDecision};
use super::member;
use crate::directory::Contact;
use crate::keys::KeyRing;
use crate::mutation::{Mutation, assert_noticed};
use crate::sessions::{LENGTH_LEN, discovery_body, discovery_frame, keepalive_frame};

fn ring(bytes: &[&str]) -> Option<KeyRing> {
    KeyRing::parse(&bytes.iter().map(|byte| byte.repeat(32) + "\n").collect::<String>()).ok()
}

fn received(frame: Bytes) -> Bytes {
    frame.slice(LENGTH_LEN..)
}

/// Runs a whole exchange. An error comes with the number of the frame that was not accepted.
fn exchange(
    caller: &[&str],
    callee: &[&str],
    discovery: &DiscoveryRequest,
    answer: &Answer,
) -> Result<(), (u8, DiscoveryError)> {
    let caller = ring(caller);
    let callee = ring(callee);
    let (mut calling, first) = Exchange::call(caller.as_ref(), [1; 16]);
    assert!(is_discovery(&received(first.clone())));
    let (called, second) = Exchange::accept(callee.as_ref(), [2; 16], received(first)).map_err(|error| (1, error))?;
    let third = calling.discovery(received(second), discovery).map_err(|error| (2, error))?;
    assert_eq!(called.read_discovery(received(third)).map_err(|error| (3, error))?, *discovery);
    assert_eq!(calling.read_answer(received(called.answer(answer))).map_err(|error| (4, error))?, *answer);
    Ok(())
}

#[test]
fn both_brokers_prove_a_key() {
    let answer = Answer::Bound(member(1).stated(JoinDecision::Noted));
    let with = |caller, callee| exchange(caller, callee, &member(2).greeting(), &answer);
    assert_eq!(with(&[], &[]), Ok(()));
    assert_eq!(with(&["01", "02"], &["02", "01"]), Ok(()), "in the middle of a rotation");
    assert_eq!(with(&["01"], &["02"]), Err((2, DiscoveryError::KeyWrong)));
    assert_eq!(with(&["01", "02"], &["02"]), Err((3, DiscoveryError::KeyWrong)));
    assert_eq!(with(&["01"], &[]), Err((2, DiscoveryError::KeyMissing)));
    assert_eq!(with(&[], &["01"]), Err((2, DiscoveryError::KeyUnexpected)));
}

#[test]
fn a_proof_fits_only_its_own_place() {
    let keys = ring(&["01"]);
    let (mut calling, first) = Exchange::call(keys.as_ref(), [1; 16]);
    let accept = |nonce| Exchange::accept(keys.as_ref(), nonce, received(first.clone())).unwrap();
    let (called, second) = accept([2; 16]);
    let (later, _) = accept([3; 16]);
    let third = received(calling.discovery(received(second), &member(2).greeting()).unwrap());
    assert_eq!(later.read_discovery(third.clone()), Err(DiscoveryError::KeyWrong), "another exchange");
    assert_eq!(calling.read_answer(third.clone()), Err(DiscoveryError::KeyWrong), "another step");
    let longer = discovery_frame(&[&discovery_body(third).unwrap(), b" "]);
    assert_eq!(called.read_discovery(received(longer)), Err(DiscoveryError::KeyWrong), "another message");
    let refusal = Exchange::refusal(&DiscoveryError::KeyWrong).unwrap();
    assert_eq!(called.read_discovery(received(refusal)), Err(DiscoveryError::KeyRefused));
    let demand = received(Exchange::demand_for_tls());
    assert_eq!(calling.discovery(demand, &member(2).greeting()), Err(DiscoveryError::TlsRequired));
}

#[test]
fn the_largest_answer_fits_and_a_larger_one_is_refused() {
    let address = |length| PeerAddress { host: "h".repeat(length), port: u16::MAX };
    let answer = |count, length| {
        let contact = Contact { address: address(length), incarnation: u64::MAX, ..member(u16::MAX).contact };
        Answer::Bound(BoundAnswer { contacts: vec![contact; count], ..member(1).stated(JoinDecision::Noted) })
    };
    let discovery = member(2).greeting();
    assert_eq!(exchange(&[], &[], &discovery, &answer(MAX_CONTACTS, 255)), Ok(()));
    for answer in [answer(MAX_CONTACTS + 1, 1), answer(1, 256), answer(1, MAX_DISCOVERY_FRAME)] {
        assert!(matches!(exchange(&[], &[], &discovery, &answer), Err((4, DiscoveryError::Malformed(_)))));
    }
    let long = DiscoveryRequest { address: address(256), ..discovery };
    assert!(matches!(exchange(&[], &[], &long, &answer(0, 0)), Err((3, DiscoveryError::Malformed(_)))));
}

#[test]
fn the_format_is_stable_and_a_later_version_is_answered() {
    let (mut calling, first) = Exchange::call(None, [1; 16]);
    assert_eq!(first[8..], [&[1, 6, 0, 1][..], &[1; 16]].concat());
    let later = received(discovery_frame(&[&[0, 2], &[1; 16], b"a later field"]));
    let (_, second) = Exchange::accept(None, [2; 16], later).unwrap();
    let third = calling.discovery(received(second), &member(2).greeting()).unwrap();
    let expected = concat!(
        r#"{"directory":"00000000-0000-0000-0000-000000000002","address":{"host":"","port":2},"#,
        r#""purpose":{"greet":{"clusterId":"c","broker":2,"incarnation":1}}}"#
    );
    assert_eq!(std::str::from_utf8(&third[42..]), Ok(expected));
    assert!(!is_discovery(&received(keepalive_frame(1))));
}

#[test]
fn the_callees_frames_and_their_proofs_are_stable() {
    let keys = ring(&["01"]).unwrap();
    let proof = |step: u8, message: &str| {
        keys.prove(&[&b"millrace knock 1"[..], &[step], &[1; 16], &[2; 16], message.as_bytes()].concat())
    };
    let (_, first) = Exchange::call(Some(&keys), [1; 16]);
    let (called, second) = Exchange::accept(Some(&keys), [2; 16], received(first)).unwrap();
    assert_eq!(second[8..], [&[1, 6, 0, 1][..], &[2; 16], &proof(2, "")].concat());
    let unformatted = concat!(
        r#"{"blank":{"directory":"00000000-0000-0000-0000-000000000001","address":{"host":"a","port":1},"#,
        r#""names":null,"seeds":[{"name":{"host":"b","port":2},"leadsTo":"00000000-0000-0000-0000-000000000002"}]}}"#
    );
    let bound = concat!(
        r#"{"bound":{"clusterId":"c","founder":"00000000-0000-0000-0000-000000000001","#,
        r#""directory":"00000000-0000-0000-0000-000000000002","mayYield":false,"verdict":{"admitted":3},"#,
        r#""contacts":[{"broker":2,"directory":"00000000-0000-0000-0000-000000000002","incarnation":1,"#,
        r#""address":{"host":"b","port":2}}]}}"#
    );
    for released in [unformatted, bound] {
        let fourth = called.answer(&serde_json::from_str(released).unwrap());
        assert_eq!(fourth[8..], [&[1, 6][..], &proof(4, released), released.as_bytes()].concat());
    }
}

#[test]
fn breaking_the_rule_of_the_key_is_noticed() {
    assert_noticed(
        "breaking_the_rule_of_the_key_is_noticed",
        &[(Mutation::DiscoveryWithoutKey, both_brokers_prove_a_key)],
    );
}

proptest! {
    #[test]
    fn arbitrary_bytes_are_no_discovery_and_no_answer(bytes in prop::collection::vec(any::<u8>(), 0..80), zeros in 0..40_usize) {
        let (mut calling, _) = Exchange::call(None, [1; 16]);
        for frame in [received(discovery_frame(&[&vec![0; zeros], &bytes])), Bytes::from(bytes.clone())] {
            let _either = Exchange::accept(None, [2; 16], frame.clone());
            prop_assert!(calling.discovery(frame.clone(), &member(2).greeting()).is_err());
            prop_assert!(calling.read_discovery(frame.clone()).is_err() && calling.read_answer(frame).is_err());
        }
    }
}
