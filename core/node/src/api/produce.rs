//! `Produce` (key 0): appends record batches.
//!
//! Each partition's batch is validated on the connection's thread, or on a worker thread if it needs much
//! compression work. The partition's replica then assigns offsets, appends the batch, and answers once the
//! request's `acks` setting is satisfied. A batch with a schema that is new to its topic first waits for the registry,
//! and one that begins a transaction for its coordinator.
//!
//! The broker checks compressed records as a stream (`protocol/src/check/scan.rs`), with one block or window in memory.
//! It holds a whole batch decompressed only if it must correct or refuse the batch, or if a setting of the topic
//! requires further checks of the records.
//!
//! The connection's own thread checks a compressed batch of up to 64 KiB (16 KiB of Zstandard, 2 KiB of gzip), unless
//! its records decompress to more than 256 KiB. A connection yields its thread to others after 128 KiB of records.
//!
//! After these errors, the batch is not in the log:
//!
//! - UNSUPPORTED_VERSION, for versions 0 to 2.
//! - CORRUPT_MESSAGE, INVALID_RECORD and others, for a bad batch or a failed condition.
//! - OUT_OF_ORDER_SEQUENCE_NUMBER, for a gap in the sequence.
//! - NOT_ENOUGH_REPLICAS, for acks=all below `min.insync.replicas`. Every client retries this error, so the broker also
//!   uses it if there is no room for a new producer, or if an unknown producer's previous batch was refused.
//! - KAFKA_STORAGE_ERROR, if the disk is full.
//! - NOT_LEADER_OR_FOLLOWER, if another broker leads. During an election the answer waits.
//! - REQUEST_TIMED_OUT, if the partition's queue is full, or 20,000 requests or 256 MiB wait.
//!
//! After these errors, the batch may be in the log:
//!
//! - KAFKA_STORAGE_ERROR, if a write or flush fails, which poisons the log.
//! - NOT_LEADER_OR_FOLLOWER, if the leadership ends during the wait.
//! - NOT_ENOUGH_REPLICAS_AFTER_APPEND, if the in-sync replicas fall below the minimum during the wait.
//! - REQUEST_TIMED_OUT, if the request times out.
//!
//! `compressed.batch.check.enable=false` skips the check of compressed records. A faulty producer can then store wrong
//! offsets and timestamps.

mod append;
mod delayed;
mod legacy;
mod respond;
mod scheduled;
mod schemas;
mod verify;
mod waiting;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use kafka_protocol::messages::{ApiKey, ProduceRequest};
use millrace_metadata::config::{Compression, TimestampType as TopicTimestampType};
use millrace_metadata::membership::Feature;
use millrace_metadata::{Image, Topic, kinds};
use millrace_mutation::mutation;
use millrace_protocol::{BatchLimits, CheckJob, Codec, Levels, TimestampType, conditional};
use millrace_replica::{Acks, MAX_BATCH};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant, Offset, TopicPartition};

use self::append::Append;
use self::respond::PartitionResult;
use self::verify::Verifier;
use self::waiting::PendingProduce;
use super::access::Resource;
use super::{Api, Context, Step, adopted, lookup};
use crate::connection_state::BatchId;
use crate::deadline;
use crate::partition_counts::min_in_sync;
use crate::wire::{self, WireError};

/// The API `Produce`. Versions 0 to 2 are advertised, since older librdkafka disables compression without them
/// (KAFKA-18659). Requests of these versions are answered with `UNSUPPORTED_VERSION`.
pub(super) const API: Api = Api { key: ApiKey::Produce, min: 0, advertised_min: 0, max: 13, handle };

/// First version with record batches of format v2.
const SERVED_FROM: i16 = 3;
/// First version that allows Zstandard (KIP-110).
const ZSTD_FROM: i16 = 7;
/// First version that names topics by id, so that records for a deleted topic cannot reach a new one of the same name
/// (KIP-516).
const TOPIC_IDS_FROM: i16 = 13;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    if cx.version < SERVED_FROM {
        return legacy::refuse(cx, &body);
    }
    let request: ProduceRequest = wire::decode(body, cx.version)?;
    let acks = match request.acks {
        0 => Ok(Acks::None),
        1 => Ok(Acks::Leader),
        -1 => Ok(Acks::All),
        _ => Err(ErrorCode::InvalidRequiredAcks),
    };
    // The timeout applies only to acks=all, which waits for other replicas. With acks 0 or 1 the leader completes the
    // write alone, and a short timeout such as 0 must not fail it.
    let deadline = match acks {
        Ok(Acks::All) => deadline::after_ms(cx.now, request.timeout_ms),
        _ => Instant::NEVER,
    };
    let image = cx.image();
    let may_be_outdated = may_be_outdated(cx, &image);
    let verifier = Verifier::new(request.transactional_id.as_ref().map(|id| id.as_str()));
    let mut producing = PendingProduce::new(acks == Ok(Acks::None), verifier);
    let id = request.transactional_id.as_ref();
    let may_use_id = id.map_or(Ok(()), |id| cx.require(Operation::Write, Resource::TransactionalId(id)));
    for topic in request.topic_data {
        let found = may_use_id.and_then(|()| {
            if cx.version >= TOPIC_IDS_FROM {
                cx.topic_by_id_for(Operation::Write, &image, topic.topic_id)
            } else {
                cx.topic_for(Operation::Write, &image, &topic.name)
            }
        });
        let hash = millrace_protocol::crc32c(topic.name.as_bytes()) ^ topic.topic_id.as_fields().0;
        producing.topic(topic.name, topic.topic_id, topic.partition_data.len());
        for data in topic.partition_data {
            // The checks are in Kafka's order: permission, the topic exists, the acks are valid, it is not internal.
            let target = found.and_then(|topic| {
                let is_of_registry = image.defaults().is_of_registry(&topic.name);
                Ok(Target {
                    acks: acks?,
                    deadline,
                    topic: writable(cx, &image, topic)?,
                    image: &image,
                    is_of_registry,
                    may_be_outdated,
                })
            });
            submit(cx, &mut producing, target, hash, data);
        }
    }
    producing.begin(cx)
}

/// Passes the batch of a partition on, or records its refusal. `hash` stands for its topic.
fn submit(
    cx: &mut Context<'_>,
    producing: &mut PendingProduce,
    target: Result<Target<'_>, ErrorCode>,
    hash: u32,
    data: PartitionProduceData,
) {
    let number = data.index;
    let size = data.records.as_ref().map_or(0, Bytes::len);
    let id = data.records.as_ref().and_then(|records| BatchId::of(hash, number, records));
    let is_pipelined = id.is_some_and(|id| cx.connection.last_batches.receive(id));
    match target.map_err(PartitionResult::refused).and_then(|target| accept(cx, target, data)) {
        Ok((append, check)) => producing.take(cx, Append { id, is_pipelined, ..append }, check, size),
        Err(refusal) => {
            id.into_iter().for_each(|id| cx.connection.last_batches.answer(id, refusal.error()));
            producing.record_result(cx.version, number, refusal);
        }
    }
}

/// The acks, deadline and topic for the records of a partition.
struct Target<'a> {
    acks: Acks,
    deadline: Instant,
    topic: &'a Topic,
    image: &'a Image,
    is_of_registry: bool,
    may_be_outdated: bool,
}

/// Whether the cluster may have decided settings that do not reach this broker: its start is not registered yet, its
/// metadata log has stopped, or it reaches no majority of the acceptors. It must then not ignore conditions.
#[mutation(IgnoreConditionsWhileCutOff => false)]
fn may_be_outdated(cx: &Context<'_>, image: &Image) -> bool {
    let me = cx.settings.broker_id;
    let acceptors = image.acceptors();
    if !image.membership().supports(Feature::ClusterSwitches) || acceptors.iter().all(|one| one.broker == me) {
        return false;
    }
    image.broker(me).is_none_or(|own| own.incarnation != cx.settings.incarnation)
        || cx.directory.observed().halt().is_some()
        || !cx.directory.reaches_acceptors(image)
}

/// Refuses the kinds of topics to which this client may not write. [`accept`] refuses a mirror, once the leader is known.
fn writable<'a>(cx: &Context<'_>, image: &Image, topic: &'a Topic) -> Result<&'a Topic, ErrorCode> {
    match kinds::check(image, topic, kinds::Request::Produce { is_broker: cx.connection.principal.is_broker() }) {
        Err(refusal) if !topic.is_mirror() || refusal.code != ErrorCode::PolicyViolation => Err(refusal.code),
        _ => Ok(topic),
    }
}

/// Checks that a partition can accept a write. Returns the append's parameters and the job that validates
/// its records, or the error to report.
fn accept(
    cx: &Context<'_>,
    target: Target<'_>,
    data: PartitionProduceData,
) -> Result<(Append, CheckJob), PartitionResult> {
    let number = data.index;
    let records = data.records;
    if data.unknown_tagged_fields.contains_key(&conditional::TAG) && target.topic.settings.conditional_bytes.is_none() {
        return Err(PartitionResult::declined(conditional::Refusal::NotEnabled));
    }
    let view = lookup::hosted(cx.directory, target.topic, number);
    let partition = TopicPartition::new(target.topic.id, number);
    let view = view.map_err(|error| PartitionResult::refused(error).at(partition))?;
    // Check leadership and the number of in-sync replicas early. Both may change before the append, so the replica
    // checks them again.
    let leads = view.leader_epoch().is_some();
    // Only a leader is sure to know the cut, and the refusal is final.
    let is_read_only = adopted::is_read_only(target.topic, &view);
    // A broker that is cut off may never learn the leader, and the errors of later checks would keep the client here.
    if !leads && (view.leader().is_some() || is_read_only || super::referral::strands_clients(cx)) {
        return Err(PartitionResult::refused(ErrorCode::NotLeaderOrFollower).at(partition));
    }
    let refusal = is_read_only.then(|| target.image.mirror_refusal(target.topic));
    if let Some(refusal) = refusal.or_else(|| target.image.return_refusal(target.topic)) {
        return Err(PartitionResult::explained(refusal.code, refusal.message));
    }
    if target.acks == Acks::All && leads && view.in_sync() < min_in_sync(target.topic, number) {
        return Err(PartitionResult::refused(ErrorCode::NotEnoughReplicas));
    }
    let records = records.unwrap_or_default();
    if target.topic.settings.is_scheduled {
        delayed::admit(cx, target.topic, &view, &records)?;
    }
    let admitted = cx.shared.logs.admit(target.image, target.topic, &records);
    admitted.map_err(|why| PartitionResult::explained(ErrorCode::KafkaStorageError, why))?;
    let (at, records) = if target.is_of_registry { take_base_offset(&records) } else { (None, records) };
    let mut limits = limits(cx, target.topic);
    // The refusal of a timestamp is final, and this broker's time may be the wrong one.
    let doubt = cx.connection.clock_doubt;
    let lead = cx.connection.clock_lead;
    limits.before_max_ms = limits.before_max_ms.saturating_add(doubt.max(lead.saturating_neg()));
    limits.after_max_ms = limits.after_max_ms.saturating_add(lead.max(0));
    if doubt == i64::MAX {
        limits.after_max_ms = i64::MAX;
    }
    if target.topic.settings.is_scheduled {
        scheduled::read_all_timestamps(&mut limits);
    }
    let check = CheckJob::new(records, limits, cx.now.wall);
    let is_undecided = target.may_be_outdated && target.topic.settings.conditional_bytes.is_none();
    let check = if is_undecided { check.refusing_conditions() } else { check };
    let Target { acks, deadline, .. } = target;
    Ok((Append { partition, acks, deadline, at, id: None, is_pipelined: false, awaits_election: !leads }, check))
}

/// Returns the base offset that a batch names, and the batch with the base offset 0 that its validation demands.
fn take_base_offset(batch: &[u8]) -> (Option<Offset>, Bytes) {
    let mut batch = batch.to_vec();
    (batch.first_chunk_mut::<8>().map(|field| Offset::from_be_bytes(std::mem::take(field))), batch.into())
}

/// Returns the validation rules for a batch, derived from the topic's settings and the request version.
fn limits(cx: &Context<'_>, topic: &Topic) -> BatchLimits {
    let settings = &topic.settings;
    BatchLimits {
        // Cap the topic's limit at `MAX_BATCH`, the largest batch that can be sent to a follower.
        max_message_bytes: usize::try_from(settings.max_message_bytes).unwrap_or(0).min(MAX_BATCH),
        timestamp_type: match settings.timestamp_type {
            TopicTimestampType::CreateTime => TimestampType::CreateTime,
            TopicTimestampType::LogAppendTime => TimestampType::LogAppendTime,
        },
        before_max_ms: settings.timestamp_before_max_ms,
        after_max_ms: settings.timestamp_after_max_ms,
        compression: match settings.compression {
            Compression::Producer => None,
            Compression::Uncompressed => Some(Codec::None),
            Compression::Gzip => Some(Codec::Gzip),
            Compression::Snappy => Some(Codec::Snappy),
            Compression::Lz4 => Some(Codec::Lz4),
            Compression::Zstd => Some(Codec::Zstd),
        },
        levels: Levels { gzip: settings.gzip_level, zstd: settings.zstd_level },
        require_key: settings.compact,
        allow_control: false,
        allow_zstd: cx.version >= ZSTD_FROM,
        distrust_headers: distrusts_headers(cx),
        is_conditional: settings.conditional_bytes.is_some(),
        has_schemas: settings.validation.map(|strategy| strategy.is_some()),
    }
}

/// A header that contradicts its compressed records would give consumers wrong offsets, and searches wrong times.
#[mutation(TrustCompressedHeader => false)]
fn distrusts_headers(cx: &Context<'_>) -> bool {
    cx.settings.checks_compressed
}
