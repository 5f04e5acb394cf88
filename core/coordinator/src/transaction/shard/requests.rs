//! Serves the requests that change a transactional id.
//!
//! The first FindCoordinator request creates `__transaction_state`. Until an upgrade is finalized, producers get a
//! fatal error instead.
//!
//! A request for the next transaction that comes before the Complete record waits up to 1 s in the coordinator before
//! it gets CONCURRENT_TRANSACTIONS. The markers usually take less time than the client would pause before a retry.
//!
//! A request beyond a limit gets these errors:
//!
//! - A timeout above `transaction.max.timeout.ms`: INVALID_TRANSACTION_TIMEOUT.
//! - No room for the owner in the pools `transactions` and `open_transactions`: COORDINATOR_NOT_AVAILABLE.
//! - More partitions in a transaction than fit into the topic's `max.message.bytes`: UNKNOWN_SERVER_ERROR.
//! - More than 1,024 waiting requests of one id: CONCURRENT_TRANSACTIONS.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{ErrorCode, InheritedTransaction, Now, Producer, TransactionFlow, TransactionOutcome};

use super::{ParkedRequest, TransactionShard};
use crate::connections::is_superseded;
use crate::record::MAX_STRING_BYTES;
use crate::transaction::request::{AddPartitions, EndTransaction, InitProducer, TransactionRequest};
use crate::transaction::response::TransactionResponse;
use crate::transaction::series::job_of;
use crate::transaction::state::TransactionState::{Complete, Empty, Ongoing, Prepare};
use crate::transaction::stored::TransactionMetadata;
use crate::transaction::{Out, record};

/// How long a request waits for the markers of the previous transaction before it gets `CONCURRENT_TRANSACTIONS`.
/// Markers usually take a few milliseconds, which is less than a client would pause before its retry.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Room comes back when transactions end and ids expire, so the error is one that clients retry.
const NO_ROOM: ErrorCode = ErrorCode::CoordinatorNotAvailable;

/// All owners write to this topic. A marker with an unproven producer id could decide the offsets of another one.
pub(super) const SHARED_TOPIC: &str = "__consumer_offsets";

/// The response to a request, or `None` if the request has to wait for the markers of a previous transaction.
type Served = Result<Option<TransactionResponse>, ErrorCode>;

impl TransactionShard {
    /// Handles a request. Its reply carries `token`, and is in `out` or in a later outcome.
    pub fn handle(&mut self, now: Now, token: u64, request: TransactionRequest, out: &mut Out) {
        self.serve(now, ParkedRequest { token, until: now.instant.after(MAX_WAIT), request }, out);
    }

    /// Answers a new or a parked request, or parks it.
    pub(super) fn serve(&mut self, now: Now, waiting: ParkedRequest, out: &mut Out) {
        let token = waiting.token;
        if self.awaits_promotion(now, &waiting.request, out) {
            return out.reply(token, TransactionResponse::Failed(ErrorCode::ConcurrentTransactions));
        }
        let (id, served) = match &waiting.request {
            TransactionRequest::Init(init) => (&init.id, self.init(now, init, out)),
            TransactionRequest::Add(add) => (&add.id, self.add(now, add, out)),
            TransactionRequest::End(end) => (&end.id, self.end(now, end, out)),
            TransactionRequest::Verify(add) => (&add.id, self.verify(add).map(Some)),
            TransactionRequest::Continue(add, open) => (&add.id, self.continue_inherited(now, add, open, out)),
            TransactionRequest::Find { producer, partition, inherited } => {
                return out.reply(token, self.find(*producer, partition, inherited.as_ref()));
            }
            TransactionRequest::Import(import) => {
                let response = self.import(now, import, out);
                return out.reply(token, response);
            }
            TransactionRequest::Pause(time) => return out.reply(token, self.pause(now, *time)),
            TransactionRequest::Describe(id) => return out.reply(token, self.describe(id)),
            TransactionRequest::List(filter) => return out.reply(token, self.list(now, filter)),
        };
        // A folded id has no memory of its own.
        if !self.entries.contains_key(id) {
            self.connections.remove(id);
        }
        match served {
            Ok(Some(response)) => out.reply(token, response),
            Ok(None) => self.park(Arc::clone(id), waiting, out),
            Err(error) => out.reply(token, TransactionResponse::Failed(error)),
        }
    }

    fn init(&mut self, now: Now, init: &InitProducer, out: &mut Out) -> Served {
        if init.id.is_empty() || init.id.len() > MAX_STRING_BYTES {
            return Err(ErrorCode::InvalidRequest);
        }
        if !u128::try_from(init.timeout_ms).is_ok_and(|ms| (1..=self.config.max_timeout.as_millis()).contains(&ms)) {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        self.shrink_series(now, &init.id, out);
        let entry = self.state_of(&init.id, init.current, false).map(Cow::into_owned);
        if let Some(stored) = &entry {
            // An import only guesses the previous epoch, which may be that of a fenced producer.
            let is_repeated = init.current.is_some() && init.current == stored.previous && stored.read.is_none();
            if !is_repeated && init.current.is_some_and(|current| stored.check(current).is_err()) {
                return Err(ErrorCode::ProducerFenced);
            }
            match stored.state {
                Empty if is_repeated => return Ok(Some(TransactionResponse::Producer(stored.producer))),
                Empty | Complete(_) => {}
                Prepare(_) => return Ok(None),
                Ongoing => {
                    let abort = stored.prepared(TransactionOutcome::Abort, stored.flow);
                    // A client that aborts its own transaction must still be recognized when the abort is complete.
                    let abort =
                        if init.current.is_some() { abort.with_next_epoch(&*self.ids)? } else { abort.fenced() };
                    self.write(now, &init.id, abort, out);
                    return Ok(None);
                }
            }
        }
        let entry = entry
            .map(|last| TransactionMetadata { is_unproven: last.is_unproven || self.may_be_overtaken(&last), ..last });
        let next = TransactionMetadata::initialized(entry.as_ref(), init.current, init.timeout_ms, &*self.ids)?;
        self.check_record_size(&init.id, &next)?;
        self.admit(&init.id, &next, &init.client).map_err(|_| NO_ROOM)?;
        let producer = next.producer;
        self.write(now, &init.id, next, out);
        Ok(Some(TransactionResponse::Producer(producer)))
    }

    /// Returns the state of `id`, if `producer` is its current producer.
    fn current(
        &self,
        id: &str,
        producer: Producer,
        is_commit: bool,
    ) -> Result<Cow<'_, TransactionMetadata>, ErrorCode> {
        if id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        let stored = self.state_of(id, Some(producer), is_commit).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        // An id that leaves a fold forgets its producer id. Flink passes over a fenced commit, but fails on others.
        if producer.epoch < stored.client().epoch && job_of(id).is_some() {
            return Err(ErrorCode::ProducerFenced);
        }
        stored.check(producer).map(|()| stored)
    }

    fn add(&mut self, now: Now, add: &AddPartitions, out: &mut Out) -> Served {
        self.current(&add.id, add.producer, false)?;
        if let Some(connection) = add.connection
            && is_superseded(&mut self.connections, Arc::clone(&add.id), add.producer, connection)
        {
            return Ok(Some(TransactionResponse::Superseded));
        }
        let stored = self.current(&add.id, add.producer, false)?;
        if matches!(stored.state, Prepare(_)) {
            return Ok(None);
        }
        if !add.partitions.iter().all(|partition| stored.partitions.contains(partition)) {
            if add.partitions.iter().any(|(topic, _)| topic.len() > MAX_STRING_BYTES) {
                return Err(ErrorCode::InvalidRequest);
            }
            // After refused offsets, librdkafka only aborts. It asks for a new producer id after refused partitions.
            let has_aborted = stored.state == Complete(TransactionOutcome::Abort);
            if stored.is_unproven && (has_aborted || add.partitions.iter().any(|(topic, _)| &**topic == SHARED_TOPIC)) {
                // The client aborts, and so gets a new producer id.
                let is_new = add.flow == TransactionFlow::V2;
                return Err(if is_new { ErrorCode::TransactionAbortable } else { ErrorCode::UnknownProducerId });
            }
            let next = stored.with_partitions(&add.partitions, add.flow, now.wall);
            self.check_record_size(&add.id, &next)?;
            self.check_growth(&add.id, &stored, &next).map_err(|_| NO_ROOM)?;
            self.write(now, &add.id, next, out);
        }
        Ok(Some(TransactionResponse::Done))
    }

    fn verify(&self, add: &AddPartitions) -> Result<TransactionResponse, ErrorCode> {
        let stored = self.current(&add.id, add.producer, false)?;
        let is_open = stored.state == Ongoing && add.partitions.iter().all(|one| stored.partitions.contains(one));
        if is_open { Ok(TransactionResponse::Done) } else { Err(ErrorCode::TransactionAbortable) }
    }

    /// Refuses a batch that would join an earlier transaction, whose marker the partition has lost. One marker would
    /// then decide both (transactions T15).
    fn continue_inherited(
        &mut self,
        now: Now,
        add: &AddPartitions,
        open: &InheritedTransaction,
        out: &mut Out,
    ) -> Served {
        self.current(&add.id, add.producer, false)?;
        if add.partitions.iter().any(|one| self.histories.of_lost(&(add.producer.id, one.clone()), open).is_some()) {
            return Err(ErrorCode::ConcurrentTransactions);
        }
        match add.flow {
            TransactionFlow::V1 => self.verify(add).map(Some),
            TransactionFlow::V2 => self.add(now, add, out),
        }
    }

    /// Ends a transaction by the flow of the request. The client resets its sequence numbers exactly if it uses the new
    /// flow, so the epoch must rise in just that case.
    fn end(&mut self, now: Now, end: &EndTransaction, out: &mut Out) -> Served {
        let is_commit = end.outcome == TransactionOutcome::Commit;
        let next = match end.flow {
            TransactionFlow::V1 => {
                self.current(&end.id, end.producer, is_commit)?;
                if is_superseded(&mut self.connections, Arc::clone(&end.id), end.producer, end.connection) {
                    return Ok(Some(TransactionResponse::Superseded));
                }
                let stored = self.current(&end.id, end.producer, is_commit)?;
                match stored.state {
                    Ongoing => stored.prepared(end.outcome, end.flow),
                    Prepare(outcome) | Complete(outcome) if outcome == end.outcome => {
                        return Ok(Some(TransactionResponse::Producer(end.producer)));
                    }
                    Empty | Prepare(_) | Complete(_) => return Err(ErrorCode::InvalidTxnState),
                }
            }
            TransactionFlow::V2 => {
                let known = self.state_of(&end.id, Some(end.producer), is_commit);
                if let Some(answer) = known.and_then(|stored| late_end(&stored, end)) {
                    return answer.map(|producer| Some(TransactionResponse::Producer(producer)));
                }
                let stored = self.current(&end.id, end.producer, is_commit)?;
                match (stored.state, end.outcome) {
                    (Prepare(_), _) => return Ok(None),
                    (Empty | Complete(_), TransactionOutcome::Commit) => return Err(ErrorCode::InvalidTxnState),
                    // A client cannot know whether a failed write has begun a transaction, so it may abort without one.
                    // The new epoch fences that write if it is still on its way.
                    (Empty | Complete(_), TransactionOutcome::Abort) => {
                        let abort = TransactionMetadata { started: now.wall, ..stored.prepared(end.outcome, end.flow) };
                        abort.with_next_epoch(&*self.ids)?
                    }
                    (Ongoing, _) => stored.prepared(end.outcome, end.flow).with_next_epoch(&*self.ids)?,
                }
            }
        };
        self.check_known(&end.id, 0).map_err(|_| NO_ROOM)?;
        let producer = next.client();
        self.write(now, &end.id, next, out);
        Ok(Some(TransactionResponse::Producer(producer)))
    }

    /// Changes the limit of a record's size, key and value together.
    pub fn set_max_record_bytes(&mut self, bytes: usize) {
        self.config.max_record_bytes = bytes;
    }

    /// Checks that the state `next` of `id` fits into a record.
    fn check_record_size(&self, id: &str, next: &TransactionMetadata) -> Result<(), ErrorCode> {
        if record::max_size(id, next) > self.config.max_record_bytes {
            tracing::warn!(id, "a transaction has too many partitions for max.message.bytes of __transaction_state");
            return Err(ErrorCode::UnknownServerError);
        }
        Ok(())
    }
}

/// Answers a request of the new flow whose transaction has ended already, by an earlier request or by its timeout.
fn late_end(stored: &TransactionMetadata, end: &EndTransaction) -> Option<Result<Producer, ErrorCode>> {
    let (Prepare(outcome) | Complete(outcome)) = stored.state else { return None };
    let next = stored.client();
    // A timeout in the old flow may have taken the highest epoch, which no client gets (transactions T7).
    if stored.previous != Some(end.producer) || next.epoch == i16::MAX {
        return None;
    }
    if outcome == end.outcome {
        return Some(Ok(next));
    }
    // An import only guesses the previous epoch, which may be that of a fenced producer.
    stored.read.is_none().then_some(Err(ErrorCode::InvalidTxnState))
}
