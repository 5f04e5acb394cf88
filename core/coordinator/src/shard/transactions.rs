//! Offsets in transactions: `TxnOffsetCommit`, and the markers that end a transaction.
//!
//! Offsets are staged as soon as their write is queued, so `OffsetFetch` already reports them as unstable. A marker
//! takes effect only when it is committed, because the partition may refuse it or recognize it as a repetition.
//!
//! For a `TxnOffsetCommit`, the broker first verifies that the group's partition of `__consumer_offsets` belongs to the
//! transaction. The offsets are appended as one transactional batch. If the partition refuses a transactional write,
//! such as that of a fenced producer, the coordinator only drops its staged offsets. Unlike after a failed append, it
//! need not load the shard again. `OffsetFetch` with `requireStable` answers UNSTABLE_OFFSET_COMMIT for a staged
//! offset.
//!
//! If a `TxnOffsetCommit` arrives while the producer's previous transaction is still ending, the broker itself retries
//! the request for half a second. This saves the client its back-off between retries. A group's coordinator recognizes
//! a delayed TxnOffsetCommit by its connection (transactions T9), for up to 16,384 producers in each partition of
//! `__consumer_offsets`. In `__consumer_offsets`, up to 128 batches of offsets and markers share a flush.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Marker, Now, ProducerId, TransactionOutcome, VerificationToken};

use super::requests::refuse_topic;
use super::{GroupShard, ReplayError};
use crate::connections::{Connections, is_superseded};
use crate::group::{Group, StagedOffset, staged_bytes};
use crate::memory::COPIES;
use crate::outcome::{Outcome, TransactionalWrite, WriteResult};
use crate::record::{Key, OffsetValue};
use crate::request::{CommitInTransaction, CommitOffsets};
use crate::response::{CommittedTopic, GroupResponse};

/// An upper bound on the bytes that a batch adds to the key and value of each record.
const RECORD_FRAME_BYTES: usize = 64;

/// The most producers whose connection a shard remembers. It follows the size of the pool for members.
fn max_connections(pool_bytes: usize) -> usize {
    (pool_bytes / 4_096).clamp(512, 16_384)
}

/// The open transactions of a shard, and its transactional writes that have no result yet.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// The groups in which each producer may have staged offsets.
    groups: BTreeMap<ProducerId, BTreeSet<Arc<str>>>,
    /// The writes without a result, oldest first, each with the token of its request.
    pending: VecDeque<(u64, PendingWrite)>,
    /// The number of writes that have a result. Serial numbers count the writes from 1.
    finished: u64,
    /// The newest connection on which each producer has committed offsets without KIP-890. An entry outlives its
    /// transaction, because a delayed request does harm in the next one.
    connections: Connections<ProducerId>,
}

impl Transactions {
    /// Whether no transaction is open, and none has written since the shard was loaded.
    pub(super) fn is_unused(&self) -> bool {
        self.groups.is_empty() && self.pending.is_empty() && self.finished == 0
    }
}

#[derive(Debug)]
enum PendingWrite {
    Offsets { group: Arc<str>, producer: ProducerId, results: Vec<CommittedTopic> },
    Marker(Marker),
}

impl GroupShard {
    /// Takes over the producers' connections and the holds on dead letters from the shard that ran on this broker until
    /// a reload.
    pub fn inherit(&mut self, previous: &mut Self) {
        self.shares.inherit_holds(&mut previous.shares);
        self.transactions.connections = std::mem::take(&mut previous.transactions.connections);
    }

    /// Stages the offsets of a `TxnOffsetCommit`. The reply waits for the result of their write.
    pub(super) fn commit_in_transaction(
        &mut self,
        now: Now,
        token: u64,
        request: CommitInTransaction,
        out: &mut Outcome,
    ) {
        let CommitInTransaction { commit, producer, verified, connection, knows_group_errors } = request;
        if let Some(connection) = connection {
            let known = &mut self.transactions.connections;
            if known.len() >= max_connections(self.config.pools.members.size()) && !known.contains_key(&producer.id) {
                // Each broker hands out ids in rising order, so a low id is likely to belong to a former producer.
                known.pop_first();
            }
            if is_superseded(known, producer.id, producer, connection) {
                return out.reply(token, GroupResponse::Superseded);
            }
        }
        let checked = self.check_commit(&commit).and_then(|()| self.check_staging(&commit));
        if let Err(error) = checked.and_then(|()| self.validate_transactional(&commit, knows_group_errors)) {
            let refused = commit.topics.into_iter().map(|topic| refuse_topic(topic, error));
            return out.reply(token, GroupResponse::Commit(refused.collect()));
        }
        let id = commit.group.clone();
        let write = self.transactions.finished + self.transactions.pending.len() as u64 + 1;
        self.groups.entry(id.clone()).or_insert_with(|| Group::new(id.clone()));
        let (results, records) = self
            .with_group(now, &id, out, |group, work| group.stage_commit(commit, producer.id, write, work))
            .unwrap_or_default();
        if records.is_empty() {
            return out.reply(token, GroupResponse::Commit(results));
        }
        self.transactions.groups.entry(producer.id).or_default().insert(id.clone());
        self.transactions
            .pending
            .push_back((token, PendingWrite::Offsets { group: id, producer: producer.id, results }));
        out.transactional.push(TransactionalWrite::Offsets { producer, verified, records });
    }

    /// Checks that the offsets fit into one batch, and that there is room to stage them.
    fn check_staging(&self, commit: &CommitOffsets) -> Result<(), ErrorCode> {
        let mut batch = 0;
        let mut staged = 0;
        for topic in &commit.topics {
            for offset in &topic.partitions {
                batch += RECORD_FRAME_BYTES + commit.group.len() + topic.name.len() + offset.metadata.len();
                staged += staged_bytes(&commit.group, &topic.name, &offset.metadata);
            }
        }
        if batch > self.config.max_record_bytes {
            return Err(ErrorCode::InvalidCommitOffsetSize);
        }
        // Room comes back when transactions end, so the error is one that clients retry.
        self.check_members(&commit.group, COPIES * staged).map_err(|_| ErrorCode::CoordinatorNotAvailable)
    }

    /// Checks that the request may commit offsets. The rules are those of `OffsetCommit`, with Kafka's exceptions.
    fn validate_transactional(&self, commit: &CommitOffsets, knows_group_errors: bool) -> Result<(), ErrorCode> {
        // Before version 3, the request cannot name a member, and is accepted whatever the group's state is (KIP-447).
        let names_no_member = commit.generation < 0 && commit.member_id.is_empty() && commit.instance_id.is_none();
        if names_no_member && self.groups.contains_key(&commit.group) {
            return Ok(());
        }
        match self.validate_commit(commit) {
            // The member has the current generation, which is all that a transaction needs.
            Err(ErrorCode::RebalanceInProgress) => Ok(()),
            // Older producers treat these two codes as fatal. After `ILLEGAL_GENERATION` they only abort.
            Err(ErrorCode::GroupIdNotFound | ErrorCode::StaleMemberEpoch) if !knows_group_errors => {
                Err(ErrorCode::IllegalGeneration)
            }
            result => result,
        }
    }

    /// Queues a marker. Its request is answered when the marker is committed and applied.
    pub(super) fn write_marker(
        &mut self,
        token: u64,
        marker: Marker,
        verified: Option<VerificationToken>,
        out: &mut Outcome,
    ) {
        self.transactions.pending.push_back((token, PendingWrite::Marker(marker)));
        out.transactional.push(TransactionalWrite::Marker(marker, verified));
    }

    /// Handles the result of the oldest [`TransactionalWrite`] that had none, and answers its request.
    pub fn on_written(&mut self, written: WriteResult, out: &mut Outcome) {
        let Some((token, pending)) = self.transactions.pending.pop_front() else { return };
        self.transactions.finished += 1;
        let write = self.transactions.finished;
        let response = match (pending, written) {
            (PendingWrite::Offsets { group, producer, .. }, WriteResult::Refused(error)) => {
                self.apply(&group, false, |group| group.cancel_write(write));
                self.forget_finished(producer);
                GroupResponse::Failed(error)
            }
            (PendingWrite::Offsets { group, producer, results }, _) => {
                self.apply(&group, false, |group| group.confirm_write(producer, write));
                GroupResponse::Commit(results)
            }
            (PendingWrite::Marker(_), WriteResult::Refused(error)) => GroupResponse::Failed(error),
            (PendingWrite::Marker(marker), _) => {
                if is_new_marker(written) {
                    self.end_transaction(marker.producer.id, write, marker.outcome);
                }
                GroupResponse::MarkerWritten(if let WriteResult::Marked { span, .. } = written {
                    Some(span)
                } else {
                    None
                })
            }
        };
        out.reply(token, response);
    }

    /// Applies a record of a transactional batch of the log. Only offsets are written in transactions, so other records
    /// are skipped.
    ///
    /// # Errors
    /// When the record is not in Kafka's format. The shard does not change then.
    pub fn replay_in_transaction(
        &mut self,
        producer: ProducerId,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), ReplayError> {
        let key = Key::decode(key).map_err(ReplayError::Key)?;
        let (Key::Offset { group, topic, partition }, Some(value)) = (&key, value) else { return Ok(()) };
        let value = OffsetValue::decode(value).map_err(|source| ReplayError::Value { key: key.clone(), source })?;
        self.apply(group, true, |group| group.stage(topic, *partition, StagedOffset { producer, write: 0, value }));
        self.transactions.groups.entry(producer).or_default().insert(Arc::clone(group));
        Ok(())
    }

    /// Applies a marker of the log.
    pub fn replay_marker(&mut self, producer: ProducerId, outcome: TransactionOutcome) {
        self.end_transaction(producer, 0, outcome);
    }

    fn end_transaction(&mut self, producer: ProducerId, marker: u64, outcome: TransactionOutcome) {
        for id in self.transactions.groups.get(&producer).cloned().unwrap_or_default() {
            self.apply(&id, false, |group| group.end_transaction(producer, marker, outcome));
        }
        self.forget_finished(producer);
    }

    /// Forgets the groups in which `producer` has no staged offsets any more.
    fn forget_finished(&mut self, producer: ProducerId) {
        let Some(ids) = self.transactions.groups.get_mut(&producer) else { return };
        ids.retain(|id| self.groups.get(id).is_some_and(|group| group.is_staged_by(producer)));
        if ids.is_empty() {
            self.transactions.groups.remove(&producer);
        }
    }
}

/// Whether a marker was appended by this write. A repeated marker may arrive after the producer's next transaction has
/// staged offsets, and must not end that transaction.
#[mutation(ApplyRepeatedMarker => true)]
fn is_new_marker(written: WriteResult) -> bool {
    !matches!(written, WriteResult::Marked { is_repeated: true, .. })
}

#[cfg(test)]
mod tests;
