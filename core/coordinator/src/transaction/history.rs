//! The outcomes of a producer's last transactions in one partition, by which a lost marker is restored
//! (transactions T15).
//!
//! ```text
//! key    version: int16 = 1000, producerId: int64, topic: string, partition: int32
//! value  version: int16 = 0, updated: int64, topicId: uuid, start: place, [last marker: place, isCommit: int8],
//!        job: string
//! place  epoch: int32, nonce: int32, offset: int64
//! ```
//!
//! Kafka does not use that key version, and its tools skip it. The value has the flexible encoding.
//!
//! Histories are written from feature level 4 on.
//!
//! - When a partition has written a marker, it tells the coordinator the marker's leader epoch and offset. Both are
//!   needed, since a log that has lost records uses their offsets again, but in a higher epoch.
//! - A *run* is a sequence of transactions with the same outcome. The history stores the outcome of each run and the
//!   epoch and offset of its last marker, and is written to `__transaction_state` before the Complete record.
//! - The history also stores the topic id, and the random nonce of each marker's leader epoch (R24). So it is not
//!   applied to a recreated topic, or to a wiped log that uses the same epochs again.
//!
//! A marker history costs one record of 80 to 600 bytes for each partition of a transaction. It has these limits:
//!
//! - It holds the last 16 runs. It also omits the producer's first transaction in the partition if that marker was sent
//!   twice, because the answer to a repeat does not tell where the transaction began.
//! - A transaction that has lost its marker, and is older than the history, blocks its producer and its consumers until
//!   `transaction.max.timeout.ms`, and is then aborted. Until then an operator can give it either outcome with
//!   `WriteTxnMarkers`.
//! - It expires after `transactional.id.expiration.ms`. A transactional id gets a new producer id when it runs out of
//!   epochs, and only its last two producer ids keep their histories.
//! - A Flink job uses a new transactional id for each checkpoint (series), and so leaves many histories with a single
//!   marker. The oldest of these are deleted while the job's owner holds more than twice as much memory as it may still
//!   add.

use bytes::Bytes;
use millrace_types::{InheritedTransaction, LogPlace, MarkerSpan, ProducerId, Timestamp, TopicId, TransactionOutcome};

use super::request::NamedPartition;
use crate::record::flexible::{decode, encode, read_all};
use crate::record::{FormatError, Reader, Writer};

const KEY_VERSION: i16 = 1_000;

/// The most runs of one history.
pub(super) const MAX_RUNS: usize = 16;

/// An upper bound on the size of a record, key and value together, without the name of its job.
pub(super) const MAX_RECORD_BYTES: usize = 320 + 17 * MAX_RUNS;

/// The memory of a history with all indexes, but without its runs and the topic's name.
pub(super) const BASE_MEMORY: usize = 416;

/// A producer, and a partition that has had one of its markers.
pub(super) type HistoryKey = (ProducerId, NamedPartition);

/// Consecutive transactions with one outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    last_marker: LogPlace,
    outcome: TransactionOutcome,
}

/// The markers of one producer in one partition. Invariant: each transaction that began at `start` or later, and has
/// ended, belongs to the first run whose last marker follows its first batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct History {
    /// When the last marker was committed.
    pub(super) updated: Timestamp,
    start: LogPlace,
    runs: Vec<Run>,
}

impl History {
    /// Returns the history that results from `earlier` and one more marker.
    pub(super) fn with_marker(
        earlier: Option<Self>,
        span: MarkerSpan,
        outcome: TransactionOutcome,
        updated: Timestamp,
    ) -> Self {
        // The topic may have been created again, or its only replica wiped.
        let continues = |last: LogPlace| last.topic == span.marker.topic && !span.marker.is_before(&last);
        let earlier = earlier.filter(|earlier| earlier.last_marker().is_some_and(continues));
        let (mut start, mut runs) = earlier.map_or_else(|| (span.first, Vec::new()), |one| (one.start, one.runs));
        runs.pop_if(|last| last.outcome == outcome);
        if runs.len() >= MAX_RUNS {
            start = runs.remove(0).last_marker;
        }
        runs.reserve_exact(1);
        runs.push(Run { last_marker: span.marker, outcome });
        Self { updated, start, runs }
    }

    /// The approximate memory with all indexes, but without the topic's name.
    pub(super) const fn memory(&self) -> usize {
        BASE_MEMORY + self.runs.len() * size_of::<Run>()
    }

    pub(super) fn last_marker(&self) -> Option<LogPlace> {
        self.runs.last().map(|run| run.last_marker)
    }

    /// Whether `open` has had a marker.
    pub(super) fn has_ended(&self, open: &InheritedTransaction) -> bool {
        self.last_marker().is_some_and(|last| open.has_lost_marker(&last))
    }

    /// The outcome of a transaction that has ended, unless it is older than this history.
    pub(super) fn outcome(&self, open: &InheritedTransaction) -> Option<TransactionOutcome> {
        let run = self.runs.iter().find(|run| open.first.is_before(&run.last_marker))?;
        (!open.first.is_before(&self.start)).then_some(run.outcome)
    }

    pub(super) fn encode(&self, job: &str) -> Bytes {
        encode(|writer| {
            writer.int64(self.updated);
            writer.uuid(self.start.topic.0);
            write_place(writer, self.start);
            writer.count(self.runs.len());
            for run in &self.runs {
                write_place(writer, run.last_marker);
                writer.int8((run.outcome == TransactionOutcome::Commit).into());
            }
            writer.string(job);
        })
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<(Self, String), FormatError> {
        decode(bytes, "MarkerHistoryValue", |reader| {
            let updated = reader.int64("updated")?;
            let topic = TopicId(reader.uuid("topicId")?);
            let start = read_place(reader, topic)?;
            let runs = read_all(reader, 17, "runs", |reader| {
                let last_marker = read_place(reader, topic)?;
                let is_commit = reader.int8("isCommit")? != 0;
                let outcome = if is_commit { TransactionOutcome::Commit } else { TransactionOutcome::Abort };
                Ok(Run { last_marker, outcome })
            })?;
            Ok((Self { updated, start, runs }, reader.string("job")?.to_owned()))
        })
    }
}

fn write_place(writer: &mut Writer, place: LogPlace) {
    writer.int32(place.epoch);
    writer.int32(place.nonce.cast_signed());
    writer.int64(place.offset);
}

fn read_place(reader: &mut Reader<'_>, topic: TopicId) -> Result<LogPlace, FormatError> {
    let epoch = reader.int32("epoch")?;
    let nonce = reader.int32("nonce")?.cast_unsigned();
    Ok(LogPlace { topic, epoch, nonce, offset: reader.int64("offset")? })
}

pub(super) fn encode_key(key: &HistoryKey) -> Bytes {
    let (producer, (topic, partition)) = key;
    let mut writer = Writer::new(KEY_VERSION, 16 + topic.len());
    writer.int64(*producer);
    writer.string(topic);
    writer.int32(*partition);
    writer.finish()
}

/// Returns `None` for the key of another kind of record.
pub(super) fn decode_key(bytes: &[u8]) -> Result<Option<HistoryKey>, FormatError> {
    let mut reader = Reader::new(bytes);
    if reader.int16("version")? != KEY_VERSION {
        return Ok(None);
    }
    let key = (reader.int64("producerId")?, (reader.string("topic")?.into(), reader.int32("partition")?));
    reader.finish("MarkerHistoryKey").map(|()| Some(key))
}
