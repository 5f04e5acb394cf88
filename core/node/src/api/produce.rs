//! `Produce` (key 0): appends record batches.
//!
//! Each partition's batch is validated on the connection's thread, or on a worker thread if it needs much
//! compression work. The partition's replica then assigns offsets, appends the batch, and answers once the
//! request's `acks` setting is satisfied. The topic's [`Policy`] may refuse a batch, or have a service
//! validate it first. A batch that begins a transaction first waits for its coordinator.
//!
//! | file | job |
//! | --- | --- |
//! | this one | decodes the request, and accepts or refuses each batch by its partition |
//! | `waiting.rs` | takes an accepted batch through the following stages, and hands it to its replica |
//! | `checks.rs` | checks the records, on this thread or on a worker |
//! | `verify.rs` | asks the coordinator about a batch that begins a transaction |
//! | `respond.rs` | collects the results, and builds the response |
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
mod checks;
mod legacy;
mod respond;
mod verify;
mod waiting;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, ProduceRequest};
use millrace_metadata::{Image, Topic};
use millrace_replica::Acks;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant, TopicPartition};

use self::append::{Append, Receipt};
use self::checks::UncheckedBatch;
use self::waiting::PendingProduce;
use super::access::Resource;
use super::{Api, Context, Step, lookup, referral};
use crate::connection_state::BatchId;
use crate::deadline;
use crate::partition_counts::min_in_sync;
use crate::policy::{Admitted, Policy, Refusal, Writable, WriteTerms};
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

/// The topic that a client may write to, and the terms of its request.
#[derive(Clone, Copy)]
struct Target<'a> {
    policy: Policy<'a>,
    terms: WriteTerms,
    acks: Acks,
    deadline: Instant,
}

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
    let deadline = if acks == Ok(Acks::All) { deadline::after_ms(cx.now, request.timeout_ms) } else { Instant::NEVER };
    let image = cx.image();
    let terms = WriteTerms::new(cx.shared, &image, cx.version >= ZSTD_FROM);
    let transactional_id = request.transactional_id.as_ref().map(|id| id.as_str());
    let may_use_id = match transactional_id {
        Some(id) => cx.require(Operation::Write, Resource::TransactionalId(id)),
        None => Ok(()),
    };

    let mut produce = PendingProduce::new(acks == Ok(Acks::None), transactional_id);
    for named in request.topic_data {
        // The checks are in Kafka's order: permission, the topic exists, the acks are valid, it is not internal.
        let target = may_use_id.and_then(|()| {
            let policy = Policy::new(&image, find_topic(cx, &image, &named)?);
            let acks = acks?;
            policy.check_producer(cx.client())?;
            Ok(Target { policy, terms, acks, deadline })
        });
        let topic_hash = millrace_protocol::crc32c(named.name.as_bytes()) ^ named.topic_id.as_fields().0;
        produce.add_topic(named.name, named.topic_id, named.partition_data.len());
        for data in named.partition_data {
            submit(cx, &mut produce, target, topic_hash, data);
        }
    }
    produce.begin(cx)
}

/// Returns the topic that the request names, if the client may write to it.
fn find_topic<'a>(cx: &mut Context<'_>, image: &'a Image, named: &TopicProduceData) -> Result<&'a Topic, ErrorCode> {
    if cx.version >= TOPIC_IDS_FROM {
        cx.topic_by_id_for(Operation::Write, image, named.topic_id)
    } else {
        cx.topic_for(Operation::Write, image, &named.name)
    }
}

/// Passes the batch of one partition on to its check, or records its refusal.
fn submit(
    cx: &mut Context<'_>,
    produce: &mut PendingProduce,
    target: Result<Target<'_>, ErrorCode>,
    topic_hash: u32,
    data: PartitionProduceData,
) {
    // The connection remembers a refused batch too, so that the producer's next one does not overtake it.
    let batch_id = data.records.as_ref().and_then(|records| BatchId::of(topic_hash, data.index, records));
    let is_pipelined = batch_id.is_some_and(|id| cx.connection.last_batches.receive(id));
    let receipt = Receipt { entry: produce.add_partition(data.index), batch_id };
    let target =
        match target.and_then(|target| cx.injected_in(&target.policy.topic().name, data.index).map(|()| target)) {
            Ok(target) => target,
            Err(error) => return produce.refuse_topic(cx, receipt, error),
        };
    let partition = TopicPartition::new(target.policy.topic().id, data.index);
    let size = data.records.as_ref().map_or(0, Bytes::len);
    match accept(cx, &target, data) {
        Ok(Accepted { admitted: Admitted { check, base_offset }, awaits_election }) => {
            let Target { acks, deadline, .. } = target;
            let append = Append { partition, acks, deadline, base_offset, is_pipelined, awaits_election, receipt };
            produce.check(cx, UncheckedBatch { append, check, size });
        }
        Err(refusal) => produce.conclude(cx, receipt, partition, refusal.into()),
    }
}

/// A batch that its partition may take.
struct Accepted {
    admitted: Admitted,
    /// Whether the partition has no leader at present.
    awaits_election: bool,
}

/// Checks that a partition can take a batch.
///
/// Leadership and the in-sync replicas may change before the append, so the replica checks them again. Checking them
/// here spares the broker the check of records that it would refuse anyway.
fn accept(cx: &Context<'_>, target: &Target<'_>, data: PartitionProduceData) -> Result<Accepted, Refusal> {
    let policy = target.policy;
    policy.check_fields(&data.unknown_tagged_fields)?;

    let view = lookup::hosted(cx.directory, policy.topic(), data.index)?;
    let is_leader = view.leader_epoch().is_some();
    // A broker that is cut off may never learn the leader, and the errors of later checks would keep the client here.
    if !is_leader && (view.leader().is_some() || referral::strands_clients(cx)) {
        return Err(ErrorCode::NotLeaderOrFollower.into());
    }
    match policy.writable(&view) {
        Writable::Yes => {}
        Writable::NotYet(_) if !is_leader => return Err(ErrorCode::NotLeaderOrFollower.into()),
        Writable::NotYet(refusal) | Writable::No(refusal) => return Err(refusal),
    }
    if is_leader && target.acks == Acks::All && view.in_sync() < min_in_sync(policy.topic(), data.index) {
        return Err(ErrorCode::NotEnoughReplicas.into());
    }

    let admitted = policy.admit(cx.client(), target.terms, &view, data.records.unwrap_or_default())?;
    Ok(Accepted { admitted, awaits_election: !is_leader })
}
