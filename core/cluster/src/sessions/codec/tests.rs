//! Tests of the codec: round trips, golden bytes, and invalid frames.

use bytes::{BufMut, Bytes, BytesMut};
use millrace_raft::{
    Ack, Acknowledged, BeginEpoch, Compacted, Configuration, ConfigurationId, Denial, EndEpoch, EpochStart, Fenced,
    FetchBody, FetchRequest, FetchResponse, Message, Position, Probe, RepairRequest, RepairResponse, ReplicaKey,
    VoteRequest, VoteResponse, Voter, VoterRole,
};
use millrace_support::SeededRng;
use millrace_types::field::FieldError;
use millrace_types::{BrokerId, DirectoryId, TopicId, TopicPartition};
use uuid::Uuid;

use super::frame::finish;
use super::*;
use crate::frame::Frame;

/// The expected encodings, one line per kind: a name, and the frame in hexadecimal.
const GOLDEN: &str = include_str!("golden.txt");

/// Checks the length prefix, and returns the frame without it.
fn body(frame: &Frame) -> Bytes {
    let mut bytes = frame.to_bytes();
    let length = bytes.split_to(LENGTH_LEN);
    let size = frame_size(length.as_ref().try_into().expect("four bytes"), true).expect("a length");
    assert_eq!(size, bytes.len());
    bytes
}

fn frame_of(messages: &[PeerMessage]) -> Frame {
    let mut batch = Batch::new();
    let mut scratch = BytesMut::new();
    for message in messages {
        batch.push(encode_message(&mut scratch, message.clone()));
    }
    batch.finish()
}

fn assert_same(one: &PeerMessage, other: &PeerMessage) {
    assert_eq!((one.partition, one.to), (other.partition, other.to));
    assert_eq!(one.message, other.message);
    assert_eq!(one.records.to_bytes(), other.records.to_bytes());
}

fn round_trip(messages: &[PeerMessage]) {
    let PeerFrame::Messages(read) = decode(body(&frame_of(messages))).expect("a frame") else { panic!("no messages") };
    assert_eq!(read.len(), messages.len());
    for (one, other) in messages.iter().zip(&read) {
        assert_same(one, other);
    }
}

#[test]
fn every_kind_of_message_is_read_as_it_was_written() {
    proptest::proptest!(|(seed in proptest::prelude::any::<u64>())| {
        let mut rng = SeededRng::congruential(seed);
        let messages: Vec<_> = (0..generate::KINDS).map(|kind| generate::message(&mut rng, kind)).collect();
        for message in &messages {
            round_trip(std::slice::from_ref(message));
        }
        round_trip(&messages);
    });
}

#[test]
fn hello_and_refusal_are_read_as_they_were_written() {
    proptest::proptest!(|(seed in proptest::prelude::any::<u64>())| {
        let mut rng = SeededRng::congruential(seed);
        let hello = generate::hello(&mut rng);
        let refusal = generate::refusal(&mut rng);
        let PeerFrame::Hello(read) = decode(body(&hello_frame(&hello).into())).expect("a hello") else {
            panic!("no hello")
        };
        assert_eq!(read, hello);
        let PeerFrame::HelloRefused(read) = decode(body(&refused_frame(refusal).into())).expect("a refusal") else {
            panic!("no refusal")
        };
        assert_eq!(read, refusal);
        let PeerFrame::Keepalive { tick } = decode(body(&keepalive_frame(seed).into())).expect("a keepalive") else {
            panic!("no keepalive")
        };
        assert_eq!(tick, seed);
    });
}

#[test]
fn records_are_neither_copied_out_nor_in() {
    let records = Bytes::from(vec![7; 10_000]);
    let mut message = generate::message(&mut SeededRng::congruential(1), 7);
    message.records = Frame::from(records.clone());
    let frame = frame_of(&[message]);
    assert!(frame.chunks().iter().any(|chunk| chunk.as_ptr() == records.as_ptr()), "the mapping itself is sent");
    let bytes = body(&frame);
    let PeerFrame::Messages(read) = decode(bytes.clone()).expect("a frame") else { panic!("no messages") };
    let came = read[0].records.to_bytes();
    assert!(bytes.as_ptr_range().contains(&came.as_ptr()), "a slice of the frame");
    assert_eq!(came, records);
}

#[test]
fn every_truncation_and_every_flipped_bit_is_detected() {
    let mut rng = SeededRng::congruential(3);
    let messages: Vec<_> = (0..generate::KINDS).map(|kind| generate::message(&mut rng, kind)).collect();
    let whole = body(&frame_of(&messages));
    for length in 0..whole.len() {
        assert!(decode(whole.slice(..length)).is_err(), "{length}");
    }
    for at in 0..whole.len() {
        let mut bytes = whole.to_vec();
        bytes[at] ^= 1 << (at % 8);
        assert!(matches!(decode(bytes.into()), Err(PeerWireError::Crc { .. })), "{at}");
    }
}

/// Wraps arbitrary bytes in a frame with a valid checksum.
pub(crate) fn sealed(layout: u8, kind: u8, fields: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    out.put_bytes(0, 8);
    out.put_u8(layout);
    out.put_u8(kind);
    out.put_slice(fields);
    finish(out).slice(LENGTH_LEN..)
}

#[test]
fn invalid_lengths_are_refused_before_anything_is_allocated() {
    let many = sealed(1, 4, &[0xff; 4]);
    assert_eq!(decode(many).unwrap_err(), FieldError::Truncated("messages").into());
    let mut many = 65_537_u32.to_be_bytes().to_vec();
    many.extend(vec![0; 65_537 * 37]);
    assert_eq!(decode(sealed(1, 4, &many)).unwrap_err(), FieldError::Invalid("messages").into());
    let limits = |length: u32, greeted| frame_size(length.to_be_bytes(), greeted).is_ok();
    assert!(limits(4_096, false) && !limits(4_097, false), "the first frame has a small limit");
    assert!(limits(128 << 20, true) && !limits((128 << 20) + 1, true) && !limits(5, true));
}

#[test]
fn errors_name_the_invalid_field() {
    assert_eq!(decode(sealed(2, 3, &[0; 8])).unwrap_err(), PeerWireError::Layout(2));
    assert_eq!(decode(sealed(1, 9, &[])).unwrap_err(), FieldError::Kind("a frame", 9).into());
    assert_eq!(decode(sealed(1, 3, &[0; 9])).unwrap_err(), FieldError::Trailing(1).into());
    assert_eq!(decode(sealed(1, 3, &[0; 7])).unwrap_err(), FieldError::Truncated("tick").into());
    let mut negative = vec![0, 0, 0, 1];
    negative.extend([0; 16]);
    negative.extend([0xff, 0, 0, 0]);
    negative.extend([0; 17]);
    assert_eq!(decode(sealed(1, 4, &negative)).unwrap_err(), FieldError::Invalid("partition").into());
}

fn key(broker: i32) -> ReplicaKey {
    ReplicaKey { broker: BrokerId(broker), directory: DirectoryId::from_u128(0xd0 + broker.unsigned_abs() as u128) }
}

fn configuration() -> Configuration {
    let voter = |broker, role| Voter { key: key(broker), role };
    Configuration {
        id: ConfigurationId { generation: 1, epoch: 2, version: 3 },
        voters: vec![voter(1, VoterRole::Data), voter(2, VoterRole::Witness)],
        learners: vec![key(3)],
        cut: None,
    }
}

fn response(body: FetchBody) -> Message {
    Message::FetchResponse(FetchResponse {
        epoch: 5,
        leader: Some(key(1)),
        position: Position { epoch: 4, offset: 40 },
        incarnation: 6,
        high_watermark: 39,
        log_start: 7,
        commit: Some(41),
        unanimous: false,
        configuration: None,
        compacted: Compacted::default(),
        keeps_tombstones: false,
        tiered: None,
        stream: 0,
        body,
    })
}

/// One message of each kind, with its name.
fn samples() -> Vec<(&'static str, Message)> {
    let position = Position { epoch: 4, offset: 40 };
    let acknowledged = Acknowledged { epoch: 4, offset: 38 };
    let below = EpochStart { epoch: 3, start: 6, nonce: 0 };
    let vote = VoteRequest { epoch: 5, pre: true, transfer: Some(key(1)), position, configuration: configuration() };
    let vote_response = VoteResponse {
        epoch: 5,
        asked: 4,
        pre: false,
        vote: Err(Denial::Position),
        recovering: true,
        leader: Some(key(2)),
        configuration: Some(configuration()),
    };
    let fetch = FetchRequest {
        epoch: 5,
        position,
        acknowledged,
        recovering: false,
        ineligible: false,
        configuration: configuration().id,
        high_watermark: 37,
        log_start: 7,
        copying: None,
        compared: 0,
        prefix: None,
        nonce: 0,
        keeps_tombstones: None,
        tiered: None,
        stream: 0,
    };
    let compacted = Compacted { cleaned: 0, compared: 60, purged: 50, removals: 2 };
    let Message::FetchResponse(reset) = response(FetchBody::Reset { start: 7, below: None }) else { unreachable!() };
    let records = FetchBody::Records {
        upto: 42,
        epoch_markers: vec![EpochStart { epoch: 5, start: 40, nonce: 0 }],
        spans: Vec::new(),
    };
    vec![
        ("vote", Message::Vote(vote)),
        ("vote_response", Message::VoteResponse(vote_response)),
        ("begin_epoch", Message::BeginEpoch(BeginEpoch { epoch: 5 })),
        ("end_epoch", Message::EndEpoch(EndEpoch { epoch: 5, successors: vec![key(2), key(3)] })),
        ("fenced", Message::Fenced(Fenced { epoch: 5, leader: None })),
        ("fetch", Message::Fetch(fetch)),
        ("fetch_not_leader", response(FetchBody::NotLeader)),
        ("fetch_records", response(records)),
        ("fetch_diverging", response(FetchBody::Diverging { epoch: 3, end: 30 })),
        ("fetch_reset", response(FetchBody::Reset { start: 7, below: Some(below) })),
        ("ack", Message::Ack(Ack { epoch: 5, acknowledged, recovering: true })),
        ("repair", Message::Repair(RepairRequest { token: 3, from: 10, upto: 20 })),
        (
            "repair_response",
            Message::RepairResponse(RepairResponse { token: 3, from: 10, compacted: Compacted::default() }),
        ),
        ("fetch_copying", Message::Fetch(FetchRequest { copying: Some(2), compared: 60, ..fetch })),
        ("fetch_reset_compacted", Message::FetchResponse(FetchResponse { compacted, ..reset })),
        ("repair_response_compacted", Message::RepairResponse(RepairResponse { token: 3, from: 10, compacted })),
        ("probe", Message::Probe(Probe { epoch: 5, number: 9, is_answer: true })),
    ]
}

fn golden() -> Vec<(&'static str, Bytes)> {
    let starts = vec![StartId { incarnation: 6, nonce: 0xaa }, StartId { incarnation: 7, nonce: 0xbb }];
    let hello = Hello {
        cluster_id: "millrace".to_owned(),
        protocol: 1,
        broker: BrokerId(1),
        to: BrokerId(2),
        directory: DirectoryId::from_u128(0xd1),
        starts,
        generation: 1,
        channel: 0,
        channels: 2,
        attempt: 3,
    };
    let mut frames = vec![
        ("hello", hello_frame(&hello)),
        ("refused", refused_frame(Refusal::History { known: 6 })),
        ("keepalive", keepalive_frame(0x0102_0304_0506_0708)),
    ];
    for (name, subsystem) in [("plane_metadata", Subsystem::Metadata), ("plane_leaders", Subsystem::Leaders)] {
        frames.push((name, SubsystemMessage { subsystem, body: Bytes::from_static(b"body") }.frame()));
    }
    let partition = TopicPartition::new(TopicId(Uuid::from_u128(0x70)), 3);
    let Some((_, Message::Fetch(fetch))) = samples().into_iter().find(|(name, _)| *name == "fetch") else {
        unreachable!()
    };
    let report = millrace_raft::MemoryReport { epoch: 5, lacks_producers: true, lacks_keys: false, idle_below: 9 };
    let later =
        [("fetch_in_stream", Message::Fetch(FetchRequest { stream: 7, ..fetch })), ("memory", Message::Memory(report))];
    for (name, message) in samples().into_iter().chain(later) {
        let records = if name == "fetch_records" || name == "repair_response" {
            Bytes::from_static(b"batch")
        } else {
            Bytes::new()
        };
        let message = PeerMessage { partition, to: DirectoryId::from_u128(0xd2), message, records: records.into() };
        frames.push((name, frame_of(&[message]).to_bytes()));
    }
    frames
}

/// The encoded frames must match `golden.txt`. Changing an encoding on purpose requires a new layout version.
#[test]
fn the_bytes_are_those_of_the_document() {
    let hex = |bytes: &Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let written: Vec<String> = golden().iter().map(|(name, bytes)| format!("{name} {}", hex(bytes))).collect();
    assert_eq!(written.join("\n"), GOLDEN.trim_end(), "\n{}\n", written.join("\n"));
}

/// The samples have the bytes of protocol 3.
#[test]
fn a_broker_of_protocol_3_gets_no_field_of_protocol_4() {
    let partition = TopicPartition::new(TopicId(Uuid::from_u128(0x70)), 3);
    let wrap = |message| PeerMessage { partition, to: DirectoryId::from_u128(0xd2), message, records: Frame::new() };
    for (name, earlier) in samples() {
        let later = match earlier.clone() {
            Message::Fetch(fetch) => {
                let prefix = Some(millrace_raft::Prefix { clean_to: 55, epoch: 4 });
                Message::Fetch(FetchRequest { prefix, keeps_tombstones: Some(false), nonce: 9, ..fetch })
            }
            Message::FetchResponse(mut response) => {
                response.body.epoch_markers_mut().iter_mut().for_each(|epoch_marker| epoch_marker.nonce = 9);
                let compacted = Compacted { cleaned: 55, ..response.compacted };
                Message::FetchResponse(FetchResponse { compacted, keeps_tombstones: true, ..response })
            }
            _ => continue,
        };
        let is_as_earlier = |protocol| {
            let mut message = wrap(later.clone());
            message.limit_to(protocol);
            frame_of(&[message]).to_bytes() == frame_of(&[wrap(earlier.clone())]).to_bytes()
        };
        assert!(is_as_earlier(3) && !is_as_earlier(4), "{name}");
    }
}

#[test]
fn only_a_broker_of_protocol_5_gets_the_number_of_a_stream() {
    let partition = TopicPartition::new(TopicId(Uuid::from_u128(0x70)), 3);
    let wrap = |message| PeerMessage { partition, to: DirectoryId::from_u128(0xd2), message, records: Frame::new() };
    for (name, earlier) in samples() {
        let later = match earlier.clone() {
            Message::Fetch(fetch) => Message::Fetch(FetchRequest { stream: 7, ..fetch }),
            Message::FetchResponse(response) => Message::FetchResponse(FetchResponse { stream: 7, ..response }),
            _ => continue,
        };
        for (protocol, expected) in [(4, &earlier), (5, &later)] {
            let mut message = wrap(later.clone());
            message.limit_to(protocol);
            let Ok(PeerFrame::Messages(read)) = decode(frame_of(&[message]).to_bytes().slice(4..)) else {
                panic!("{name}")
            };
            assert_eq!(&read[0].message, expected, "{name}");
        }
    }
}

#[test]
fn the_format_is_that_of_earlier_releases() {
    // The drawn messages have the optional fields. A change of `generate` changes the samples, and so the hash.
    let mut rng = SeededRng::congruential(1);
    let drawn = (0..6 * generate::KINDS)
        .map(|kind| frame_of(&[generate::message(&mut rng, kind % generate::KINDS)]).to_bytes());
    let released = golden().into_iter().filter(|(name, _)| !["fetch_in_stream", "memory"].contains(name));
    let frames = released.map(|(_, frame)| frame).chain(drawn.filter(|frame| frame.len() < 400));
    let samples = frames.map(|frame| frame.slice(9..));
    let recode = |bytes: &[u8]| {
        let frame = match decode(sealed(1, *bytes.first()?, &bytes[1..])).ok()? {
            PeerFrame::Hello(hello) => hello_frame(&hello),
            PeerFrame::HelloRefused(refusal) => refused_frame(refusal),
            PeerFrame::Keepalive { tick } => keepalive_frame(tick),
            PeerFrame::Messages(messages) => frame_of(&messages).to_bytes(),
            PeerFrame::Subsystem(message) => message.frame(),
        };
        Some(frame.slice(9..))
    };
    assert_eq!(millrace_types::field::fingerprint(samples, recode), 0x87b3_3dd5_bdc9_4676);
}

#[test]
fn a_report_of_memory_is_read_as_it_was_written() {
    let report = millrace_raft::MemoryReport { epoch: 5, lacks_producers: true, lacks_keys: false, idle_below: 9 };
    let other = generate::message(&mut SeededRng::congruential(1), 0);
    round_trip(&[PeerMessage { message: Message::Memory(report), ..other }]);
}
