//! Chooses and builds the next request of a transactional producer.
//!
//! A transactional producer has at most one request to a coordinator pending, so EndTxn never overtakes another. It
//! uses KIP-890 if `transaction.version` is 2 or more when it gets its id, unless `force_v1` is set. Otherwise it uses
//! Produce up to version 11, and TxnOffsetCommit and EndTxn up to 4.
//!
//! - A commit waits until all records and offsets are acknowledged. If one fails, the transaction must be aborted.
//! - An abort waits for the batches in flight. If the producer has given up on a request, that request may still
//!   arrive. The producer then gets a new epoch after the abort, so that the request cannot join the next transaction.
//! - InitProducerId and EndTxn are retried without a time limit, because only their response tells the outcome. After a
//!   timeout, the application must call `commit` again, and cannot abort.
//! - CONCURRENT_TRANSACTIONS is first retried after 2 ms, since it lasts only while markers are written.
//! - Fencing is fatal only if the coordinator reports it. If a Produce response reports an outdated epoch, the
//!   application only has to abort, because a transaction that has timed out causes the same error.
//! - The offsets in a transaction carry the consumer's group generation (KIP-447), and a partition's new owner waits
//!   until the previous owner's transaction has ended. After a partition was revoked, `group_offsets` fails and the
//!   transaction must be aborted. Otherwise it would commit results without the offsets of their input.
//! - TxnOffsetCommit has no topic ids, so it could commit the offsets of a deleted topic to a new one of the same name.
//!   The producer therefore checks afterwards, with a Metadata request, that the topics still have the same ids.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka_protocol::messages as m;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{RequestKind, TopicName, TransactionalId};
use millrace_types::{Instant, TransactionFlow, TransactionOutcome};

use super::{Step, TransactionState, Transactions};
use crate::core::cluster::Target;
use crate::core::producer::ProducerCore;
use crate::core::producer::accumulator::QueueIndex;
use crate::error::ClientError;
use crate::model::GroupOffsets;
use crate::wire::text;

impl ProducerCore {
    /// Does the next step of the transaction, unless a request to a coordinator is pending.
    pub(in crate::core::producer) fn advance_transaction(&mut self, now: Instant) {
        self.drop_doomed_work();
        if self.fatal.is_some() {
            return;
        }
        if let Some(transactions) = self.transactions.as_mut().filter(|it| it.progress.may_be_open) {
            transactions.progress.opened.get_or_insert(now);
        }
        let Some(transactions) = &self.transactions else { return };
        if transactions.call.is_some() {
            return;
        }
        let Some(step) = self.next_step(transactions) else { return };
        if let Step::End(outcome) = step
            && !transactions.progress.may_be_open
        {
            // The coordinator does not know a transaction without records and offsets, and would refuse to end it.
            return self.transaction_ended(outcome);
        }
        let Some((target, request)) = self.request_for(transactions, &step) else { return };
        let is_part = !matches!(step, Step::Init | Step::End(_));
        let deadline = if is_part { now.after(self.config.client.api_timeout) } else { Instant::NEVER };
        let call = self.calls.begin(&self.cluster, target, request, deadline, None);
        self.calls.advance(now, &mut self.cluster);
        if let Some(transactions) = &mut self.transactions {
            transactions.progress.may_be_open |= is_part;
            transactions.call = Some((call, step));
        }
    }

    /// Fails the waiting batches and offsets of a transaction that will be aborted. Requests in flight are awaited, but
    /// not retried.
    fn drop_doomed_work(&mut self) {
        let Some(transactions) = &mut self.transactions else { return };
        let error = match &transactions.state {
            TransactionState::MustAbort(error) => error.clone(),
            TransactionState::Aborting => ClientError::State { reason: "the application has given up the transaction" },
            _ => return,
        };
        transactions.progress.offsets.clear();
        transactions.progress.unchecked.clear();
        let is_retry =
            |(call, step): &mut (_, Step)| !matches!(step, Step::Init | Step::End(_)) && !self.calls.is_running(*call);
        if let Some((call, _)) = transactions.call.take_if(is_retry) {
            transactions.progress.needs_new_epoch = true;
            self.calls.cancel(call);
        }
        for queue_index in self.active() {
            for batch in self.accumulator.queue(queue_index).map(|queue| queue.drain()).unwrap_or_default() {
                self.give_up(batch, error.clone());
            }
        }
    }

    fn next_step(&self, transactions: &Transactions) -> Option<Step> {
        let is_flushed = self.accumulator.outstanding.is_empty();
        match transactions.state {
            TransactionState::Initializing => Some(Step::Init),
            TransactionState::Open => self.next_part(transactions),
            TransactionState::Committing => {
                self.next_part(transactions).or_else(|| is_flushed.then_some(Step::End(TransactionOutcome::Commit)))
            }
            TransactionState::Aborting if transactions.ended.is_some() => Some(Step::Init),
            TransactionState::Aborting => is_flushed.then_some(Step::End(TransactionOutcome::Abort)),
            _ => None,
        }
    }

    /// Returns the next step that adds partitions or offsets to the transaction, if one is needed.
    fn next_part(&self, transactions: &Transactions) -> Option<Step> {
        let queue_indexes: Vec<QueueIndex> = self.schedule.unadded.iter().copied().collect();
        if !queue_indexes.is_empty() {
            return Some(Step::AddPartitions(queue_indexes));
        }
        if !transactions.progress.unchecked.is_empty() {
            return Some(Step::CheckTopics);
        }
        let group = &transactions.progress.offsets.front()?.group_id;
        let is_added = transactions.flow == TransactionFlow::V2 || transactions.progress.groups.contains(group);
        Some(if is_added { Step::CommitOffsets } else { Step::AddGroup(group.clone()) })
    }

    fn request_for(&self, transactions: &Transactions, step: &Step) -> Option<(Target, RequestKind)> {
        let id = TransactionalId(text(&transactions.id));
        let (producer, epoch) = self.producer_id_and_epoch().unwrap_or((-1, -1));
        let request = match step {
            // With its current id and epoch, the producer gets a new epoch only if it has not been fenced (KIP-360).
            Step::Init => RequestKind::InitProducerId(
                m::InitProducerIdRequest::default()
                    .with_transactional_id(Some(id))
                    .with_transaction_timeout_ms(transactions.config.timeout.as_millis().try_into().unwrap_or(i32::MAX))
                    .with_producer_id(producer.into())
                    .with_producer_epoch(epoch),
            ),
            Step::AddPartitions(queue_indexes) => RequestKind::AddPartitionsToTxn(
                m::AddPartitionsToTxnRequest::default()
                    .with_v3_and_below_transactional_id(id)
                    .with_v3_and_below_producer_id(producer.into())
                    .with_v3_and_below_producer_epoch(epoch)
                    .with_v3_and_below_topics(self.topics_to_add(queue_indexes)),
            ),
            Step::AddGroup(group) => RequestKind::AddOffsetsToTxn(
                m::AddOffsetsToTxnRequest::default()
                    .with_transactional_id(id)
                    .with_producer_id(producer.into())
                    .with_producer_epoch(epoch)
                    .with_group_id(text(group).into()),
            ),
            Step::CommitOffsets => {
                let offsets = transactions.progress.offsets.front()?;
                let request = offset_commit(offsets)
                    .with_transactional_id(id)
                    .with_producer_id(producer.into())
                    .with_producer_epoch(epoch);
                let target = Target::Coordinator(Arc::from(offsets.group_id.as_str()));
                return Some((target, RequestKind::TxnOffsetCommit(request)));
            }
            Step::CheckTopics => {
                let row = |name: &Arc<str>| MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
                let topics = transactions.progress.unchecked.keys().map(row).collect();
                let request = m::MetadataRequest::default().with_topics(Some(topics));
                return Some((Target::Any, RequestKind::Metadata(request.with_allow_auto_topic_creation(false))));
            }
            Step::End(outcome) => RequestKind::EndTxn(
                m::EndTxnRequest::default()
                    .with_transactional_id(id)
                    .with_producer_id(producer.into())
                    .with_producer_epoch(epoch)
                    .with_committed(*outcome == TransactionOutcome::Commit),
            ),
        };
        Some((Target::TransactionCoordinator(Arc::clone(&transactions.id)), request))
    }

    fn topics_to_add(
        &self,
        queue_indexes: &[QueueIndex],
    ) -> Vec<m::add_partitions_to_txn_request::AddPartitionsToTxnTopic> {
        let mut topics: BTreeMap<Arc<str>, Vec<i32>> = BTreeMap::new();
        for queue_index in queue_indexes {
            topics.entry(self.accumulator.topic(*queue_index)).or_default().push(queue_index.1);
        }
        let row = |(name, partitions): (Arc<str>, Vec<i32>)| {
            m::add_partitions_to_txn_request::AddPartitionsToTxnTopic::default()
                .with_name(TopicName(text(&name)))
                .with_partitions(partitions)
        };
        topics.into_iter().map(row).collect()
    }
}

/// Builds the fields of a TxnOffsetCommit request that concern the group.
fn offset_commit(offsets: &GroupOffsets) -> m::TxnOffsetCommitRequest {
    use m::txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
    let mut topics: BTreeMap<&str, Vec<TxnOffsetCommitRequestPartition>> = BTreeMap::new();
    for (partition, committed) in &offsets.offsets {
        let row = TxnOffsetCommitRequestPartition::default()
            .with_partition_index(partition.partition)
            .with_committed_offset(committed.offset)
            .with_committed_leader_epoch(committed.leader_epoch)
            .with_committed_metadata(Some(text(&committed.metadata)));
        topics.entry(&partition.topic).or_default().push(row);
    }
    let row =
        |(name, rows)| TxnOffsetCommitRequestTopic::default().with_name(TopicName(text(name))).with_partitions(rows);
    m::TxnOffsetCommitRequest::default()
        .with_group_id(text(&offsets.group_id).into())
        .with_generation_id_or_member_epoch(offsets.generation)
        .with_member_id(text(&offsets.member_id))
        .with_group_instance_id(offsets.instance_id.as_deref().map(text))
        .with_topics(topics.into_iter().map(row).collect())
}
