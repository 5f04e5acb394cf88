//! The records of `__transaction_state`, in Apache Kafka's binary format so that Kafka's tools can read them.
//!
//! ```text
//! key    version: int16 = 0, transactionalId: string
//! value  version: int16 = 0 or 1, producerId: int64, producerEpoch: int16, timeoutMs: int32, status: int8,
//!        partitions: nullable [topic: string, [int32]], lastUpdateTimestamp: int64, startTimestamp: int64
//! ```
//!
//! Values are written as version 1, which has the flexible encoding and tagged fields (KIP-482).
//!
//! An additional tagged field keeps the producer's previous epoch, so that a new coordinator recognizes a repeated
//! request.
//!
//! With KIP-890, each partition that is added to a transaction writes a record with all its partitions so far. So the
//! bytes in `__transaction_state` grow with the square of the number of partitions: about 20 kB for 100 partitions, and
//! 2 MB for 1,000.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{Producer, TransactionFlow};

use super::series::Fold;
use super::state::TransactionState;
use super::stored::{TransactionMetadata, by_topic};
use crate::record::{FormatError, Reader, Writer};

const KEY: &str = "TransactionLogKey";
const VALUE: &str = "TransactionLogValue";

/// Kafka's tags: the producer id before the current one, the id and the epoch that follow it, and the client's flow.
const PREVIOUS_ID: u32 = 0;
const NEXT_ID: u32 = 1;
const FLOW: u32 = 2;
const NEXT_EPOCH: u32 = 3;
/// Millrace's own tag, which Kafka's tools skip: the epoch before the current one. With it, a new coordinator still
/// recognizes a repeated request.
const PREVIOUS_EPOCH: u32 = 10_000;
/// From feature level 4 on: an empty tag, and `first: int64, hasEmpty: int8, count: int8, (low, high: int64)...`.
const UNPROVEN: u32 = 10_001;
const FOLD: u32 = 10_002;
/// From feature level 4 on, for an adopted id: `cluster: int32` and `read: int64`.
const CLUSTER: u32 = 10_003;
const READ: u32 = 10_004;

/// The value of `transaction.version` that stands for the new flow.
const NEW_FLOW: i16 = 2;

pub(super) fn encode_key(id: &str) -> Bytes {
    let mut writer = Writer::new(0, 4 + id.len());
    writer.string(id);
    writer.finish()
}

pub(super) fn decode_key(bytes: &[u8]) -> Result<Arc<str>, FormatError> {
    let mut reader = Reader::new(bytes);
    let version = reader.int16("version")?;
    if version != 0 {
        return Err(FormatError::UnknownVersion { schema: KEY, version });
    }
    let id = reader.string("transactionalId")?;
    reader.finish(KEY).map(|()| id.into())
}

/// Returns an upper bound for the size of the record, key and value together, in every later state of its transaction.
pub(super) fn max_size(id: &str, stored: &TransactionMetadata) -> usize {
    let topics = by_topic(&stored.partitions);
    let fold = stored.fold.as_ref().map_or(0, |fold| 16 + 16 * fold.producers.len());
    let adopted = if stored.cluster == 0 { 0 } else { 18 };
    96 + fold
        + adopted
        + id.len()
        + topics.iter().map(|(name, numbers)| 9 + name.len() + 4 * numbers.len()).sum::<usize>()
}

pub(super) fn encode_value(stored: &TransactionMetadata) -> Bytes {
    let mut writer = Writer::new(1, 128);
    writer.set_flexible();
    writer.int64(stored.producer.id);
    writer.int16(stored.producer.epoch);
    writer.int32(stored.timeout_ms);
    writer.int8((0..).zip(TransactionState::ALL).find(|(_, state)| *state == stored.state).map_or(0, |(at, _)| at));
    let topics = by_topic(&stored.partitions);
    writer.count(topics.len());
    for (name, numbers) in topics {
        writer.string(&name);
        writer.int32s(&numbers);
        writer.no_tags();
    }
    writer.int64(stored.updated);
    writer.int64(stored.started);
    let previous_id = stored.previous.map(|previous| previous.id).filter(|id| *id != stored.producer.id);
    let tags = [
        previous_id.map(|id| (PREVIOUS_ID, id.to_be_bytes().to_vec())),
        stored.next_id.map(|id| (NEXT_ID, id.to_be_bytes().to_vec())),
        (stored.flow == TransactionFlow::V2).then(|| (FLOW, NEW_FLOW.to_be_bytes().to_vec())),
        stored.next_id.map(|_| (NEXT_EPOCH, stored.client().epoch.to_be_bytes().to_vec())),
        stored.previous.map(|previous| (PREVIOUS_EPOCH, previous.epoch.to_be_bytes().to_vec())),
        stored.is_unproven.then(|| (UNPROVEN, Vec::new())),
        stored.fold.as_deref().map(|fold| (FOLD, encode_fold(fold))),
        (stored.cluster != 0).then(|| (CLUSTER, stored.cluster.to_be_bytes().to_vec())),
        stored.read.map(|read| (READ, read.to_be_bytes().to_vec())),
    ];
    writer.tagged(&tags.iter().flatten().map(|(tag, bytes)| (*tag, &bytes[..])).collect::<Vec<_>>());
    writer.finish()
}

pub(super) fn decode_value(bytes: &[u8]) -> Result<TransactionMetadata, FormatError> {
    let mut reader = Reader::new(bytes);
    match reader.int16("version")? {
        0 => {}
        1 => reader.set_flexible(),
        version => return Err(FormatError::UnknownVersion { schema: VALUE, version }),
    }
    let producer = Producer { id: reader.int64("producerId")?, epoch: reader.int16("producerEpoch")? };
    let timeout_ms = reader.int32("timeoutMs")?;
    let status = reader.int8("status")?;
    let state = usize::try_from(status).ok().and_then(|at| TransactionState::ALL.get(at).copied());
    let state = state.ok_or_else(|| FormatError::UnknownVersion { schema: "status", version: status.into() })?;
    let mut partitions = BTreeSet::new();
    for _ in 0..reader.nullable_count(3, "partitions")?.unwrap_or(0) {
        let topic: Arc<str> = reader.string("topic")?.into();
        for _ in 0..reader.count(4, "partitionIds")? {
            partitions.insert((Arc::clone(&topic), reader.int32("partitionId")?));
        }
        reader.skip_tagged("tagged fields")?;
    }
    let updated = reader.int64("lastUpdateTimestamp")?;
    let started = reader.int64("startTimestamp")?;
    let mut previous_id = producer.id;
    let mut previous_epoch = None;
    let mut next_id = None;
    let mut flow = TransactionFlow::V1;
    let mut fold = None;
    let mut is_unproven = false;
    let mut cluster = 0;
    let mut read = None;
    reader.tagged("tagged fields", |tag, mut field| {
        match tag {
            PREVIOUS_ID => previous_id = field.int64("previousProducerId")?,
            NEXT_ID => next_id = Some(field.int64("nextProducerId")?).filter(|id| *id >= 0),
            FLOW if field.int16("clientTransactionVersion")? >= NEW_FLOW => flow = TransactionFlow::V2,
            PREVIOUS_EPOCH => previous_epoch = Some(field.int16("previousProducerEpoch")?),
            CLUSTER => cluster = field.int32("cluster")?,
            READ => read = Some(field.int64("read")?.cast_unsigned()),
            UNPROVEN => is_unproven = true,
            FOLD => fold = Some(Box::new(decode_fold(&mut field)?)),
            _ => {}
        }
        Ok(())
    })?;
    reader.finish(VALUE)?;
    let previous = previous_epoch.map(|epoch| Producer { id: previous_id, epoch });
    Ok(TransactionMetadata {
        producer,
        previous,
        next_id,
        timeout_ms,
        state,
        flow,
        partitions,
        updated,
        started,
        fold,
        is_unproven,
        cluster,
        read,
    })
}

fn encode_fold(fold: &Fold) -> Vec<u8> {
    let mut bytes = fold.first.to_be_bytes().to_vec();
    bytes.extend([u8::from(fold.has_empty), fold.producers.len() as u8]);
    bytes.extend(fold.producers.iter().flat_map(|(low, high)| [*low, *high]).flat_map(i64::to_be_bytes));
    bytes
}

fn decode_fold(field: &mut Reader<'_>) -> Result<Fold, FormatError> {
    let first = field.int64("first")?;
    let has_empty = field.int8("hasEmpty")? != 0;
    let mut producers = Vec::new();
    for _ in 0..field.int8("count")? {
        producers.push((field.int64("low")?, field.int64("high")?));
    }
    Ok(Fold { first, has_empty, producers })
}
