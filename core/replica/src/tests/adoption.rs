//! Stories of mirrors (rules E2, E3, E7, E11).

mod copying;
mod promotion;
mod way_back;

use bytes::Bytes;
use millrace_protocol::{BatchBuilder, BatchHeader, Codec};
use millrace_storage::{CrashKind, LogConfig};
use millrace_types::{ErrorCode, Instant, Offset, ProducerId};

use crate::call::{Acks, PartitionAnswer, PartitionOp, SourceBatches};
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{Cluster, START_WALL, batch, records, sequenced};

fn config() -> LogConfig {
    LogConfig { segment_bytes: 4_096, retention_ms: -1, ..LogConfig::default() }
}

/// A mirror that broker 0 leads.
fn mirror(brokers: usize) -> Cluster {
    Cluster::new(1, brokers, config(), 1).mirror()
}

fn transactional(producer: ProducerId) -> Bytes {
    let builder = BatchBuilder::new(START_WALL, Codec::None).producer(producer, 3, 5);
    builder.transactional().push(None, Some(b"open")).build().unwrap()
}

/// The next copy for the leader, from batches and their offsets.
pub(super) fn source(cluster: &Cluster, placed: &[(Offset, Bytes)]) -> SourceBatches {
    let view = cluster.view(cluster.leader().unwrap());
    let at = view.log.log_end();
    let leader_epoch = view.epoch();
    let mut batches = Vec::new();
    let mut upto = at;
    for (offset, batch) in placed {
        batches.extend(offset.to_be_bytes().iter().chain(&batch[8..]));
        upto = offset + i64::from(BatchHeader::parse(batch).unwrap().last_offset_delta) + 1;
    }
    SourceBatches { leader_epoch, at, batches: batches.into(), upto, source_start: 0, deadline: Instant::NEVER }
}

fn outcome(cluster: &mut Cluster, call: u64) -> Result<Offset, ErrorCode> {
    cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&call));
    match cluster.answers.remove(&call).unwrap() {
        PartitionAnswer::Produced { base_offset, .. } => Ok(base_offset),
        PartitionAnswer::Refused { error, .. } => Err(error.error_code()),
        PartitionAnswer::Failed(code) => Err(code),
        other => panic!("{other:?}"),
    }
}

fn copy_with(
    cluster: &mut Cluster,
    placed: &[(Offset, Bytes)],
    change: impl FnOnce(&mut SourceBatches),
) -> Result<Offset, ErrorCode> {
    let mut batches = source(cluster, placed);
    change(&mut batches);
    let call = cluster.call(cluster.leader().unwrap(), PartitionOp::Copy(Box::new(batches)));
    outcome(cluster, call)
}

fn copy(cluster: &mut Cluster, placed: &[(Offset, Bytes)]) -> Result<Offset, ErrorCode> {
    copy_with(cluster, placed, |_| {})
}

fn produce(cluster: &mut Cluster, records: Bytes) -> Result<Offset, ErrorCode> {
    let call = cluster.produce(cluster.leader().unwrap(), records, Acks::All, Instant::NEVER);
    outcome(cluster, call)
}

/// Cuts the power of all brokers. They return with metadata from before any promotion.
fn restart(cluster: &mut Cluster) {
    for at in 0..cluster.nodes.len() {
        cluster.crash(at, CrashKind::Power);
    }
    cluster.heal();
    cluster.run(3_000);
}

#[test]
fn broken_rules_of_adoption_are_noticed() {
    assert_noticed(
        "broken_rules_of_adoption_are_noticed",
        &[
            (Mutation::CopyAtAnyEnd, copying::a_mirror_takes_only_copies_that_continue_its_log),
            (Mutation::PromoteByMetadata, promotion::the_cut_outlasts_restarts_with_old_metadata),
            (Mutation::WriteBeforeCutHeld, promotion::the_cut_waits_for_the_commit_and_writes_wait_for_the_cut),
            (Mutation::CopyBeforeConfigurationHeld, promotion::a_new_leader_copies_once_a_majority_follows_it),
            (Mutation::AbortCarriedTransaction, promotion::a_carried_transaction_stays_open_under_each_leader),
            (Mutation::PromoteOpenTransaction, promotion::open_transactions_are_aborted_once),
        ],
    );
}
