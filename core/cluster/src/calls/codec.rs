//! The wire format of routed calls and their answers, as specified in `docs/peer_protocol.md`.

use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use millrace_types::{ErrorCode, Marker, Producer, TopicId, TopicPartition, TransactionFlow, TransactionOutcome};

use super::{Destination, RoutedCall};
use crate::sessions::{Fields, PeerWireError, Plane, PlaneMessage, put_count};

const ANSWER: u8 = 1;
const WRITE_MARKER: u8 = 2;
const VERIFY: u8 = 3;
const FIND_TRANSACTION: u8 = 4;
const SHARE: u8 = 5;
const DATA: u8 = 6;
const HIGH_WATERMARK: u8 = 7;
const IMPORT: u8 = 8;
const LIST_IMPORTS: u8 = 9;

/// The bits of the flags byte of a marker. A verification uses only `FLOW_V2`.
const FLOW_V2: u8 = 1;
const COMMIT: u8 = 2;
const DECIDED: u8 = 4;

/// A message between two brokers. An answer repeats the token of its call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    Call { token: u64, destination: Destination, call: RoutedCall },
    Answer { token: u64, error: ErrorCode },
    Data { token: u64, body: Bytes },
}

impl Message {
    pub(super) fn encode(&self) -> PlaneMessage {
        let mut out = BytesMut::with_capacity(128);
        match self {
            Self::Answer { token, error } => {
                out.put_u8(ANSWER);
                out.put_u64(*token);
                out.put_i16(error.code());
            }
            Self::Data { token, body } => {
                out.put_u8(DATA);
                out.put_u64(*token);
                put_bytes(&mut out, body);
            }
            Self::Call { token, destination, call } => {
                out.put_u8(match call {
                    RoutedCall::WriteMarker { .. } => WRITE_MARKER,
                    RoutedCall::Verify { .. } => VERIFY,
                    RoutedCall::FindTransaction { .. } => FIND_TRANSACTION,
                    RoutedCall::Share { .. } => SHARE,
                    RoutedCall::Import { .. } => IMPORT,
                    RoutedCall::ListImports { .. } => LIST_IMPORTS,
                    RoutedCall::HighWatermark(_) => HIGH_WATERMARK,
                });
                out.put_u64(*token);
                out.put_slice(destination.partition.topic.0.as_bytes());
                out.put_i32(destination.partition.partition);
                out.put_i32(destination.leader_epoch);
                put_call(&mut out, call);
            }
        }
        PlaneMessage { plane: Plane::Calls, body: out.freeze() }
    }

    /// Decodes a message. Bytes after its last field are ignored, so that a later release can add fields.
    pub(super) fn decode(body: Bytes) -> Result<Self, PeerWireError> {
        let fields = &mut Fields::new(body);
        let (kind, token) = (fields.u8("the kind of a routed call")?, fields.u64("token")?);
        if kind == ANSWER {
            return Ok(Self::Answer { token, error: ErrorCode::from_code(fields.u16("error code")?.cast_signed()) });
        }
        if kind == DATA {
            return Ok(Self::Data { token, body: read_bytes(fields, "result")? });
        }
        let partition = TopicPartition::new(TopicId(fields.uuid("topic id")?), fields.i32("partition")?);
        let destination = Destination { partition, leader_epoch: fields.epoch("leader epoch")? };
        Ok(Self::Call { token, destination, call: read_call(kind, partition, fields)? })
    }
}

fn put_call(out: &mut BytesMut, call: &RoutedCall) {
    let flow_bit = |flow: TransactionFlow| if flow == TransactionFlow::V2 { FLOW_V2 } else { 0 };
    match call {
        RoutedCall::WriteMarker { topic, marker, .. } => {
            put_text(out, topic);
            put_producer(out, marker.producer);
            out.put_i32(marker.coordinator_epoch);
            let commit = if marker.outcome == TransactionOutcome::Commit { COMMIT } else { 0 };
            out.put_u8(flow_bit(marker.flow) | commit | marker.decided_at.map_or(0, |_| DECIDED));
            marker.decided_at.into_iter().for_each(|offset| out.put_i64(offset));
        }
        RoutedCall::Verify { transactional_id, producer, flow, topic, partition } => {
            put_text(out, transactional_id);
            put_producer(out, *producer);
            out.put_u8(flow_bit(*flow));
            put_text(out, topic);
            out.put_i32(*partition);
        }
        RoutedCall::FindTransaction { producer_id, topic, partition, .. } => {
            out.put_i64(*producer_id);
            put_text(out, topic);
            out.put_i32(*partition);
        }
        RoutedCall::Share { group, body } | RoutedCall::Import { group, body } => {
            put_text(out, group);
            put_bytes(out, body);
        }
        RoutedCall::ListImports { epoch, .. } => out.put_u64(*epoch),
        RoutedCall::HighWatermark(_) => {}
    }
}

/// Reads the fields of a call. `destination` is the partition whose leader receives it.
fn read_call(kind: u8, destination: TopicPartition, fields: &mut Fields) -> Result<RoutedCall, PeerWireError> {
    let flow = |flags: u8| if flags & FLOW_V2 == 0 { TransactionFlow::V1 } else { TransactionFlow::V2 };
    Ok(match kind {
        WRITE_MARKER => {
            let (topic, producer) = (read_text(fields, "topic")?, read_producer(fields)?);
            let coordinator_epoch = fields.u32("coordinator epoch")?.cast_signed();
            let flags = fields.flags(FLOW_V2 | COMMIT | DECIDED, "the flags of a marker")?;
            let decided_at = fields.when(flags & DECIDED != 0, |fields| fields.offset("offset of the decision"))?;
            let outcome = if flags & COMMIT == 0 { TransactionOutcome::Abort } else { TransactionOutcome::Commit };
            let marker = Marker { producer, outcome, flow: flow(flags), coordinator_epoch, decided_at };
            RoutedCall::WriteMarker { topic, partition: destination.partition, marker }
        }
        VERIFY => RoutedCall::Verify {
            transactional_id: read_text(fields, "transactional id")?,
            producer: read_producer(fields)?,
            flow: flow(fields.flags(FLOW_V2, "the flags of a verification")?),
            topic: read_text(fields, "topic")?,
            partition: fields.i32("partition")?,
        },
        FIND_TRANSACTION => RoutedCall::FindTransaction {
            coordinator: destination.partition,
            producer_id: fields.u64("producer id")?.cast_signed(),
            topic: read_text(fields, "topic")?,
            partition: fields.i32("partition")?,
        },
        SHARE => RoutedCall::Share { group: read_text(fields, "group id")?, body: read_bytes(fields, "request")? },
        IMPORT => RoutedCall::Import { group: read_text(fields, "group id")?, body: read_bytes(fields, "offsets")? },
        LIST_IMPORTS => RoutedCall::ListImports { coordinator: destination.partition, epoch: fields.u64("epoch")? },
        HIGH_WATERMARK => RoutedCall::HighWatermark(destination),
        kind => return Err(PeerWireError::Kind { what: "a routed call", kind }),
    })
}

fn put_producer(out: &mut BytesMut, producer: Producer) {
    out.put_i64(producer.id);
    out.put_i16(producer.epoch);
}

/// Reads a producer. Negative values come from a client's request, and are left for the receiver to refuse.
fn read_producer(fields: &mut Fields) -> Result<Producer, PeerWireError> {
    Ok(Producer { id: fields.u64("producer id")?.cast_signed(), epoch: fields.u16("producer epoch")?.cast_signed() })
}

pub(super) fn put_text(out: &mut BytesMut, text: &str) {
    put_bytes(out, text.as_bytes());
}

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.put_slice(bytes);
}

fn read_bytes(fields: &mut Fields, field: &'static str) -> Result<Bytes, PeerWireError> {
    let length = fields.count(1, field)?;
    fields.take(length, field)
}

pub(super) fn read_text(fields: &mut Fields, field: &'static str) -> Result<Arc<str>, PeerWireError> {
    str::from_utf8(&read_bytes(fields, field)?).map(Arc::from).map_err(|_| PeerWireError::Impossible(field))
}
