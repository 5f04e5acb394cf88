//! A produce request from the checks of its batches to its response.
//!
//! Each batch passes these stages by itself. It can wait in each of them, and each can refuse it:
//!
//! ```text
//! check the records -> validate them, if the topic asks for it -> verify the transaction -> append in the replica
//! ```
//!
//! The response is sent when every partition has its result. If the partitions that this broker does not lead are
//! electing leaders, it first waits for these. It can then name them, which saves the client requests and back-offs.

use std::task::Poll;
use std::time::Duration;

use kafka_protocol::messages::TopicName;
use millrace_mutation::mutation;
use millrace_protocol::{BatchError, ValidBatches};
use millrace_replica::{Acks, PartitionOp};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant, Offset, TopicPartition, VerificationToken};
use uuid::Uuid;

use super::append::{Append, CheckedBatch, Receipt};
use super::checks::{Checks, UncheckedBatch};
use super::respond::{EntryId, PartitionResult, ResponseDraft};
use super::verify::{Verification, Verifier};
use crate::api::access::Resource;
use crate::api::elections::ElectionWait;
use crate::api::{Context, Event, Overlap, Progress, Step, Waiting};
use crate::call::Answer;
use crate::policy::{self, Decided, Policy, Refusal, Validation, ValidationStep};
use crate::wire::WireError;

/// A client gets no response with acks 0, so only a closed connection can tell it of a failure. Kafka does the same.
const SILENT_FAILURE: &str = "a produce request with acks 0 failed";

/// The replica may have appended such a batch already, so no error code would be true.
const REVOKED: &str = "a waiting produce request has lost its permission";

/// The time between two checks of the permissions while a replica keeps a batch waiting.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The memory for one partition of a request, until it is answered.
const PARTITION_BYTES: usize = 600;

/// A produce request that collects the results of its partitions.
pub(super) struct PendingProduce {
    checks: Checks,
    validation: Validation<Append>,
    /// The token of the call that `validation` waits for.
    validation_call: Option<u64>,
    verifier: Verifier,
    /// The batches that have gone to their replicas, in ascending order of their tokens.
    sent: Vec<SentBatch>,
    response: ResponseDraft,
    /// Set while the response is complete, and waits only for elections.
    election: Option<ElectionWait>,
    /// Whether the client gets no response (acks 0).
    is_silent: bool,
    /// Whether the step that has checked the permissions is over.
    has_waited: bool,
    /// When the permissions are checked again, if replicas may keep batches waiting.
    recheck_at: Option<Instant>,
    /// The bytes of the partitions' state, here and in their replicas, and of batches that were compressed anew.
    memory: usize,
}

/// A call that has taken a batch to its replica.
struct SentBatch {
    token: u64,
    sent_at: Instant,
    append: Append,
    /// Whether the batch has asked the replica to let it wait for its turn.
    may_wait: bool,
}

impl SentBatch {
    /// Returns the token and the partition by which the call is cancelled.
    const fn call(&self) -> (u64, TopicPartition) {
        (self.token, self.append.partition)
    }
}

/// The first step, in which the handler adds the partitions of the request.
impl PendingProduce {
    pub(super) fn new(is_silent: bool, transactional_id: Option<&str>) -> Self {
        Self {
            checks: Checks::default(),
            validation: Validation::new(),
            validation_call: None,
            verifier: Verifier::new(transactional_id),
            sent: Vec::new(),
            response: ResponseDraft::default(),
            election: None,
            is_silent,
            has_waited: false,
            recheck_at: None,
            memory: 0,
        }
    }

    /// Adds a topic, with the name or id from the request. Partitions added afterwards belong to it.
    pub(super) fn add_topic(&mut self, name: TopicName, id: Uuid, partitions: usize) {
        self.response.add_topic(name, id, partitions);
        self.sent.reserve(partitions);
    }

    /// Adds a partition, for whose result the response waits.
    pub(super) fn add_partition(&mut self, number: i32) -> EntryId {
        self.memory += PARTITION_BYTES;
        self.response.add_partition(number)
    }

    /// Ends the first step, after all partitions were added.
    pub(super) fn begin(mut self, cx: &mut Context<'_>) -> Result<Step, WireError> {
        self.has_waited = true;
        self.checks.end_step(cx);
        let progress = self.finish_if_complete(cx)?;
        Ok(Step::first(progress, self))
    }
}

/// The stages of one batch, in their order.
impl PendingProduce {
    /// Checks the records of `batch`, now or later.
    pub(super) fn check(&mut self, cx: &mut Context<'_>, batch: UncheckedBatch) {
        match self.checks.add(cx, batch) {
            Some((append, Ok(batches))) => self.validate(cx, append, batches),
            Some((append, Err(error))) => self.refuse_invalid(cx, append, &error),
            None => {}
        }
    }

    /// Has the records validated, if their topic asks for it.
    fn validate(&mut self, cx: &mut Context<'_>, append: Append, batches: ValidBatches) {
        self.memory += batches.added_memory();
        match self.validation.add(append, append.partition.topic, batches, &mut self.memory) {
            Some((append, batches)) => self.verify(cx, CheckedBatch { append, batches }),
            None => self.continue_validation(cx),
        }
    }

    fn continue_validation(&mut self, cx: &mut Context<'_>) {
        let image = cx.image();
        while let Some(step) = self.validation.next(cx.client(), &image) {
            match step {
                ValidationStep::Decided(decided) => self.validated(cx, decided),
                ValidationStep::Ask(call) => self.validation_call = Some(cx.call_service(call)),
            }
        }
    }

    fn validated(&mut self, cx: &mut Context<'_>, decided: Decided<Append>) {
        match decided {
            (append, Ok(batches)) => self.verify(cx, CheckedBatch { append, batches }),
            (append, Err(refusal)) => self.refuse(cx, append, refusal),
        }
    }

    /// Asks the coordinator, if the batch begins a transaction.
    fn verify(&mut self, cx: &mut Context<'_>, batch: CheckedBatch) {
        let verification = self.verifier.verify(cx, batch);
        self.verified(cx, verification);
    }

    fn verified(&mut self, cx: &mut Context<'_>, verification: Verification) {
        match verification {
            Verification::Passed(batch, token) => self.send(cx, batch, token),
            Verification::Failed(append, refusal) => self.refuse(cx, append, refusal),
            Verification::Pending => {}
        }
    }

    /// Sends a batch to its replica, unless the client has lost its permission since the first step.
    fn send(&mut self, cx: &mut Context<'_>, batch: CheckedBatch, token: Option<VerificationToken>) {
        let CheckedBatch { append, mut batches } = batch;
        if self.has_waited
            && let Err(error) = self.confirm_permission(cx, append.partition)
        {
            return self.refuse(cx, append, error.into());
        }
        let may_wait = policy::may_wait_in_replica(&batches);
        if (may_wait || append.awaits_election) && can_lose_permission(cx) {
            self.recheck_at = Some(cx.now.instant.after(RECHECK_INTERVAL));
        }
        batches.set_pipelined(append.is_pipelined);
        let Append { partition, acks, deadline, base_offset, .. } = append;
        let call =
            cx.call_partition(partition, PartitionOp::Produce { batches, token, at: base_offset, acks, deadline });
        self.sent.push(SentBatch { token: call, sent_at: cx.now.instant, append, may_wait });
    }

    /// Ends a batch with its `result`.
    pub(super) fn conclude(
        &mut self,
        cx: &mut Context<'_>,
        receipt: Receipt,
        partition: TopicPartition,
        result: PartitionResult,
    ) {
        if result.error() == ErrorCode::NotLeaderOrFollower {
            self.response.redirect(receipt.entry, partition);
        }
        self.record(cx, receipt, result);
    }

    /// Ends a batch whose topic is unknown, or closed to the client.
    pub(super) fn refuse_topic(&mut self, cx: &mut Context<'_>, receipt: Receipt, error: ErrorCode) {
        self.record(cx, receipt, error.into());
    }

    fn refuse(&mut self, cx: &mut Context<'_>, append: Append, refusal: Refusal) {
        self.conclude(cx, append.receipt, append.partition, refusal.into());
    }

    fn refuse_invalid(&mut self, cx: &mut Context<'_>, append: Append, error: &BatchError) {
        let image = cx.directory.image();
        let refusal = match Policy::of_partition(&image, append.partition) {
            Some(policy) => policy.explain(error),
            None => error.into(),
        };
        self.refuse(cx, append, refusal);
    }

    fn record(&mut self, cx: &mut Context<'_>, receipt: Receipt, result: PartitionResult) {
        if let Some(id) = receipt.batch_id {
            cx.connection.last_batches.answer(id, result.error());
        }
        self.response.fill(cx.version, receipt.entry, result);
    }
}

/// The events that end a wait in one of the stages.
impl PendingProduce {
    /// Checks the batches that earlier steps have left.
    fn continued(&mut self, cx: &mut Context<'_>) {
        self.checks.begin_step(cx);
        while let Some(batch) = self.checks.next_deferred(cx) {
            self.check(cx, batch);
        }
        self.checks.end_step(cx);
    }

    fn checked_by_worker(&mut self, cx: &mut Context<'_>, checked: Result<ValidBatches, BatchError>) {
        let append = self.checks.take_from_worker(cx);
        let batches = match checked {
            Ok(batches) => batches,
            Err(error) => return self.refuse_invalid(cx, append, &error),
        };
        let image = cx.directory.image();
        if let Some(policy) = Policy::of_partition(&image, append.partition)
            && let Err(refusal) = policy.admit_corrected(cx.client(), append.partition, batches.header())
        {
            return self.refuse(cx, append, refusal);
        }
        self.validate(cx, append, batches);
    }

    /// Handles the answer of a service, of a coordinator or of a replica.
    fn answered(&mut self, cx: &mut Context<'_>, token: u64, answer: Answer) {
        if self.validation_call == Some(token) {
            self.validation_call = None;
            for decided in self.validation.answered(cx.client(), &cx.image(), &answer.routed()) {
                self.validated(cx, decided);
            }
            self.continue_validation(cx);
        } else if self.verifier.has_asked(token) {
            let verification = self.verifier.answered(cx, token, answer.routed());
            self.verified(cx, verification);
        } else {
            let Ok(at) = self.sent.binary_search_by_key(&token, |batch| batch.token) else {
                unreachable!("the request has made no call {token}")
            };
            let Append { receipt, partition, .. } = self.sent[at].append;
            self.conclude(cx, receipt, partition, PartitionResult::of(answer));
        }
    }
}

/// The permissions of a request that waits (security S14).
impl PendingProduce {
    /// Checks that the client may still write to `partition`.
    fn confirm_permission(&self, cx: &mut Context<'_>, partition: TopicPartition) -> Result<(), ErrorCode> {
        if let Some(id) = self.verifier.transactional_id() {
            cx.confirm(Operation::Write, Resource::TransactionalId(id))?;
        }
        match cx.image().topic_by_id(partition.topic) {
            Some(topic) => cx.confirm(Operation::Write, Resource::Topic(&topic.name)),
            // The topic has been deleted, so its replica refuses the batch.
            None => Ok(()),
        }
    }

    /// Takes the batches that have lost their permission back from their replicas. Returns whether there are any.
    fn withdraw_revoked(&self, cx: &mut Context<'_>) -> bool {
        let mut is_revoked = false;
        for batch in &self.sent {
            if self.confirm_permission(cx, batch.append.partition).is_err() {
                cx.out.cancelled.push(batch.call());
                is_revoked = true;
            }
        }
        is_revoked
    }

    fn recheck_permissions(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        self.recheck_at = Some(cx.now.instant.after(RECHECK_INTERVAL));
        if self.withdraw_revoked(cx) { Poll::Ready(Step::Close(REVOKED)) } else { Poll::Pending }
    }
}

/// Whether an ACL or a login can end the client's right to write. The HTTP interface checks its own clients.
fn can_lose_permission(cx: &Context<'_>) -> bool {
    !cx.connection.origin.is_local && (cx.viewer().is_some() || !cx.connection.principal.is_anonymous())
}

/// The end of the request.
impl PendingProduce {
    fn finish_if_complete(&mut self, cx: &mut Context<'_>) -> Progress {
        if !self.response.is_complete() {
            return Ok(Poll::Pending);
        }
        debug_assert!(!self.holds_records(), "a batch with a result is in no stage");
        if self.recheck_at.is_some() && self.withdraw_revoked(cx) {
            return Ok(Poll::Ready(Step::Close(REVOKED)));
        }
        if self.is_silent {
            let step = if self.response.has_error() { Step::Close(SILENT_FAILURE) } else { Step::Silent };
            return Ok(Poll::Ready(step));
        }
        self.election = ElectionWait::for_leaders(cx, self.response.led_elsewhere());
        if self.election.is_some() { Ok(Poll::Pending) } else { self.reply(cx) }
    }

    fn reply(&mut self, cx: &Context<'_>) -> Progress {
        self.withdraw_stale_acknowledgements(cx);
        self.response.finish(cx).map(Poll::Ready)
    }

    /// Takes back the acknowledgements that a replica has given by itself before the process stood still for long. The
    /// other brokers may have elected leaders without these records (rule R29).
    #[mutation(SendAnswerFromBeforeStall)]
    fn withdraw_stale_acknowledgements(&mut self, cx: &Context<'_>) {
        for SentBatch { sent_at, append, .. } in &self.sent {
            if append.acks == Acks::Leader
                && cx.directory.presence().has_outlasted_sessions(*sent_at, cx.now.instant)
                && let Some(base_offset) = self.response.acknowledged(append.receipt.entry)
                && !is_committed_here(cx, append.partition, base_offset)
            {
                self.response.withdraw(cx.version, append.receipt.entry, ErrorCode::RequestTimedOut);
            }
        }
    }

    /// Whether a batch has not gone to its replica yet. Later Produce requests must then wait, to keep the order.
    fn holds_records(&self) -> bool {
        self.checks.is_waiting() || self.validation.is_waiting() || self.verifier.is_waiting()
    }
}

/// Whether this broker leads `partition`, and its high watermark has passed `offset`.
fn is_committed_here(cx: &Context<'_>, partition: TopicPartition, offset: Offset) -> bool {
    let view = cx.directory.partition(&partition);
    view.is_some_and(|view| view.leader_epoch().is_some() && offset < view.log.high_watermark())
}

impl Waiting for PendingProduce {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        if let Some(election) = &mut self.election {
            let is_over = election.is_woken_by(&event) && !election.goes_on(cx);
            return if is_over { self.reply(cx) } else { Ok(Poll::Pending) };
        }
        match event {
            Event::Continued => self.continued(cx),
            Event::Checked(checked) => self.checked_by_worker(cx, checked),
            Event::Answer { token, answer } => self.answered(cx, token, answer),
            Event::Expired => return Ok(self.recheck_permissions(cx)),
            Event::Advanced(_) | Event::Warmed(_) | Event::Downloaded => return Ok(Poll::Pending),
        }
        self.finish_if_complete(cx)
    }

    fn deadline(&self) -> Instant {
        match &self.election {
            Some(election) => election.deadline(),
            None => self.recheck_at.unwrap_or(Instant::NEVER),
        }
    }

    fn overlap(&self) -> Overlap {
        match self.election {
            Some(_) => Overlap::All,
            None if self.holds_records() => Overlap::None,
            None => Overlap::Produces,
        }
    }

    fn memory(&self) -> usize {
        self.memory
    }

    fn revocable_calls(&self) -> Option<Vec<(u64, TopicPartition)>> {
        if self.recheck_at.is_none() && !self.holds_records() {
            return None;
        }
        let waiting = self.sent.iter().filter(|batch| batch.may_wait || batch.append.awaits_election);
        Some(waiting.map(SentBatch::call).collect())
    }

    fn hurry(&mut self, now: Instant) {
        if let Some(election) = &mut self.election {
            election.hurry(now);
        }
    }

    /// A batch that waits for its turn must not get it when its client is gone, or others would wait for nobody.
    fn abandon(&mut self, cx: &mut Context<'_>) {
        cx.out.cancelled.extend(self.sent.iter().filter(|batch| batch.may_wait).map(SentBatch::call));
    }
}
