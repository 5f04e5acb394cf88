//! Generates random frames from a seed.

use bytes::Bytes;
use millrace_raft::{
    Ack, Acknowledged, BeginEpoch, Compacted, Configuration, ConfigurationId, Denial, EndEpoch, EpochStart, Fenced,
    FetchBody, FetchRequest, FetchResponse, Message, Position, Probe, RepairRequest, RepairResponse, ReplicaKey,
    VoteRequest, VoteResponse, Voter, VoterRole,
};
use millrace_support::SeededRng;
use millrace_types::{BrokerId, DirectoryId, Tiered, TopicId, TopicPartition};
use uuid::Uuid;

use super::{Hello, PeerMessage, Refusal, StartId};
use crate::frame::Frame;

/// The number of message kinds to generate. Each `FetchBody` variant of a fetch response counts as a kind.
pub(crate) const KINDS: u64 = 13;

/// A random number, biased towards small and very large values.
fn number(rng: &mut SeededRng) -> u64 {
    match rng.below(4) {
        0 => 0,
        1 => rng.below(100),
        2 => u64::MAX >> 1,
        _ => (rng.below(1 << 31) << 31) | rng.below(1 << 31),
    }
}

fn offset(rng: &mut SeededRng) -> i64 {
    i64::try_from(number(rng)).expect("63 bits")
}

fn epoch(rng: &mut SeededRng) -> i32 {
    i32::try_from(number(rng) >> 32).expect("31 bits")
}

fn uuid(rng: &mut SeededRng) -> Uuid {
    Uuid::from_u64_pair(number(rng), number(rng))
}

fn flip(rng: &mut SeededRng) -> bool {
    rng.below(2) == 0
}

fn key(rng: &mut SeededRng) -> ReplicaKey {
    ReplicaKey { broker: BrokerId(epoch(rng)), directory: DirectoryId(uuid(rng)) }
}

fn some<T>(rng: &mut SeededRng, draw: impl FnOnce(&mut SeededRng) -> T) -> Option<T> {
    if flip(rng) { Some(draw(rng)) } else { None }
}

fn several<T>(rng: &mut SeededRng, most: u64, mut draw: impl FnMut(&mut SeededRng) -> T) -> Vec<T> {
    (0..rng.below(most + 1)).map(|_| draw(rng)).collect()
}

fn position(rng: &mut SeededRng) -> Position {
    Position { epoch: epoch(rng), offset: offset(rng) }
}

fn acknowledged(rng: &mut SeededRng) -> Acknowledged {
    Acknowledged { epoch: epoch(rng), offset: offset(rng) }
}

fn epoch_start(rng: &mut SeededRng) -> EpochStart {
    EpochStart { epoch: epoch(rng), start: offset(rng), nonce: nonce(rng) }
}

fn nonce(rng: &mut SeededRng) -> u32 {
    some(rng, |rng| u32::try_from(rng.below(1 << 31)).expect("31 bits")).unwrap_or(0)
}

fn configuration_id(rng: &mut SeededRng) -> ConfigurationId {
    let mut half = || u32::try_from(number(rng) >> 31).expect("32 bits");
    let generation = half();
    let version = half();
    ConfigurationId { generation, epoch: epoch(rng), version }
}

fn configuration(rng: &mut SeededRng) -> Configuration {
    let voters = several(rng, 5, |rng| {
        let role = if flip(rng) { VoterRole::Data } else { VoterRole::Witness };
        Voter { key: key(rng), role }
    });
    let cut = (!voters.is_empty() && flip(rng)).then(|| offset(rng));
    Configuration { id: configuration_id(rng), voters, learners: several(rng, 3, key), cut }
}

fn vote(rng: &mut SeededRng) -> VoteRequest {
    VoteRequest {
        epoch: epoch(rng),
        pre: flip(rng),
        transfer: some(rng, key),
        position: position(rng),
        configuration: configuration(rng),
    }
}

fn vote_response(rng: &mut SeededRng) -> VoteResponse {
    let denials = [Denial::Epoch, Denial::Voted, Denial::Leader, Denial::Position, Denial::Configuration];
    let drawn = usize::try_from(rng.below(6)).expect("small");
    VoteResponse {
        epoch: epoch(rng),
        asked: epoch(rng),
        pre: flip(rng),
        vote: denials.get(drawn).map_or(Ok(()), |denial| Err(*denial)),
        recovering: flip(rng),
        leader: some(rng, key),
        configuration: some(rng, configuration),
    }
}

fn fetch(rng: &mut SeededRng) -> FetchRequest {
    FetchRequest {
        epoch: epoch(rng),
        position: position(rng),
        acknowledged: acknowledged(rng),
        recovering: flip(rng),
        ineligible: flip(rng),
        configuration: configuration_id(rng),
        high_watermark: offset(rng),
        log_start: offset(rng),
        copying: some(rng, number),
        compared: offset(rng),
        prefix: some(rng, |rng| millrace_raft::Prefix { clean_to: offset(rng), epoch: epoch(rng) }),
        keeps_tombstones: some(rng, flip),
        tiered: some(rng, tiered),
        stream: 0,
        nonce: nonce(rng),
    }
}

fn compacted(rng: &mut SeededRng) -> Compacted {
    some(rng, |rng| Compacted { cleaned: 0, compared: offset(rng), purged: offset(rng), removals: number(rng) })
        .unwrap_or_default()
}

fn tiered(rng: &mut SeededRng) -> Tiered {
    Tiered { folder: offset(rng).unsigned_abs(), offset: offset(rng) }
}

fn fetch_response(rng: &mut SeededRng, body: FetchBody) -> FetchResponse {
    FetchResponse {
        epoch: epoch(rng),
        leader: some(rng, key),
        position: position(rng),
        incarnation: number(rng),
        high_watermark: offset(rng),
        log_start: offset(rng),
        commit: some(rng, offset),
        unanimous: flip(rng),
        configuration: some(rng, configuration),
        compacted: Compacted { cleaned: offset(rng), ..compacted(rng) },
        keeps_tombstones: flip(rng),
        tiered: some(rng, tiered),
        stream: 0,
        body,
    }
}

/// Generates arbitrary bytes to stand in for record batches. The codec does not parse records.
fn records(rng: &mut SeededRng) -> Frame {
    let mut records = Frame::new();
    for _ in 0..rng.below(4) {
        let length = usize::try_from(rng.below(300)).expect("small");
        records.push(Bytes::from(vec![u8::try_from(rng.below(256)).expect("a byte"); length]));
    }
    records
}

/// Generates a random message of the given `kind`, which must be below [`KINDS`].
pub(crate) fn message(rng: &mut SeededRng, kind: u64) -> PeerMessage {
    let mut records_of = Frame::new();
    let message = match kind {
        0 => Message::Vote(vote(rng)),
        1 => Message::VoteResponse(vote_response(rng)),
        2 => Message::BeginEpoch(BeginEpoch { epoch: epoch(rng) }),
        3 => Message::EndEpoch(EndEpoch { epoch: epoch(rng), successors: several(rng, 4, key) }),
        4 => Message::Fenced(Fenced { epoch: epoch(rng), leader: some(rng, key) }),
        5 => Message::Fetch(fetch(rng)),
        6 => Message::FetchResponse(fetch_response(rng, FetchBody::NotLeader)),
        7 => {
            let epoch_markers = several(rng, 3, epoch_start);
            let body = match some(rng, tiered) {
                Some(tail) => FetchBody::Tail { tail, epoch_markers },
                None => FetchBody::Records { upto: offset(rng), epoch_markers, spans: Vec::new() },
            };
            records_of = records(rng);
            Message::FetchResponse(fetch_response(rng, body))
        }
        8 => {
            let body = FetchBody::Diverging { epoch: epoch(rng), end: offset(rng) };
            Message::FetchResponse(fetch_response(rng, body))
        }
        9 => {
            let body = FetchBody::Reset { start: offset(rng), below: some(rng, epoch_start) };
            Message::FetchResponse(fetch_response(rng, body))
        }
        10 => Message::Repair(RepairRequest { token: number(rng), from: offset(rng), upto: offset(rng) }),
        11 => {
            records_of = records(rng);
            Message::RepairResponse(RepairResponse { token: number(rng), from: offset(rng), compacted: compacted(rng) })
        }
        _ if flip(rng) => Message::Probe(Probe { epoch: epoch(rng), number: rng.below(1 << 40), is_answer: flip(rng) }),
        _ => Message::Ack(Ack { epoch: epoch(rng), acknowledged: acknowledged(rng), recovering: flip(rng) }),
    };
    let partition = TopicPartition::new(TopicId(uuid(rng)), epoch(rng));
    PeerMessage { partition, to: DirectoryId(uuid(rng)), message, records: records_of }
}

pub(crate) fn hello(rng: &mut SeededRng) -> Hello {
    let first = rng.below(1 << 40);
    let count = rng.below(9);
    Hello {
        cluster_id: "c".repeat(usize::try_from(rng.below(256)).expect("small")),
        protocol: u16::try_from(rng.below(1 << 16)).expect("16 bits"),
        broker: BrokerId(epoch(rng)),
        to: BrokerId(epoch(rng)),
        directory: DirectoryId(uuid(rng)),
        starts: (0..count).map(|start| StartId { incarnation: first + start, nonce: number(rng) }).collect(),
        generation: u32::try_from(number(rng) >> 31).expect("32 bits"),
        channel: u8::try_from(rng.below(256)).expect("a byte"),
        channels: u8::try_from(rng.below(256)).expect("a byte"),
        attempt: number(rng),
    }
}

pub(crate) fn refusal(rng: &mut SeededRng) -> Refusal {
    let known = number(rng);
    match rng.below(11) {
        0 => Refusal::Cluster,
        1 => Refusal::Broker,
        2 => Refusal::Protocol,
        3 => Refusal::Generation,
        4 => Refusal::Stale { known },
        5 => Refusal::History { known },
        6 => Refusal::Cloned,
        7 => Refusal::Taken,
        8 => Refusal::Malformed,
        9 => Refusal::Removed,
        _ => Refusal::Other(200),
    }
}
