//! The wire format of messages between replicas.

mod fetch;
mod repair;
mod vote;

use bytes::{BufMut, Bytes, BytesMut};
use millrace_raft::{Acknowledged, Compacted, Configuration, ConfigurationId, Message, Position, Voter, VoterRole};
use millrace_types::{DirectoryId, TopicId, TopicPartition};

use super::fields::{Fields, flags, put_count, put_key};
use super::{MAX_MESSAGES, PeerWireError};
use crate::frame::Frame;

/// The minimum size of an encoded message: topic id, partition, directory id and kind.
const MIN_MESSAGE_LEN: usize = 16 + 4 + 16 + 1;
const KEY_LEN: usize = 20;
/// Fetches and their responses take fewer bytes than this, without the records.
const USUAL_HEAD: usize = 256;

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
    /// Clears the fields that a broker of the given protocol version cannot read. The copy of a compacted log to or from
    /// such a broker begins again instead of resuming, and its epochs have no nonces.
    pub(crate) fn limit_to(&mut self, protocol: u16) {
        match &mut self.message {
            _ if protocol >= 4 => {}
            Message::Fetch(request) => (request.prefix, request.keeps_tombstones, request.nonce) = (None, None, 0),
            Message::FetchResponse(response) => {
                (response.compacted.cleaned, response.keeps_tombstones) = (0, false);
                response.body.markers_mut().iter_mut().for_each(|marker| marker.nonce = 0);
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
pub(crate) fn encode_message(scratch: &mut BytesMut, message: PeerMessage) -> Encoded {
    if scratch.capacity() < USUAL_HEAD {
        scratch.reserve(16 * USUAL_HEAD);
    }
    scratch.put_slice(message.partition.topic.0.as_bytes());
    scratch.put_i32(message.partition.partition);
    scratch.put_slice(message.to.0.as_bytes());
    match &message.message {
        Message::Vote(request) => vote::write_vote(scratch, request),
        Message::VoteResponse(response) => vote::write_response(scratch, response),
        Message::BeginEpoch(begin) => vote::write_begin(scratch, *begin),
        Message::EndEpoch(end) => vote::write_end(scratch, end),
        Message::Fenced(fenced) => vote::write_fenced(scratch, *fenced),
        Message::Probe(probe) => vote::write_probe(scratch, *probe),
        Message::Fetch(request) => fetch::write_fetch(scratch, request),
        Message::FetchResponse(response) => {
            if fetch::write_response(scratch, response, message.records.len()) {
                return Encoded { head: scratch.split().freeze(), records: message.records };
            }
        }
        Message::Ack(ack) => fetch::write_ack(scratch, ack),
        Message::Repair(request) => repair::write_request(scratch, *request),
        Message::RepairResponse(response) => {
            repair::write_response(scratch, *response, message.records.len());
            return Encoded { head: scratch.split().freeze(), records: message.records };
        }
    }
    debug_assert!(message.records.is_empty(), "only responses carry records");
    Encoded { head: scratch.split().freeze(), records: Frame::new() }
}

pub(crate) fn read_messages(fields: &mut Fields) -> Result<Vec<PeerMessage>, PeerWireError> {
    let count = fields.count(MIN_MESSAGE_LEN, "messages")?;
    if count > MAX_MESSAGES {
        return Err(PeerWireError::Impossible("messages"));
    }
    let mut messages = Vec::with_capacity(count);
    for _ in 0..count {
        messages.push(read_message(fields)?);
    }
    Ok(messages)
}

fn read_message(fields: &mut Fields) -> Result<PeerMessage, PeerWireError> {
    let topic = TopicId(fields.uuid("topic id")?);
    let partition = TopicPartition::new(topic, fields.i32("partition")?);
    let to = DirectoryId(fields.uuid("directory")?);
    let mut records = Frame::new();
    let message = match fields.u8("the kind of a message")? {
        Kind::VOTE => Message::Vote(vote::read_vote(fields)?),
        Kind::VOTE_RESPONSE => Message::VoteResponse(vote::read_response(fields)?),
        Kind::BEGIN_EPOCH => Message::BeginEpoch(vote::read_begin(fields)?),
        Kind::END_EPOCH => Message::EndEpoch(vote::read_end(fields)?),
        Kind::FENCED => Message::Fenced(vote::read_fenced(fields)?),
        Kind::PROBE => Message::Probe(vote::read_probe(fields)?),
        Kind::FETCH => Message::Fetch(fetch::read_fetch(fields)?),
        Kind::FETCH_RESPONSE => Message::FetchResponse(fetch::read_response(fields, &mut records)?),
        Kind::ACK => Message::Ack(fetch::read_ack(fields)?),
        Kind::REPAIR => Message::Repair(repair::read_request(fields)?),
        kind @ (Kind::REPAIR_RESPONSE | Kind::COMPACTED_REPAIR_RESPONSE) => {
            Message::RepairResponse(repair::read_response(fields, kind, &mut records)?)
        }
        kind => return Err(PeerWireError::Kind { what: "a message", kind }),
    };
    Ok(PeerMessage { partition, to, message, records })
}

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
}

fn put_position(out: &mut BytesMut, position: Position) {
    out.put_i32(position.epoch);
    out.put_i64(position.offset);
}

fn read_position(fields: &mut Fields) -> Result<Position, PeerWireError> {
    Ok(Position { epoch: fields.epoch("position")?, offset: fields.offset("position")? })
}

fn put_acknowledged(out: &mut BytesMut, acknowledged: Acknowledged) {
    out.put_i32(acknowledged.epoch);
    out.put_i64(acknowledged.offset);
}

fn read_acknowledged(fields: &mut Fields) -> Result<Acknowledged, PeerWireError> {
    Ok(Acknowledged { epoch: fields.epoch("acknowledged")?, offset: fields.offset("acknowledged")? })
}

/// Writes all fields but the cleaned offset, which only a fetch response has.
fn put_compacted(out: &mut BytesMut, compacted: Compacted) {
    out.put_i64(compacted.compared);
    out.put_i64(compacted.purged);
    out.put_u64(compacted.removals);
}

fn read_compacted(fields: &mut Fields) -> Result<Compacted, PeerWireError> {
    Ok(Compacted {
        cleaned: 0,
        compared: fields.offset("compared offset")?,
        purged: fields.offset("purged offset")?,
        removals: fields.u64("removals")?,
    })
}

fn put_configuration_id(out: &mut BytesMut, id: ConfigurationId) {
    out.put_u32(id.generation);
    out.put_i32(id.epoch);
    out.put_u32(id.version);
}

fn read_configuration_id(fields: &mut Fields) -> Result<ConfigurationId, PeerWireError> {
    Ok(ConfigurationId {
        generation: fields.u32("configuration")?,
        epoch: fields.epoch("configuration")?,
        version: fields.u32("configuration")?,
    })
}

fn put_configuration(out: &mut BytesMut, configuration: &Configuration) {
    put_configuration_id(out, configuration.id);
    put_count(out, configuration.voters.len());
    // A configuration has no flags of its own, so those of its first voter announce the cut.
    let mut cut = configuration.cut;
    for voter in &configuration.voters {
        put_key(out, voter.key);
        out.put_u8(flags([voter.role == VoterRole::Witness, cut.is_some()]));
        if let Some(cut) = cut.take() {
            out.put_i64(cut);
        }
    }
    put_count(out, configuration.learners.len());
    for learner in &configuration.learners {
        put_key(out, *learner);
    }
}

fn read_configuration(fields: &mut Fields) -> Result<Configuration, PeerWireError> {
    let id = read_configuration_id(fields)?;
    let (mut voters, mut cut) = (Vec::new(), None);
    for at in 0..fields.count(KEY_LEN + 1, "voters")? {
        let (key, flags) = (fields.key("voter")?, fields.flags(if at == 0 { 3 } else { 1 }, "role")?);
        voters.push(Voter { key, role: if flags & 1 == 0 { VoterRole::Data } else { VoterRole::Witness } });
        if flags & 2 != 0 {
            cut = Some(fields.offset("cut")?);
        }
    }
    let learners = fields.count(KEY_LEN, "learners")?;
    let learners = (0..learners).map(|_| fields.key("learner")).collect::<Result<_, _>>()?;
    Ok(Configuration { id, voters, learners, cut })
}
