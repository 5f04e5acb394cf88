//! The wire format of routed calls and their answers, as specified in `docs/peer_protocol.md`.

use bytes::{Bytes, BytesMut};
use millrace_types::field::{Field, FieldError, Reader, Writer};
use millrace_types::{
    ErrorCode, Marker, Producer, TopicPartition, TransactionFlow, TransactionOutcome, fields, kinds, layout,
};

use super::{Destination, RoutedCall};
use crate::sessions::{PeerFormat, Subsystem, SubsystemMessage};

const ANSWER: u8 = 1;
const WRITE_MARKER: u8 = 2;
const VERIFY: u8 = 3;
const FIND_TRANSACTION: u8 = 4;
const SHARE: u8 = 5;
const DATA: u8 = 6;
const HIGH_WATERMARK: u8 = 7;
const IMPORT: u8 = 8;
const LIST_IMPORTS: u8 = 9;
const POINT: u8 = 10;
const DEAD_LETTERS: u8 = 11;
const FENCE: u8 = 12;
const IMPORT_TRANSACTIONS: u8 = 13;

/// A message between two brokers. An answer repeats the token of its call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    Call { token: u64, destination: Destination, call: RoutedCall },
    Answer { token: u64, error: ErrorCode },
    Data { token: u64, body: Bytes },
}

impl Message {
    pub(super) fn encode(&self) -> SubsystemMessage {
        let mut body = BytesMut::with_capacity(128);
        let out = &mut Writer::<PeerFormat>(&mut body);
        match self {
            Self::Answer { token, error } => out.put(&ANSWER).put(token).put(&error.code()),
            Self::Data { token, body } => out.put(&DATA).put(token).put(body),
            Self::Call { token, destination, call } => {
                let head = &(*token, *destination);
                match call {
                    RoutedCall::WriteMarker { topic, marker, after, .. } => {
                        out.put(&WRITE_MARKER).put(head).put(topic).put(marker).all(after)
                    }
                    RoutedCall::Verify { transactional_id, producer, flow, topic, partition, inherited } => out
                        .put(&VERIFY)
                        .put(head)
                        .put(transactional_id)
                        .put(producer)
                        .put(flow)
                        .put(topic)
                        .put(partition)
                        .all(inherited),
                    RoutedCall::FindTransaction { producer_id, topic, partition, inherited, .. } => {
                        out.put(&FIND_TRANSACTION).put(head).put(producer_id).put(topic).put(partition).all(inherited)
                    }
                    RoutedCall::Share { group, body } => out.put(&SHARE).put(head).put(group).put(body),
                    RoutedCall::Import { group, body } => out.put(&IMPORT).put(head).put(group).put(body),
                    RoutedCall::ListImports { epoch, .. } => out.put(&LIST_IMPORTS).put(head).put(epoch),
                    RoutedCall::Fence { epoch, is_forced, .. } => {
                        out.put(&FENCE).put(head).put(epoch).put(&u8::from(*is_forced))
                    }
                    RoutedCall::HighWatermark(_) => out.put(&HIGH_WATERMARK).put(head),
                    RoutedCall::ImportTransactions(_, body) => out.put(&IMPORT_TRANSACTIONS).put(head).put(body),
                    RoutedCall::Point(_, body) => out.put(&POINT).put(head).put(body),
                    RoutedCall::DeadLetters(_, body) => out.put(&DEAD_LETTERS).put(head).put(body),
                }
            }
        };
        SubsystemMessage { subsystem: Subsystem::Calls, body: body.freeze() }
    }

    /// Decodes a message. Bytes after its last field are ignored, so that a later release can add fields.
    pub(super) fn decode(body: Bytes) -> Result<Self, FieldError> {
        let from = &mut Reader::<PeerFormat>::sharing(&body);
        let kind = from.get("the kind of a routed call")?;
        let token = from.get("token")?;
        if kind == ANSWER {
            return Ok(Self::Answer {
                token,
                error: ErrorCode::from_code(from.get::<u16>("error code")?.cast_signed()),
            });
        }
        if kind == DATA {
            return Ok(Self::Data { token, body: from.get("result")? });
        }
        let destination: Destination = from.get("destination")?;
        Ok(Self::Call { token, destination, call: read_call(kind, destination.partition, from)? })
    }
}

/// Reads the fields of a call. `destination` is the partition whose leader receives it. Earlier releases omit the
/// last field of the three calls about transactions.
fn read_call(
    kind: u8,
    destination: TopicPartition,
    from: &mut Reader<'_, PeerFormat>,
) -> Result<RoutedCall, FieldError> {
    Ok(match kind {
        WRITE_MARKER => RoutedCall::WriteMarker {
            topic: from.get("topic")?,
            partition: destination.partition,
            marker: from.get("marker")?,
            after: from.get("previous marker").ok(),
        },
        VERIFY => RoutedCall::Verify {
            transactional_id: from.get("transactional id")?,
            producer: from.get("producer")?,
            flow: from.get("flow")?,
            topic: from.get("topic")?,
            partition: from.get("partition")?,
            inherited: from.get("open transaction").ok(),
        },
        FIND_TRANSACTION => RoutedCall::FindTransaction {
            coordinator: destination.partition,
            producer_id: from.get::<u64>("producer id")?.cast_signed(),
            topic: from.get("topic")?,
            partition: from.get("partition")?,
            inherited: from.get("open transaction").ok(),
        },
        SHARE => RoutedCall::Share { group: from.get("group id")?, body: from.get("request")? },
        IMPORT => RoutedCall::Import { group: from.get("group id")?, body: from.get("offsets")? },
        LIST_IMPORTS => RoutedCall::ListImports { coordinator: destination.partition, epoch: from.get("epoch")? },
        FENCE => {
            let epoch: u64 = from.get("epoch")?;
            let flags: u8 = from.get("flags")?;
            RoutedCall::Fence { coordinator: destination.partition, epoch, is_forced: flags & 1 != 0 }
        }
        HIGH_WATERMARK => RoutedCall::HighWatermark(destination),
        IMPORT_TRANSACTIONS => RoutedCall::ImportTransactions(destination, from.get("ids")?),
        POINT => RoutedCall::Point(destination, from.get("step")?),
        DEAD_LETTERS => RoutedCall::DeadLetters(destination, from.get("step")?),
        kind => return Err(FieldError::Kind("a routed call", kind)),
    })
}

fields!(PeerFormat, Destination { partition, leader_epoch });
kinds!(PeerFormat, TransactionFlow { 0 => V1, 1 => V2 });

// Negative values come from a client's request, and are left for the receiver to refuse.
layout!(PeerFormat, Producer, |producer, out| out.put(&producer.id).put(&producer.epoch), |from, name| {
    Ok(Self { id: from.get::<u64>(name)?.cast_signed(), epoch: from.get::<u16>(name)?.cast_signed() })
});

impl Field<PeerFormat> for Marker {
    fn put(&self, out: &mut Writer<'_, PeerFormat>) {
        let is_v2 = self.flow == TransactionFlow::V2;
        let commits = self.outcome == TransactionOutcome::Commit;
        out.put(&self.producer).put(&self.coordinator_epoch);
        out.flags([is_v2, commits, self.decided_at.is_some()]).all(&self.decided_at);
    }

    fn get(from: &mut Reader<'_, PeerFormat>, name: &'static str) -> Result<Self, FieldError> {
        let producer = from.get("producer")?;
        let coordinator_epoch = from.get::<u32>(name)?.cast_signed();
        let [is_v2, commits, is_decided] = from.flags(name)?;
        let flow = if is_v2 { TransactionFlow::V2 } else { TransactionFlow::V1 };
        let outcome = if commits { TransactionOutcome::Commit } else { TransactionOutcome::Abort };
        Ok(Self { producer, outcome, flow, coordinator_epoch, decided_at: from.when(is_decided, "decision")? })
    }
}
