//! Tests of the record layer against the one of a rustls client, and against a client that breaks the rules.

use std::io::{Read, Write};

use millrace_kit::pki::Ca;
use millrace_types::SecurityProtocol;
use rustls::ClientConnection;

use super::*;
use crate::net::frame::FrameReader;
use crate::tls::tests::{connect, listener};

const TLS13_GCM: &str = "TLS_AES_256_GCM_SHA384";
const TLS12_GCM: &str = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
const SUITES: [&str; 6] = [
    TLS13_GCM,
    "TLS_AES_128_GCM_SHA256",
    "TLS_CHACHA20_POLY1305_SHA256",
    TLS12_GCM,
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
];

fn pair(suite: &str) -> (Records, ClientConnection) {
    let ca = Ca::new("ours");
    let tls = listener(&ca, SecurityProtocol::Ssl, &[("ssl.cipher.suites", suite)]).unwrap();
    let mut config = (*ca.client_config(None)).clone();
    config.enable_secret_extraction = true;
    let (server, mut client) = connect(&tls, config.into()).unwrap();
    client.set_buffer_limit(None);
    (server.records, client)
}

fn sent_by(client: &mut ClientConnection) -> Vec<u8> {
    let mut wire = Vec::new();
    while client.wants_write() {
        client.write_tls(&mut wire).unwrap();
    }
    wire
}

fn read_by(client: &mut ClientConnection, mut wire: &[u8]) -> Result<Vec<u8>, rustls::Error> {
    let mut plain = Vec::new();
    while !wire.is_empty() {
        client.read_tls(&mut wire).unwrap();
        let start = plain.len();
        plain.resize(start + client.process_new_packets()?.plaintext_bytes_to_read(), 0);
        client.reader().read_exact(&mut plain[start..]).unwrap();
    }
    Ok(plain)
}

/// Passes `wire` through a frame reader as a socket does, in reads of at most `step()` bytes.
fn frames(
    records: &mut Records,
    reader: &mut FrameReader,
    mut wire: &[u8],
    mut step: impl FnMut() -> usize,
) -> Vec<Bytes> {
    let mut frames = Vec::new();
    while !wire.is_empty() {
        let room = reader.room().unwrap();
        let count = step().min(wire.len()).min(room.capacity() - room.len());
        assert!(count > 0, "there is no room to read");
        room.extend_from_slice(wire.split_off(..count).unwrap());
        reader.decrypt(count, |sealed| records.open(sealed));
        frames.extend(std::iter::from_fn(|| reader.next().unwrap()));
    }
    frames
}

fn reader() -> FrameReader {
    let mut reader = FrameReader::new(4 << 20);
    reader.expect_records(&[], MAX_RECORD);
    reader
}

#[test]
fn a_random_walk_with_key_updates_moves_every_byte_in_both_directions() {
    let pattern: Bytes = (0..=250).cycle().take(200_000).collect();
    for (number, suite) in SUITES.into_iter().enumerate() {
        let mut numbers = millrace_types::Random::new(number as u64);
        let mut random = |below| numbers.below(below);
        let (mut server, mut client) = pair(suite);
        let mut reader = reader();
        reader.set_frugal(number % 2 == 0);
        for round in 0..30 {
            let sizes = [1, 300, MAX_CONTENT - 4, MAX_CONTENT + 1, 150_000];
            let parts = [(); 3].map(|()| pattern.slice(random(9_000)..).slice(..sizes[random(5)]));
            for part in &parts {
                client
                    .writer()
                    .write_all(&[&u32::try_from(part.len()).unwrap().to_be_bytes()[..], part].concat())
                    .unwrap();
            }
            if server.outgoing.is_13() && random(4) == 0 {
                client.refresh_traffic_keys().unwrap();
            }
            let got = frames(&mut server, &mut reader, &sent_by(&mut client), || [1, 5, 4_000, 100_000][random(4)]);
            assert!(got == parts && server.end().is_none(), "{suite}, round {round}: {:?}", server.end());
            if server.outgoing.is_13() && random(4) == 0 {
                server.outgoing.budget = 20_000;
            }
            let mut queue: VecDeque<Bytes> = parts.iter().flat_map(|part| [Bytes::new(), part.clone()]).collect();
            let mut wire = Vec::new();
            let mut taken = 0;
            while !queue.is_empty() {
                let enough = wire.len() + 1 + random(50_000);
                taken += server.seal(&mut queue, &mut wire, enough).unwrap();
                assert!(wire.len() < enough + 2 * MAX_RECORD && !server.owes_update);
            }
            let got = read_by(&mut client, &wire).unwrap();
            assert!(got == parts.concat() && taken == got.len(), "{suite}, round {round}");
        }
        read_by(&mut client, &server.last_records().unwrap()).unwrap();
        assert!(client.process_new_packets().unwrap().peer_has_closed());
    }
}

#[test]
fn a_large_frame_is_decrypted_where_it_was_read() {
    let (mut server, mut client) = pair(TLS13_GCM);
    let mut reader = reader();
    let frame = [&(1_u32 << 20).to_be_bytes()[..], &vec![7; 1 << 20]].concat();
    client.writer().write_all(&[&frame[..], &frame].concat()).unwrap();
    let wire = sent_by(&mut client);
    assert!(frames(&mut server, &mut reader, &wire[..100_000], || 30_000).is_empty());
    let place = reader.room().unwrap().as_ptr();
    let got = frames(&mut server, &mut reader, &wire[100_000..], || 30_000);
    assert_eq!((got.len(), got[0].as_ptr()), (2, place.wrapping_add(4)));
}

#[test]
fn a_key_is_not_used_beyond_its_limit() {
    for (suite, expected) in [(TLS13_GCM, Ok(2 * MAX_CONTENT)), (TLS12_GCM, Err(RecordError::Exhausted))] {
        let (mut server, _) = pair(suite);
        server.outgoing.budget = 100;
        let mut queue = VecDeque::from([Bytes::from(vec![1; 2 * MAX_CONTENT])]);
        assert_eq!(server.seal(&mut queue, &mut Vec::new(), usize::MAX), expected);
        assert_eq!(server.outgoing.budget > 0, expected.is_ok());
    }
}

#[test]
fn no_changed_replayed_or_oversized_record_is_accepted() {
    for suite in [TLS13_GCM, TLS12_GCM, SUITES[5]] {
        // The rounds change the type, the version, the length, the nonce or content, and the tag. The last round
        // repeats the first record instead.
        for at in [0, 2, 4, 6, 24, usize::MAX] {
            let (mut server, mut client) = pair(suite);
            let [first, mut second] = [b"good", b"more"].map(|text| {
                client.writer().write_all(text).unwrap();
                sent_by(&mut client)
            });
            let is_replay = second.get_mut(at).map(|byte| *byte ^= 1).is_none();
            let mut wire = [&first[..], if is_replay { &first } else { &second }, &[0; 300]].concat();
            assert_eq!((server.open(&mut wire), &wire[..4]), ((4, first.len()), &b"good"[..]), "{suite}, byte {at}");
            let is_of_other_type = at == 0 && suite == TLS13_GCM;
            let expected =
                if is_of_other_type { AlertDescription::UnexpectedMessage } else { AlertDescription::BadRecordMac };
            let alert = read_by(&mut client, &server.last_records().unwrap());
            assert_eq!(alert, Err(rustls::Error::AlertReceived(expected)), "{suite}, byte {at}");
        }
        for (mut wire, error) in
            [([23, 3, 3, 0x42, 0], RecordError::TooLarge), ([23, 3, 3, 0, 0], RecordError::Corrupt)]
        {
            let (mut server, _) = pair(suite);
            assert_eq!((server.open(&mut wire), server.end()), ((0, 0), Some(ReadEnd::Failed(error))));
        }
    }
}

#[test]
fn records_other_than_data_are_handled_by_the_rules() {
    let failed = |error| Some(ReadEnd::Failed(error));
    let data = (APPLICATION_DATA, &b"data"[..]);
    let unexpected = failed(RecordError::Unexpected);
    type Sent<'a> = &'a [(u8, &'a [u8])];
    let cases: [(_, Sent<'_>, _, _); 10] = [
        (TLS13_GCM, &[data, (ALERT, &[1, 0]), data], 4, Some(ReadEnd::Closed)),
        (TLS13_GCM, &[(0, b"data\x17\0\0"), (APPLICATION_DATA, b""), data], 8, None),
        (TLS13_GCM, &[(0, b"\0\0")], 0, unexpected),
        (TLS13_GCM, &[(APPLICATION_DATA, b"".as_slice()); 33], 0, failed(RecordError::Wasteful)),
        (
            TLS13_GCM,
            &[(HANDSHAKE, &[24, 0]), (HANDSHAKE, &[0, 1]), (HANDSHAKE, &[0]), data],
            0,
            failed(RecordError::Corrupt),
        ),
        (TLS13_GCM, &[(HANDSHAKE, &[24, 0]), data], 0, unexpected),
        (TLS13_GCM, &[(HANDSHAKE, &[24, 0, 0, 1, 0, 24])], 0, unexpected),
        (TLS13_GCM, &[(APPLICATION_DATA, &[1; MAX_CONTENT + 1])], 0, failed(RecordError::TooLarge)),
        (TLS12_GCM, &[(HANDSHAKE, &[24, 0, 0, 1, 0])], 0, unexpected),
        (TLS12_GCM, &[data, (20, &[1])], 4, unexpected),
    ];
    for (number, (suite, records, plain, end)) in cases.into_iter().enumerate() {
        let (mut server, client) = pair(suite);
        let mut wire = Vec::new();
        let mut cipher = Cipher::new(client.dangerous_extract_secrets().unwrap().tx, suite == TLS13_GCM).unwrap();
        for (kind, content) in records {
            cipher.seal(*kind, &mut wire, |out| out.extend_from_slice(content)).unwrap();
        }
        assert_eq!((server.open(&mut wire).0, server.end()), (plain, end), "case {number}");
    }
}

#[test]
fn each_alert_and_each_fault_gets_the_answer_of_the_standard() {
    let close: &[[u8; 2]] = &[[WARNING, 0]];
    type Sent<'a> = &'a [(u8, &'a [u8])];
    let cases: [(_, Sent<'_>, &[[u8; 2]]); 14] = [
        (TLS13_GCM, &[(ALERT, &[FATAL, 20])], &[]),
        (TLS12_GCM, &[(ALERT, &[FATAL, 20])], &[]),
        (TLS13_GCM, &[(ALERT, &[WARNING, 42])], &[]),
        (TLS13_GCM, &[(ALERT, &[FATAL, 255])], &[]),
        (TLS12_GCM, &[(ALERT, &[WARNING, 42]), (ALERT, &[WARNING, 0])], close),
        (TLS13_GCM, &[(ALERT, &[WARNING, 90]), (ALERT, &[WARNING, 0])], close),
        (TLS13_GCM, &[(ALERT, &[])], &[[FATAL, 10]]),
        (TLS13_GCM, &[(ALERT, &[WARNING, 0, 0])], &[[FATAL, 50]]),
        (TLS12_GCM, &[(ALERT, &[3, 0])], &[[FATAL, 47]]),
        (TLS13_GCM, &[(HANDSHAKE, &[24, 0, 0, 1, 2])], &[[FATAL, 47]]),
        (TLS13_GCM, &[(HANDSHAKE, &[24, 0, 0, 2, 0, 0])], &[[FATAL, 50]]),
        (TLS13_GCM, &[(HANDSHAKE, &[1, 0, 0, 0])], &[[FATAL, 10]]),
        (TLS12_GCM, &[(HANDSHAKE, &[1, 0, 0, 0])], &[[WARNING, 100], [WARNING, 0]]),
        (TLS12_GCM, &[(APPLICATION_DATA, &[1; MAX_CONTENT + 1])], &[[FATAL, 22]]),
    ];
    for (number, (suite, records, expected)) in cases.into_iter().enumerate() {
        let (mut server, client) = pair(suite);
        let mut wire = Vec::new();
        let secrets = client.dangerous_extract_secrets().unwrap();
        let [mut up, mut down] = [secrets.tx, secrets.rx].map(|keys| Cipher::new(keys, suite == TLS13_GCM).unwrap());
        for (kind, content) in records {
            up.seal(*kind, &mut wire, |out| out.extend_from_slice(content)).unwrap();
        }
        server.open(&mut wire);
        assert!(server.end().is_some(), "case {number}");
        let mut last = server.last_records().unwrap();
        let mut alerts = Vec::new();
        while let Some(length) = record_length(&last) {
            let mut record: Vec<u8> = last.drain(..length).collect();
            assert_eq!(down.open(&mut record, 0), Ok((ALERT, 2)), "case {number}");
            alerts.push([record[0], record[1]]);
        }
        assert_eq!(alerts, expected, "case {number}");
    }
}
