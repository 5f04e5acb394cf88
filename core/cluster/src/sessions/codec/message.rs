//! The wire format of messages between replicas.

mod fetch;
mod vote;

use bytes::{Bytes, BytesMut};
use millrace_raft::{Compacted, FetchBody, MemoryReport, Message, RepairRequest, RepairResponse};
use millrace_types::field::{FieldError, Reader, Writer};
use millrace_types::{DirectoryId, TopicPartition, fields};

use super::MAX_MESSAGES;
use super::fields::PeerFormat;
use crate::frame::Frame;

/// The minimum size of an encoded message: topic id, partition, directory id and kind.
const MIN_MESSAGE_LEN: usize = 16 + 4 + 16 + 1;
/// Fetches and their responses take fewer bytes than this, without the records.
const TYPICAL_HEADER_BYTES: usize = 256;

/// A message between two replicas of a partition on different brokers.
#[derive(Debug, Clone)]
pub struct PeerMessage {
    /// The partition.
    pub partition: TopicPartition,
    /// The data directory id of the receiving replica. The broker id is not sent, because the connection determines it.
    pub to: DirectoryId,
    /// The Raft message. A fetch response's `spans` field is not sent: the receiver derives it from the records.
    pub message: Message,
    /// The record batches of a fetch or repair response. Empty for every other message.
    pub records: Frame,
}

impl PeerMessage {
    /// Clears the fields that a broker of the given protocol version cannot read. The copy of a compacted log to or
    /// from such a broker begins again instead of resuming, and its epochs have no nonces. A leader streams
    /// only to a follower that asks for it.
    pub(crate) fn limit_to(&mut self, protocol: u16) {
        if protocol < 5
            && let Some(stream) = stream_of(&mut self.message)
        {
            *stream = 0;
        }
        match &mut self.message {
            _ if protocol >= 4 => {}
            Message::Fetch(request) => {
                request.prefix = None;
                request.keeps_tombstones = None;
                request.nonce = 0;
            }
            Message::FetchResponse(response) => {
                response.compacted.cleaned = 0;
                response.keeps_tombstones = false;
                response.body.epoch_markers_mut().iter_mut().for_each(|epoch_marker| epoch_marker.nonce = 0);
            }
            _ => {}
        }
    }
}

/// A message in wire format.
#[derive(Debug, Clone)]
pub(crate) struct Encoded {
    pub(crate) head: Bytes,
    pub(crate) records: Frame,
}

impl Encoded {
    /// The encoded size in bytes, including records.
    pub(crate) fn len(&self) -> usize {
        self.head.len() + self.records.len()
    }
}

/// Encodes a message. The caller reuses `scratch`, so that many messages share an allocation.
pub(crate) fn encode_message(scratch: &mut BytesMut, mut message: PeerMessage) -> Encoded {
    if scratch.capacity() < TYPICAL_HEADER_BYTES {
        scratch.reserve(16 * TYPICAL_HEADER_BYTES);
    }
    let out = &mut Writer::<PeerFormat>(scratch);
    let stream = stream_of(&mut message.message).filter(|stream| **stream != 0).map(|stream| (Kind::STREAM, *stream));
    out.put(&message.partition).put(&message.to).all(&stream);
    match &message.message {
        Message::Vote(body) => out.put(&Kind::VOTE).put(body),
        Message::VoteResponse(body) => out.put(&Kind::VOTE_RESPONSE).put(body),
        Message::BeginEpoch(body) => out.put(&Kind::BEGIN_EPOCH).put(body),
        Message::EndEpoch(body) => out.put(&Kind::END_EPOCH).put(body),
        Message::Fenced(body) => out.put(&Kind::FENCED).put(body),
        Message::Probe(body) => out.put(&Kind::PROBE).put(body),
        Message::Fetch(body) => out.put(&Kind::FETCH).put(body),
        Message::FetchResponse(body) => out.put(&Kind::FETCH_RESPONSE).put(body),
        Message::Ack(body) => out.put(&Kind::ACK).put(body),
        Message::Memory(body) => out.put(&Kind::MEMORY).put(body),
        Message::Repair(body) => out.put(&Kind::REPAIR).put(body),
        Message::RepairResponse(body) => {
            let is_compacted = body.compacted != Compacted::default();
            let kind = if is_compacted { Kind::COMPACTED_REPAIR_RESPONSE } else { Kind::REPAIR_RESPONSE };
            out.put(&kind).put(&body.token).put(&body.from).all(is_compacted.then_some(&body.compacted))
        }
    };
    if ends_with_records(&message.message) {
        out.count(message.records.len());
        return Encoded { head: scratch.split().freeze(), records: message.records };
    }
    debug_assert!(message.records.is_empty(), "only responses carry records");
    Encoded { head: scratch.split().freeze(), records: Frame::new() }
}

pub(crate) fn read_messages(from: &mut Reader<'_, PeerFormat>) -> Result<Vec<PeerMessage>, FieldError> {
    let count = from.count(MIN_MESSAGE_LEN, "messages")?;
    if count > MAX_MESSAGES {
        return Err(FieldError::Invalid("messages"));
    }
    let mut messages = Vec::with_capacity(count);
    for _ in 0..count {
        messages.push(read_message(from)?);
    }
    Ok(messages)
}

fn read_message(from: &mut Reader<'_, PeerFormat>) -> Result<PeerMessage, FieldError> {
    let partition = from.get("partition")?;
    let to = from.get("directory")?;
    let stream = from.when::<(u8, u32)>(from.rest().first() == Some(&Kind::STREAM), "stream")?;
    let mut message = match from.get("the kind of a message")? {
        Kind::VOTE => Message::Vote(from.get("vote")?),
        Kind::VOTE_RESPONSE => Message::VoteResponse(from.get("vote response")?),
        Kind::BEGIN_EPOCH => Message::BeginEpoch(from.get("begin epoch")?),
        Kind::END_EPOCH => Message::EndEpoch(from.get("end epoch")?),
        Kind::FENCED => Message::Fenced(from.get("fenced")?),
        Kind::PROBE => Message::Probe(from.get("probe")?),
        Kind::FETCH => Message::Fetch(from.get("fetch")?),
        Kind::FETCH_RESPONSE => Message::FetchResponse(from.get("fetch response")?),
        Kind::ACK => Message::Ack(from.get("ack")?),
        Kind::MEMORY => Message::Memory(from.get("memory")?),
        Kind::REPAIR => Message::Repair(from.get("repair")?),
        kind @ (Kind::REPAIR_RESPONSE | Kind::COMPACTED_REPAIR_RESPONSE) => Message::RepairResponse(RepairResponse {
            token: from.get("token")?,
            from: from.get("first offset")?,
            compacted: from.when(kind == Kind::COMPACTED_REPAIR_RESPONSE, "compacted")?.unwrap_or_default(),
        }),
        kind => return Err(FieldError::Kind("a message", kind)),
    };
    if let Some((_, number)) = stream {
        match stream_of(&mut message) {
            Some(stream) if number != 0 => *stream = number,
            _ => return Err(FieldError::Invalid("stream")),
        }
    }
    let records = from.when::<Bytes>(ends_with_records(&message), "records")?.map_or_else(Frame::new, Frame::from);
    Ok(PeerMessage { partition, to, message, records })
}

const fn stream_of(message: &mut Message) -> Option<&mut u32> {
    match message {
        Message::Fetch(request) => Some(&mut request.stream),
        Message::FetchResponse(response) => Some(&mut response.stream),
        _ => None,
    }
}

const fn ends_with_records(message: &Message) -> bool {
    match message {
        Message::FetchResponse(response) => matches!(response.body, FetchBody::Records { .. } | FetchBody::Tail { .. }),
        other => matches!(other, Message::RepairResponse(_)),
    }
}

fields!(PeerFormat, RepairRequest { token, from, upto });
fields!(PeerFormat, MemoryReport { lacks_producers, lacks_keys, epoch, idle_below });

/// The wire codes of the message kinds.
struct Kind;

impl Kind {
    const VOTE: u8 = 1;
    const VOTE_RESPONSE: u8 = 2;
    const BEGIN_EPOCH: u8 = 3;
    const END_EPOCH: u8 = 4;
    const FENCED: u8 = 5;
    const FETCH: u8 = 6;
    const FETCH_RESPONSE: u8 = 7;
    const ACK: u8 = 8;
    const REPAIR: u8 = 9;
    const REPAIR_RESPONSE: u8 = 10;
    const COMPACTED_REPAIR_RESPONSE: u8 = 11;
    const PROBE: u8 = 12;
    /// Precedes a fetch or its response, whose flags are all taken.
    const STREAM: u8 = 13;
    const MEMORY: u8 = 14;
}
