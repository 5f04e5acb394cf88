//! Asks the transaction coordinator before a batch begins a transaction in a partition (KIP-890, transactions T8).
//!
//! Without this question, a delayed batch could be appended behind its transaction's marker. It would then begin a
//! transaction that no coordinator ends, and `read_committed` consumers would stop there.
//!
//! A transaction that began under an earlier leader needs the question too. The partition may have lost its marker, and
//! the batch may belong to the next one (transactions T15).
//!
//! From Produce version 12 on, the call also adds the partition to the transaction (KIP-890). Two rules keep a
//! producer's batches in order:
//!
//! - While a batch waits for the coordinator, the connection begins no later Produce request.
//! - A batch that follows an unacknowledged one gets no token, and so cannot begin the transaction. It is accepted only
//!   if an earlier batch has opened the transaction in this partition.
//!
//! The producer gets these errors if the verification fails:
//!
//! - The partition is not in the transaction: TRANSACTION_ABORTABLE; INVALID_TXN_STATE below version 11.
//! - The producer is fenced: INVALID_PRODUCER_EPOCH.
//! - The previous transaction is not complete, or its lost marker is not restored yet (T15): CONCURRENT_TRANSACTIONS;
//!   NOT_ENOUGH_REPLICAS below version 12.
//! - No coordinator answers, the token no longer holds, or 10,000 transactions are open: NOT_ENOUGH_REPLICAS, which
//!   every client retries.
//! - A transaction of an earlier producer epoch is still open in the partition, and no marker history has its outcome:
//!   TRANSACTION_ABORTABLE; INVALID_TXN_STATE below version 11. TxnOffsetCommit below version 4 gets
//!   COORDINATOR_LOAD_IN_PROGRESS.
//! - The request has no transactional id: TRANSACTIONAL_ID_AUTHORIZATION_FAILED.
//! - The upgrade is not finalized: INVALID_TXN_STATE, with the command to run.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_metadata::membership::Feature;
use millrace_types::{ErrorCode, InheritedTransaction, Producer, TopicPartition, TransactionFlow, VerificationToken};

use super::append::{Append, CheckedBatch};
use crate::api::Context;
use crate::call::Call;
use crate::policy::Refusal;

/// First version in which the broker adds the partition to the transaction.
const IMPLICIT_ADD_FROM: i16 = 12;

/// The next step for a batch.
pub(super) enum Verification {
    /// The batch goes to its replica, with a token if it may begin a transaction.
    Passed(CheckedBatch, Option<VerificationToken>),
    /// The batch waits for the coordinator's answer.
    Pending,
    Failed(Append, Refusal),
}

/// A call to the coordinator, and the state of the partition at that time.
struct Question {
    /// The token of the call.
    call: u64,
    token: VerificationToken,
    /// Whether the producer's previous transaction had no marker yet when the token was taken. That marker voids the
    /// token.
    follows_open: bool,
    inherited: Option<InheritedTransaction>,
}

/// The batches of one Produce request that wait for the coordinator.
pub(super) struct Verifier {
    transactional_id: Option<Arc<str>>,
    /// By the tokens of their calls.
    pending: BTreeMap<u64, (CheckedBatch, Question)>,
}

impl Verifier {
    pub(super) fn new(transactional_id: Option<&str>) -> Self {
        Self { transactional_id: transactional_id.map(Arc::from), pending: BTreeMap::new() }
    }

    pub(super) fn transactional_id(&self) -> Option<&str> {
        self.transactional_id.as_deref()
    }

    /// Whether a batch waits for the coordinator.
    pub(super) fn is_waiting(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether `call` is the token of a question to the coordinator.
    pub(super) fn has_asked(&self, call: u64) -> bool {
        self.pending.contains_key(&call)
    }

    /// Decides whether `batch` can go to its replica at once. If it begins a transaction, asks the coordinator.
    pub(super) fn verify(&mut self, cx: &mut Context<'_>, batch: CheckedBatch) -> Verification {
        if !batch.batches.header().is_transactional() {
            return Verification::Passed(batch, None);
        }
        match self.ask(cx, &batch) {
            Ok(None) => Verification::Passed(batch, None),
            Ok(Some(question)) => {
                self.pending.insert(question.call, (batch, question));
                Verification::Pending
            }
            Err(refusal) => Verification::Failed(batch.append, refusal),
        }
    }

    /// Calls the coordinator, unless the batch's transaction is known to be open in the partition or an earlier batch
    /// has to open it.
    fn ask(&self, cx: &mut Context<'_>, batch: &CheckedBatch) -> Result<Option<Question>, Refusal> {
        let Some(transactional_id) = &self.transactional_id else {
            let why = "a transactional batch needs a request with a transactional id";
            return Err(Refusal::explained(ErrorCode::TransactionalIdAuthorizationFailed, why));
        };
        let partition = batch.append.partition;
        let view = cx.directory.partition(&partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let header = batch.batches.header();
        let open = view.log.open_transaction(header.producer_id);
        let inherited = open.and_then(|open| view.inherited(open)).filter(|open| {
            !cx.connection.confirmed.contains(partition, open)
                && cx.image().membership().supports(Feature::MarkerHistory)
        });
        let follows_open = open.is_some_and(|open| open.producer.epoch < header.producer_epoch);
        let joins_open = open.is_some() && !follows_open;
        if inherited.is_none() && (joins_open || batch.append.is_pipelined) {
            return Ok(None);
        }

        let image = cx.image();
        if !image.membership().supports(Feature::Transactions) {
            let why = "transactions need a finalized upgrade: run `millrace cluster finalize`";
            return Err(Refusal::explained(ErrorCode::InvalidTxnState, why));
        }
        let topic = image.topic_by_id(partition.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let flow = if cx.version >= IMPLICIT_ADD_FROM { TransactionFlow::V2 } else { TransactionFlow::V1 };
        let token = view.verification_token(flow);
        let call = cx.call(Call::Routed(RoutedCall::Verify {
            transactional_id: Arc::clone(transactional_id),
            producer: Producer { id: header.producer_id, epoch: header.producer_epoch },
            flow,
            topic: Arc::clone(&topic.name),
            partition: partition.partition,
            inherited,
        }));
        Ok(Some(Question { call, token, follows_open, inherited }))
    }

    /// Handles the coordinator's answer to `call`, which this verifier [has asked](Self::has_asked).
    pub(super) fn answered(&mut self, cx: &mut Context<'_>, call: u64, answer: RoutedAnswer) -> Verification {
        let Some((batch, question)) = self.pending.remove(&call) else { unreachable!("call {call} is no question") };
        let partition = batch.append.partition;
        let error = match answer {
            // The previous transaction's marker has voided the token, and a new token needs a new question.
            RoutedAnswer::Done if question.follows_open && !has_earlier_open(cx, &batch) => {
                return self.verify(cx, batch);
            }
            RoutedAnswer::Done => {
                if let Some(inherited) = question.inherited {
                    cx.connection.confirmed.add(partition, inherited);
                }
                return Verification::Passed(batch, Some(question.token));
            }
            // A follower may merely be behind the marker, and the client has to look for the leader.
            RoutedAnswer::Failed(_) if question.inherited.is_some() && !is_leader(cx, partition) => {
                return Verification::Failed(batch.append, ErrorCode::NotLeaderOrFollower.into());
            }
            RoutedAnswer::Failed(error) => error,
            RoutedAnswer::TopicDeleted | RoutedAnswer::Data(_) => ErrorCode::CoordinatorNotAvailable,
        };
        let why =
            format!("the transaction coordinator has not confirmed that the partition is in the transaction: {error}");
        Verification::Failed(batch.append, Refusal::explained(client_code(error, cx.version), why))
    }
}

fn is_leader(cx: &Context<'_>, partition: TopicPartition) -> bool {
    cx.directory.partition(&partition).is_some_and(|view| view.leader_epoch().is_some())
}

/// Whether the partition has an open transaction of the batch's producer from an earlier epoch.
fn has_earlier_open(cx: &Context<'_>, batch: &CheckedBatch) -> bool {
    let header = batch.batches.header();
    let view = cx.directory.partition(&batch.append.partition);
    let open = view.and_then(|view| view.log.open_transaction(header.producer_id));
    open.is_some_and(|open| open.producer.epoch < header.producer_epoch)
}

/// Translates the coordinator's error into one that a client of this Produce version handles.
const fn client_code(error: ErrorCode, version: i16) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::ConcurrentTransactions if version >= IMPLICIT_ADD_FROM => error,
        // Clients do not expect a coordinator's errors in a Produce response, and some treat them as fatal. All of them
        // retry after `NOT_ENOUGH_REPLICAS`.
        ErrorCode::ConcurrentTransactions
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::NetworkException
        | ErrorCode::RequestTimedOut
        | ErrorCode::ThrottlingQuotaExceeded => ErrorCode::NotEnoughReplicas,
        _ => error,
    }
}
