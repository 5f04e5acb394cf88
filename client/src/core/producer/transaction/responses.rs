//! Handles the coordinators' responses to a transactional producer, and decides which errors are fatal.

use kafka_protocol::messages::{MetadataResponse, ResponseKind};
use millrace_types::{ErrorCode, Instant, TransactionFlow, TransactionOutcome};

use super::{Progress, Step, TransactionState};
use crate::core::call::{CallId, transaction_error};
use crate::core::producer::queue::{Identity, PartitionQueue};
use crate::core::producer::{ProducerCore, ProducerEvent};
use crate::error::{ClientError, Result};

impl ProducerCore {
    /// Handles the final result of a request to a coordinator. Retriable errors do not get here until the request's
    /// deadline has passed.
    pub(in crate::core::producer) fn transaction_answered(
        &mut self,
        now: Instant,
        id: CallId,
        result: Result<ResponseKind>,
    ) {
        if self.fatal.is_some() {
            return;
        }
        let Some(transactions) = &mut self.transactions else { return };
        let Some((_, step)) = transactions.call.take_if(|(call, _)| *call == id) else { return };
        self.events.push_back(ProducerEvent::Changed);
        let read = |response| match response {
            ResponseKind::Metadata(response) => check_topics(&response, &transactions.progress).map(|()| None),
            response => read(&step, &response),
        };
        match result.and_then(read) {
            Ok(identity) => self.step_succeeded(step, identity),
            Err(error) => {
                let offsets = transactions.progress.offsets.front();
                let error = error.on_group(offsets.map_or("", |offsets| &offsets.group_id));
                let error = error.on_transactional_id(&transactions.id);
                self.step_failed(now, &step, error);
            }
        }
    }

    fn step_succeeded(&mut self, step: Step, identity: Option<Identity>) {
        let Some(transactions) = &mut self.transactions else { return };
        let progress = &mut transactions.progress;
        progress.is_confirmed = true;
        let mut ended = None;
        match step {
            Step::Init => {
                let is_v2 = !transactions.config.force_v1 && self.cluster.transaction_version() >= 2;
                transactions.flow = if is_v2 { TransactionFlow::V2 } else { TransactionFlow::V1 };
                self.cluster.transaction_flow = transactions.flow;
                transactions.state = TransactionState::Ready;
            }
            Step::AddPartitions(queue_indexes) => progress.partitions.extend(queue_indexes),
            Step::AddGroup(group) => drop(progress.groups.insert(group)),
            Step::CommitOffsets => {
                progress.unchecked.extend(progress.offsets.pop_front().into_iter().flat_map(|it| it.topic_ids))
            }
            Step::CheckTopics => progress.unchecked.clear(),
            Step::End(outcome) => ended = Some(outcome),
        }
        if let Some(identity) = identity {
            progress.needs_new_epoch = false;
            self.adopt(identity);
        }
        if let Some(outcome) = ended {
            self.transaction_ended(outcome);
        }
    }

    /// Starts to use a new producer id or epoch. The sequence numbers of all partitions restart at 0.
    fn adopt(&mut self, identity: Identity) {
        self.identities.set(identity);
        // No batch is left at this point. A queue may still wait for a restart of its sequence, or for the response to
        // a batch that has timed out.
        for queue_index in self.active() {
            if let Some(queue) = self.accumulator.queue(queue_index) {
                *queue = PartitionQueue::default();
            }
        }
    }

    /// Records that the transaction has ended. After an abort, the producer may still have to request a new epoch.
    pub(super) fn transaction_ended(&mut self, outcome: TransactionOutcome) {
        let Some(transactions) = &mut self.transactions else { return };
        transactions.ended = Some(outcome);
        if !transactions.progress.needs_new_epoch {
            transactions.state = TransactionState::Ready;
        }
        self.events.push_back(ProducerEvent::Changed);
    }

    fn step_failed(&mut self, now: Instant, step: &Step, error: ClientError) {
        let Some(transactions) = &mut self.transactions else { return };
        let never_opened = error.code() == Some(ErrorCode::InvalidTxnState) && !transactions.progress.is_confirmed;
        if matches!(step, Step::End(TransactionOutcome::Abort)) && never_opened {
            // None of the transaction's requests has reached the coordinator, so there is nothing to abort.
            transactions.progress.needs_new_epoch = true;
            self.transaction_ended(TransactionOutcome::Abort);
        } else if is_abortable(step, &error) {
            // A request that the coordinator has refused has left nothing behind. A request that has timed out may
            // still arrive.
            let may_arrive = !matches!(error, ClientError::Broker { .. });
            transactions.part_failed(error, may_arrive);
        } else {
            // The coordinator aborts an expired transaction by fencing its producer, and does not say so.
            let expires = transactions.progress.opened.map(|opened| opened.after(transactions.config.timeout));
            let has_expired = expires.is_some_and(|expires| expires <= now) && !error.is_unauthorized();
            let what = "the transaction (transaction.timeout.ms)";
            let error = if has_expired { ClientError::timeout(what, Some(error)) } else { error };
            self.fail_everything(now, &ClientError::ProducerFailed { cause: Box::new(error) });
        }
    }
}

/// Whether the producer can continue after `error` by aborting its transaction.
fn is_abortable(step: &Step, error: &ClientError) -> bool {
    let is_lasting = matches!(error, ClientError::UnsupportedVersion { .. } | ClientError::Closed);
    match (step, error.code()) {
        (Step::Init | Step::End(TransactionOutcome::Abort), _) => false,
        // After any other error, the producer cannot tell whether the transaction was committed.
        (Step::End(TransactionOutcome::Commit), code) => code == Some(ErrorCode::TransactionAbortable),
        // A group coordinator also sees an old epoch if the transaction has timed out. The transaction coordinator's
        // response to the abort shows whether the producer is fenced.
        (Step::CommitOffsets, Some(ErrorCode::InvalidProducerEpoch)) => true,
        (
            _,
            Some(
                ErrorCode::ProducerFenced
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidProducerIdMapping
                | ErrorCode::TransactionalIdAuthorizationFailed,
            ),
        ) => false,
        _ => !is_lasting,
    }
}

/// Fails if offsets were accepted for a later topic than the one in which their records were read.
fn check_topics(response: &MetadataResponse, progress: &Progress) -> Result<()> {
    for topic in response.topics.iter().filter(|topic| !topic.topic_id.is_nil()) {
        let name = topic.name.as_deref().map_or("", |name| name.as_str());
        if progress.unchecked.get(name).is_some_and(|id| *id != topic.topic_id) {
            let message = format!("the topic {name} was deleted after its records were read");
            return Err(ClientError::broker_with("TxnOffsetCommit", ErrorCode::UnknownTopicId, Some(&message)));
        }
    }
    Ok(())
}

/// Returns the error in a response, or else the new producer id and epoch if the response has them.
fn read(step: &Step, response: &ResponseKind) -> Result<Option<Identity>> {
    let (api, id, epoch) = match (step, response) {
        (Step::Init, ResponseKind::InitProducerId(init)) => ("InitProducerId", init.producer_id.0, init.producer_epoch),
        (Step::End(_), ResponseKind::EndTxn(end)) => ("EndTxn", end.producer_id.0, end.producer_epoch),
        (Step::AddPartitions(_), ResponseKind::AddPartitionsToTxn(_)) => ("AddPartitionsToTxn", -1, -1),
        (Step::AddGroup(_), ResponseKind::AddOffsetsToTxn(_)) => ("AddOffsetsToTxn", -1, -1),
        (Step::CommitOffsets, ResponseKind::TxnOffsetCommit(_)) => ("TxnOffsetCommit", -1, -1),
        _ => return Err(ClientError::protocol("response", "a response to another request")),
    };
    let identity = (id >= 0 && epoch >= 0).then_some(Identity { id, epoch, is_transactional: true });
    match ErrorCode::from_code(transaction_error(response)) {
        ErrorCode::None if identity.is_none() && matches!(step, Step::Init) => {
            Err(ClientError::protocol(api, "no producer id"))
        }
        ErrorCode::None => Ok(identity),
        code => Err(ClientError::broker(api, code).on_topic(denied_topic(response).unwrap_or_default())),
    }
}

/// Returns the first topic for which `response` reports a missing permission.
fn denied_topic(response: &ResponseKind) -> Option<&str> {
    let denied = ErrorCode::TopicAuthorizationFailed.code();
    match response {
        ResponseKind::AddPartitionsToTxn(response) => {
            let mut topics = response.results_by_topic_v3_and_below.iter();
            let topic = topics.find(|it| it.results_by_partition.iter().any(|row| row.partition_error_code == denied));
            Some(topic?.name.as_str())
        }
        ResponseKind::TxnOffsetCommit(response) => {
            let topic = response.topics.iter().find(|it| it.partitions.iter().any(|row| row.error_code == denied));
            Some(topic?.name.as_str())
        }
        _ => None,
    }
}
