//! Stories of conditional appends (rules C1 to C10). [`keyed`] describes the notation of their batches.

mod checks;
mod index;
mod locks;
mod losses;

use std::time::Duration;

use millrace_protocol::conditional::{Page, Query, Refusal};
use millrace_protocol::{BatchBuilder, BatchLimits, ValidBatches};
use millrace_storage::{ConditionalConfig, CrashKind, LogConfig};
use millrace_types::{Instant, Offset};

use crate::ReplicaEvent;
use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::mutation::{Mutation, assert_noticed};
use crate::settings::Replication;
use crate::testing::{Cluster, START_WALL, keyed};

fn config(max_bytes: u64) -> LogConfig {
    let conditional = Some(ConditionalConfig { max_bytes, keeps_values: true });
    LogConfig { conditional, segment_bytes: 2 << 20, retention_ms: -1, ..LogConfig::default() }
}

fn produce(batch: BatchBuilder, acks: Acks, deadline: Instant) -> PartitionOp {
    let limits = BatchLimits { is_conditional: true, ..BatchLimits::default() };
    let batches = ValidBatches::check(batch.build().unwrap(), &limits, START_WALL).unwrap();
    PartitionOp::Produce { batches, token: None, at: None, acks, deadline }
}

/// A cluster, and the replica that gets the calls.
struct KvStore {
    cluster: Cluster,
    at: usize,
}

impl KvStore {
    fn new(brokers: usize) -> Self {
        Self::of(Cluster::new(1, brokers, config(4 << 20), 1))
    }

    fn of(mut cluster: Cluster) -> Self {
        cluster.run(1_000);
        Self { at: cluster.leader().unwrap(), cluster }
    }

    fn send_batch(&mut self, batch: BatchBuilder) -> u64 {
        let deadline = self.cluster.now.instant.after(Duration::from_secs(10));
        self.cluster.call(self.at, produce(batch, Acks::All, deadline))
    }

    fn send(&mut self, records: &str) -> u64 {
        self.send_batch(keyed(records))
    }

    fn send_query(&mut self, query: Query) -> u64 {
        self.cluster.call(self.at, PartitionOp::ReadKeys { query, deadline: Instant::NEVER })
    }

    fn send_list(&mut self) -> u64 {
        self.send_query(Query::prefix("".into(), None, 100))
    }

    fn answer(&mut self, call: u64) -> PartitionAnswer {
        self.cluster.run_until("an answer", |cluster| cluster.answers.contains_key(&call));
        self.cluster.answers.remove(&call).unwrap()
    }

    /// Waits for an answer, and returns it as short text. An entry of a page is `KEY=VALUE@REVISION`.
    fn outcome(&mut self, call: u64) -> String {
        match self.answer(call) {
            PartitionAnswer::Produced { base_offset, .. } => format!("at {base_offset}"),
            PartitionAnswer::Declined(Refusal::Unmet(unmet)) => format!("{:?} is {}", unmet.condition, unmet.found),
            PartitionAnswer::Declined(refusal) => format!("{refusal:?}"),
            PartitionAnswer::Refused { error, .. } => format!("{:?}", error.error_code()),
            PartitionAnswer::Failed(error) => format!("{error:?}"),
            PartitionAnswer::Page(page) => {
                let entries = Page::decode(&page).unwrap().entries.into_iter();
                let shown = entries
                    .map(|one| format!("{}={}@{}", one.key.escape_ascii(), one.value.escape_ascii(), one.revision));
                shown.collect::<Vec<_>>().join(" ")
            }
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    fn write(&mut self, records: &str, outcome: &str) {
        let call = self.send(records);
        assert_eq!(self.outcome(call), outcome);
    }

    fn list(&mut self) -> String {
        let call = self.send_list();
        self.outcome(call)
    }

    fn page(&mut self, query: Query) -> Page {
        let call = self.send_query(query);
        let PartitionAnswer::Page(page) = self.answer(call) else { panic!("no page") };
        Page::decode(&page).unwrap()
    }

    /// Lets time pass, and checks that no call is answered.
    #[track_caller]
    fn expect_silence(&mut self, ms: u64) {
        self.cluster.run(ms);
        assert!(self.cluster.answers.is_empty(), "{:?}", self.cluster.answers);
    }

    fn end(&self) -> Offset {
        self.cluster.view(self.at).log.log_end()
    }

    fn configure(&mut self, log: LogConfig) {
        self.cluster.step(self.at, ReplicaEvent::Configure { log: Box::new(log), replication: Replication::default() });
    }

    fn restart(&mut self) {
        self.cluster.crash(self.at, CrashKind::Power);
        self.cluster.start(self.at);
    }

    /// Waits for another leader, and sends the next calls to it.
    fn follow_leader(&mut self) {
        self.cluster.run_until("another leader", |cluster| cluster.leader().is_some_and(|at| at != self.at));
        self.at = self.cluster.leader().unwrap();
    }

    fn begin_handover(&mut self, to: usize) {
        self.cluster.step(self.at, ReplicaEvent::Transfer { to: self.cluster.nodes[to].storage.me().key });
    }
}

#[test]
fn broken_rules_of_conditional_appends_are_noticed() {
    assert_noticed(
        "broken_rules_of_conditional_appends_are_noticed",
        &[
            (Mutation::CheckBeforeDuplicates, checks::a_retry_succeeds_and_a_refusal_uses_no_sequence),
            (Mutation::AnswerUncommitted, checks::no_answer_rests_on_uncommitted_records),
            (Mutation::AcknowledgeConditionAlone, checks::no_answer_rests_on_uncommitted_records),
            (Mutation::AnswerUnconfirmed, checks::an_isolated_leader_neither_reads_nor_refuses),
            (Mutation::CheckBeforeLoaded, index::requests_wait_for_the_load_from_a_cold_disk),
            (Mutation::KeepTruncatedKeys, index::truncated_records_leave_the_index),
            (Mutation::IndexAcrossRemovals, index::a_load_begins_again_when_unread_tombstones_are_removed),
            (Mutation::IndexAborted, index::an_earlier_transaction_is_awaited_and_its_abort_respected),
            (Mutation::LimitKeysOfHistory, index::keys_within_the_limit_load_whatever_their_history),
            (Mutation::KeepLeaseAfterElection, locks::a_new_leader_gives_a_lease_its_whole_time),
            (Mutation::ExpireEarly, locks::a_token_is_valid_until_the_renewed_lease_ends),
            (Mutation::RenewWithNewToken, locks::a_token_is_valid_until_the_renewed_lease_ends),
            (Mutation::IgnoreFence, locks::a_token_is_valid_until_the_renewed_lease_ends),
            (Mutation::RemoveKeysInSilence, losses::keys_get_tombstones_before_their_records_are_deleted),
            (Mutation::KeepRemovalsSecret, losses::keys_that_a_full_disk_removes_get_their_tombstones_later),
            (Mutation::RemoveHeldLocks, losses::the_record_of_a_held_lock_stays),
            (Mutation::LoseTokensInSecret, losses::every_later_leader_knows_of_an_unclean_election),
            (Mutation::RepeatLostOffsets, losses::no_token_repeats_after_a_forced_recovery),
        ],
    );
}
