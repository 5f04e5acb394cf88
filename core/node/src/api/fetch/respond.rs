//! Builds the response of a fetch.

use bytes::Bytes;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint, PartitionData,
};
use kafka_protocol::protocol::StrBytes;
use millrace_types::ErrorCode;

use super::open::{OpenedFetch, Target};
use super::reading::{PartitionRead, Reading};
use super::{LEADER_FROM, SESSION_FROM};
use crate::api::leaders::{LeaderEndpoint, Leaders};
use crate::api::{Context, Step};
use crate::fetch_session::{NO_SESSION, SentOffsets, TopicKey};
use crate::wire::{self, WireError};

/// Responds with a top-level error and no partitions.
pub(super) fn refusal(cx: &Context<'_>, error: ErrorCode) -> Result<Step, WireError> {
    let response = FetchResponse::default().with_error_code(error.code()).with_session_id(NO_SESSION);
    wire::encode_fetch(&response, cx.version).map(Step::Reply)
}

/// Responds with the `readings` of the fetch's targets.
///
/// An incremental response has only the partitions that have changed. The session remembers what was sent, and which
/// partitions the next fetch can skip.
pub(super) fn with_readings(
    cx: &mut Context<'_>,
    fetch: &OpenedFetch,
    readings: &[Reading],
    committed_only: bool,
) -> Result<Step, WireError> {
    assert_eq!(readings.len(), fetch.targets.len(), "every target is read before the response");
    let partitions = fetch.targets.iter().zip(readings);
    let Some(in_session) = &fetch.session else {
        return with_partitions(cx, NO_SESSION, partitions, committed_only);
    };
    let mut session = in_session.session.lock();
    if session.epoch() != in_session.next_epoch {
        return refusal(cx, ErrorCode::InvalidFetchSessionEpoch);
    }
    let has_watches = session.owner() == cx.connection.id;
    // Kafka's sessions remember the names of their topics, and so report a deleted one as for a fetch by name.
    let deleted = Reading::refused(None, ErrorCode::UnknownTopicOrPartition);
    let mut changed = Vec::with_capacity(readings.len());
    for (target, reading) in partitions {
        let Some(slot) = target.slot else { unreachable!("the targets of a session are its slots") };
        let found = &reading.found;
        if let Some(partition) = reading.partition {
            session.resolve(slot, partition);
            let (high_watermark, log_start) = found.watched();
            if has_watches && found.is_caught_up() && cx.watch(partition, high_watermark, log_start) {
                session.set_idle(slot);
            }
        }
        if found.bytes() > 0 {
            session.rotate(slot);
        }
        let bounds = found.bounds();
        let sent = SentOffsets { high_watermark: bounds.high_watermark, log_start: bounds.log_start };
        let has_new_offsets = session.note_sent(slot, sent);
        if fetch.is_full || has_new_offsets || found.has_news() {
            let is_deleted = found.error() == ErrorCode::UnknownTopicId && session.is_resolved(slot);
            changed.push((target, if is_deleted { &deleted } else { reading }));
        }
    }
    let session_id = session.id();
    drop(session);
    with_partitions(cx, session_id, changed.into_iter(), committed_only)
}

/// Responds with these `partitions`, in their order. Consecutive partitions of a topic share one topic entry.
pub(super) fn with_partitions<'a>(
    cx: &Context<'_>,
    session_id: i32,
    partitions: impl Iterator<Item = (&'a Target, &'a Reading)>,
    committed_only: bool,
) -> Result<Step, WireError> {
    let mut response = FetchResponse::default();
    let mut leaders = Leaders::default();
    let mut last_topic = None;
    for (Target { key, .. }, reading) in partitions {
        if let (Some(partition), Some(records)) = (&reading.partition, reading.found.records()) {
            cx.count_sent(partition, &records.batches, records.offsets);
        }
        let mut entry = partition_entry(key.partition, &reading.found, committed_only);
        if cx.version >= LEADER_FROM {
            name_leader(cx, reading, &mut entry, &mut leaders);
        }
        match response.responses.last_mut() {
            Some(topic) if last_topic == Some(&key.topic) => topic.partitions.push(entry),
            _ => response.responses.push(topic_entry(&key.topic).with_partitions(vec![entry])),
        }
        last_topic = Some(&key.topic);
    }
    if cx.version >= SESSION_FROM {
        response.session_id = session_id;
    }
    response.node_endpoints = leaders.endpoints(cx).into_iter().map(node_entry).collect();
    wire::encode_fetch(&response, cx.version).map(Step::Reply)
}

fn topic_entry(key: &TopicKey) -> FetchableTopicResponse {
    match key {
        TopicKey::Name(name) => {
            FetchableTopicResponse::default().with_topic(StrBytes::from_string(name.to_string()).into())
        }
        TopicKey::Id(id) => FetchableTopicResponse::default().with_topic_id(*id),
    }
}

/// Returns a partition's entry. Its records are empty and never null, since librdkafka treats null as an error.
fn partition_entry(number: i32, found: &PartitionRead, committed_only: bool) -> PartitionData {
    let bounds = found.bounds();
    let mut entry = PartitionData::default()
        .with_partition_index(number)
        .with_error_code(found.error().code())
        .with_high_watermark(bounds.high_watermark)
        .with_last_stable_offset(bounds.last_stable)
        .with_log_start_offset(bounds.log_start)
        .with_aborted_transactions(committed_only.then(Vec::new))
        .with_records(Some(Bytes::new()))
        .with_preferred_read_replica((-1).into());
    match found {
        PartitionRead::Records(records) => {
            entry.records = Some(records.batches.clone());
            if committed_only {
                entry.aborted_transactions = Some(records.aborted.iter().map(aborted_entry).collect());
            }
        }
        PartitionRead::Redirect { to, .. } => entry.preferred_read_replica = to.0.into(),
        PartitionRead::Diverged { last_shared, .. } => {
            entry.diverging_epoch =
                EpochEndOffset::default().with_epoch(last_shared.epoch).with_end_offset(last_shared.end);
        }
        PartitionRead::Downloading { .. } | PartitionRead::Wait { .. } | PartitionRead::Failed { .. } => {}
    }
    entry
}

fn aborted_entry(aborted: &millrace_storage::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction::default().with_producer_id(aborted.producer_id.into()).with_first_offset(aborted.first_offset)
}

fn node_entry(endpoint: LeaderEndpoint) -> NodeEndpoint {
    let node = NodeEndpoint::default().with_node_id(endpoint.id.0.into()).with_host(endpoint.host);
    node.with_port(endpoint.port).with_rack(endpoint.rack)
}

/// Names the partition's leader in `entry`, if the client has come to the wrong broker or with an old epoch (KIP-951).
fn name_leader(cx: &Context<'_>, reading: &Reading, entry: &mut PartitionData, leaders: &mut Leaders) {
    if let PartitionRead::Failed { error, known_epoch, .. } = reading.found
        && matches!(error, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)
        && let Some(partition) = reading.partition
        && let Some((leader, epoch)) = leaders.current(cx, partition, error, known_epoch)
    {
        entry.current_leader = LeaderIdAndEpoch::default().with_leader_id(leader.0.into()).with_leader_epoch(epoch);
    }
}
