//! Tests of key files, proofs and sealed datagrams.

use proptest::prelude::*;

use super::*;
use crate::mutation::{Mutation, assert_noticed};

const OLD: &str = "fbff000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d";
const OLD_BASE64: &str = "+/8AAQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0=";
const NEW: &str = "a0a1a2a3a4a5a6a7a8a9aaabacadaeafb0b1b2b3b4b5b6b7b8b9babbbcbdbebf";

fn ring(keys: &[&str]) -> KeyRing {
    KeyRing::parse(&keys.join("\n")).expect("valid keys")
}

fn sealed(ring: &KeyRing, payload: &[u8]) -> Vec<u8> {
    ring.seal(ClusterTag::of("a"), [7; NONCE_LENGTH], payload).expect("short enough")
}

#[test]
fn a_key_is_read_as_tools_and_editors_write_it() {
    let edited = format!("\u{feff}# keys\r\n\r\n  {}  # since May\r\n", OLD.to_uppercase());
    let for_urls = OLD_BASE64.replace('+', "-").replace('/', "_").replace('=', "");
    for text in [OLD_BASE64, &edited, &for_urls] {
        assert_eq!(KeyRing::parse(text), Ok(ring(&[OLD])), "{text}");
    }
    assert_ne!(ring(&[OLD, NEW]), ring(&[NEW, OLD]));
}

#[test]
fn an_error_names_the_line_and_nothing_prints_a_key() {
    let cases = [
        ("# none\n".to_owned(), KeyFileError::Empty),
        (format!("{OLD}\n\n{}", &NEW[..62]), KeyFileError::Length { line: 3, bytes: 31 }),
        (NEW[..43].to_owned(), KeyFileError::Encoding { line: 1 }),
        (format!("{OLD} {NEW}"), KeyFileError::Encoding { line: 1 }),
        ("c2VjcmV0".to_owned(), KeyFileError::Length { line: 1, bytes: 6 }),
        ([OLD; MAX_KEYS + 1].join("\n"), KeyFileError::TooMany { line: MAX_KEYS + 1 }),
    ];
    for (text, error) in cases {
        assert_eq!(KeyRing::parse(&text), Err(error), "{text}");
    }
    // The expected values were computed with Python's `hmac` module. They must not change, or brokers of two releases
    // refuse each other.
    assert_eq!(format!("{:?}", ring(&[OLD, NEW])), "KeyRing[10ea1763,623d7fe8]");
    assert_eq!(ring(&[OLD]).prove(b"knock")[..4], [48, 105, 246, 190]);
    assert_eq!(ring(&[OLD]).issuing_seed().expose()[..4], [104, 134, 214, 184]);
}

fn understand_each_other(one: &KeyRing, other: &KeyRing) -> bool {
    [(one, other), (other, one)].iter().all(|(from, to)| {
        let opens = to.open(ClusterTag::of("a"), &sealed(from, b"ping")).as_deref() == Ok(b"ping");
        assert_eq!(
            to.verify(b"knock", &from.prove(b"knock")),
            opens,
            "discovery requests and datagrams accept the same keys"
        );
        opens
    })
}

fn rotate() {
    let rounds = [ring(&[OLD]), ring(&[OLD, NEW]), ring(&[NEW, OLD]), ring(&[NEW])];
    for (at, one) in rounds.iter().enumerate() {
        for (other_at, other) in rounds.iter().enumerate() {
            assert_eq!(understand_each_other(one, other), at.abs_diff(other_at) <= 1, "rounds {at} and {other_at}");
        }
    }
}

#[test]
fn brokers_that_are_one_round_apart_understand_each_other() {
    rotate();
    assert_noticed("brokers_that_are_one_round_apart_understand_each_other", &[(Mutation::OneKey, rotate)]);
}

#[test]
fn a_proof_holds_for_one_challenge_and_one_cluster() {
    assert!(!ring(&[OLD]).verify(b"other", &ring(&[OLD]).prove(b"knock")));
    assert!(understand_each_other(&KeyRing::of_cluster("a"), &KeyRing::of_cluster("a")));
    assert!(!understand_each_other(&KeyRing::of_cluster("a"), &KeyRing::of_cluster("b")));
}

#[test]
fn a_datagram_is_bounded_encrypted_and_refused_after_any_change() {
    let ring = ring(&[OLD]);
    let cluster = ClusterTag::of("a");
    assert_eq!(sealed(&ring, &[0; MAX_DATAGRAM - SEAL_LENGTH]).len(), MAX_DATAGRAM);
    assert_eq!(ring.seal(cluster, [7; NONCE_LENGTH], &[0; MAX_DATAGRAM - SEAL_LENGTH + 1]), None);
    let datagram = sealed(&ring, b"broker-1.example");
    assert!(!datagram.windows(6).any(|part| part == b"broker"));
    assert_eq!(ring.open(ClusterTag::of("b"), &datagram), Err(DatagramError::Cluster));
    for at in 0..datagram.len() {
        let mut changed = datagram.clone();
        changed[at] ^= 1;
        let expected = match at {
            0 => DatagramError::Format,
            2..10 => DatagramError::Cluster,
            _ => DatagramError::Key,
        };
        assert_eq!(ring.open(cluster, &changed), Err(expected), "byte {at}");
        assert!(ring.open(cluster, &datagram[..at]).is_err(), "{at} bytes");
    }
}

proptest! {
    #[test]
    fn no_text_causes_a_panic(text in "(\\PC|[0-9a-f=+/#\r\n]){0,140}") {
        let _any = KeyRing::parse(&text);
    }
}
