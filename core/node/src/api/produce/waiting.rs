//! A produce request that waits for its partitions.

use std::collections::VecDeque;
use std::task::Poll;
use std::time::Duration;

use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{ProduceResponse, TopicName};
use millrace_mutation::mutation;
use millrace_protocol::{BatchError, CheckJob, ValidBatches};
use millrace_replica::{Acks, PartitionOp};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant, TopicPartition};
use uuid::Uuid;

use super::append::{Append, ResponseIndex};
use super::respond::{self, PartitionResult};
use super::verify::{Admission, Batch, Verifier};
use crate::api::access::Resource;
use crate::api::elections::Wait;
use crate::api::leaders::Leaders;
use crate::api::step::STEP_BYTES;
use crate::api::{Context, Event, Overlap, Progress, Step, Waiting};
use crate::call::Answer;
use crate::policy::{self, Decided, Policy, Validation, ValidationStep};
use crate::wire::WireError;

/// The reason given for closing the connection when a produce with acks 0 fails. The client gets no response, so it
/// cannot learn of the failure in any other way. Kafka does the same.
const CLOSING: &str = "a produce request with acks 0 failed";

/// The replica may have appended such a batch already, so no error code would be true.
const REVOKED: &str = "a waiting produce request has lost its permission";

/// The time between two checks of the permissions while a replica keeps a batch waiting.
const RECHECK: Duration = Duration::from_millis(100);

/// The memory for one partition of a request, until it is answered.
const PARTITION_BYTES: usize = 600;

/// A call to a replica, and the response entry that its answer fills in.
struct Slot {
    token: u64,
    sent: Instant,
    append: Append,
    response_index: ResponseIndex,
    /// Whether the batch may wait for the deletion of a key.
    may_wait: bool,
}

/// A produce request that collects the results of its partitions.
pub(super) struct PendingProduce {
    response: ProduceResponse,
    /// The partitions that this broker does not lead.
    led_elsewhere: Vec<(TopicPartition, ResponseIndex)>,
    /// Set while the request waits only for the partitions in `led_elsewhere` to elect leaders. The response can then
    /// name the new leaders, which saves the client further requests and retry backoffs.
    wait: Option<Wait>,
    /// Whether the client gets no response (acks 0).
    silent: bool,
    failed: bool,
    /// The calls to replicas, in ascending token order.
    slots: Vec<Slot>,
    /// Batches queued for validation on a worker thread. They are validated one at a time, so that a connection
    /// occupies at most one worker thread.
    slow: VecDeque<(Append, ResponseIndex, CheckJob)>,
    /// The append whose batch a worker thread is validating.
    checking: Option<(Append, ResponseIndex)>,
    /// The bytes that this step has validated.
    step_bytes: usize,
    /// The batches that are left to later steps, with their sizes.
    later: VecDeque<(Append, ResponseIndex, CheckJob, usize)>,
    validation: Validation<(Append, ResponseIndex)>,
    /// The token of the call that `validation` waits for.
    validation_call: Option<u64>,
    verifier: Verifier,
    /// Whether the step that has checked the permissions is over.
    has_waited: bool,
    /// When the batches that wait in their replicas are checked again.
    recheck: Instant,
    /// The number of partitions without a result.
    left: usize,
    /// The number of invalid records that the response names.
    named: usize,
    /// The bytes of the partitions' state, here and in their replicas, and of batches that were compressed anew.
    memory: usize,
}

impl PendingProduce {
    pub(super) fn new(silent: bool, verifier: Verifier) -> Self {
        Self {
            response: ProduceResponse::default(),
            led_elsewhere: Vec::new(),
            wait: None,
            silent,
            failed: false,
            slots: Vec::new(),
            slow: VecDeque::new(),
            checking: None,
            step_bytes: 0,
            later: VecDeque::new(),
            validation: Validation::new(),
            validation_call: None,
            verifier,
            has_waited: false,
            recheck: Instant::NEVER,
            left: 0,
            named: 0,
            memory: 0,
        }
    }

    /// Starts a new topic in the response, with the name or id from the request. Partitions added afterwards belong to
    /// this topic.
    pub(super) fn topic(&mut self, name: TopicName, id: Uuid, partitions: usize) {
        let topic = TopicProduceResponse::default().with_name(name).with_topic_id(id);
        self.response.responses.push(topic.with_partition_responses(Vec::with_capacity(partitions)));
        self.slots.reserve(partitions);
    }

    /// Validates a partition's records and sends them to its replica. If validation is expensive, queues them for a
    /// worker thread instead. Records beyond the bytes of one step wait for another.
    pub(super) fn take(&mut self, cx: &mut Context<'_>, append: Append, check: CheckJob, size: usize) {
        let number = append.partition.partition;
        let response_index = self.push(PartitionProduceResponse::default().with_index(number));
        self.left += 1;
        if self.step_bytes + cx.out.scan_cost >= STEP_BYTES {
            self.later.push_back((append, response_index, check, size));
            cx.out.continues = true;
        } else {
            self.check_now(cx, append, response_index, check, size);
        }
    }

    fn check_now(
        &mut self,
        cx: &mut Context<'_>,
        append: Append,
        response_index: ResponseIndex,
        mut check: CheckJob,
        size: usize,
    ) {
        if check.is_slow() {
            cx.out.scan_cost += check.begin();
            if check.is_slow() {
                return self.slow.push_back((append, response_index, check));
            }
        }
        self.step_bytes += size;
        match check.run() {
            Ok(batches) => self.admit(cx, Batch { append, response_index, batches }),
            Err(error) => {
                let result = invalid(cx, append.partition, &error);
                self.conclude(cx, append, response_index, result);
            }
        }
    }

    /// Passes a well-formed batch on, to its validation if its topic has one.
    fn admit(&mut self, cx: &mut Context<'_>, Batch { append, response_index, batches }: Batch) {
        self.memory += batches.added_memory();
        match self.validation.add((append, response_index), append.partition.topic, batches, &mut self.memory) {
            Some((item, batches)) => self.decide(cx, (item, Ok(batches))),
            None => self.validate(cx),
        }
    }

    fn validate(&mut self, cx: &mut Context<'_>) {
        let image = cx.image();
        while let Some(step) = self.validation.next(cx.client(), &image) {
            match step {
                ValidationStep::Decided(decided) => self.decide(cx, decided),
                ValidationStep::Ask(call) => self.validation_call = Some(cx.call_service(call)),
            }
        }
    }

    fn decide(&mut self, cx: &mut Context<'_>, decided: Decided<(Append, ResponseIndex)>) {
        match decided {
            ((append, response_index), Ok(batches)) => {
                let admission = self.verifier.admit(cx, Batch { append, response_index, batches });
                self.proceed(cx, admission);
            }
            ((append, response_index), Err(refusal)) => self.conclude(cx, append, response_index, refusal.into()),
        }
    }

    /// Sends a batch to its replica or stores its refusal, unless it waits for the transaction coordinator.
    fn proceed(&mut self, cx: &mut Context<'_>, admission: Admission) {
        match admission {
            Admission::Send(Batch { append, response_index, mut batches }, token) => {
                let Append { partition, acks, deadline, at, .. } = append;
                if self.has_waited
                    && let Err(refusal) = self.confirm(cx, partition)
                {
                    return self.conclude(cx, append, response_index, PartitionResult::refused(refusal));
                }
                batches.set_pipelined(append.is_pipelined);
                let may_wait = policy::may_wait_in_replica(&batches);
                // The HTTP interface checks the waits of its own clients.
                if (may_wait || append.awaits_election)
                    && !cx.connection.origin.is_local
                    && (cx.viewer().is_some() || !cx.connection.principal.is_anonymous())
                {
                    self.recheck = cx.now.instant.after(RECHECK);
                }
                let op = PartitionOp::Produce { batches, token, at, acks, deadline };
                let token = cx.call_partition(partition, op);
                self.slots.push(Slot { token, sent: cx.now.instant, append, response_index, may_wait });
            }
            Admission::Refuse(batch, result) => self.conclude(cx, batch.append, batch.response_index, result),
            Admission::Asked => {}
        }
    }

    /// Checks that the client may still write to `partition`.
    fn confirm(&self, cx: &mut Context<'_>, partition: TopicPartition) -> Result<(), ErrorCode> {
        if let Some(id) = &self.verifier.transactional_id {
            cx.confirm(Operation::Write, Resource::TransactionalId(id))?;
        }
        let image = cx.image();
        let Some(topic) = image.topic_by_id(partition.topic) else { return Ok(()) };
        cx.confirm(Operation::Write, Resource::Topic(&topic.name))
    }

    /// Takes the batches that have lost their permission back from their replicas. Returns whether there are any.
    fn withdraw_revoked(&self, cx: &mut Context<'_>) -> bool {
        let before = cx.out.cancelled.len();
        for slot in &self.slots {
            if self.confirm(cx, slot.append.partition).is_err() {
                cx.out.cancelled.push((slot.token, slot.append.partition));
            }
        }
        cx.out.cancelled.len() > before
    }

    /// Hands the next queued batch to a worker thread for validation, unless a validation is already running.
    fn check_next(&mut self, cx: &mut Context<'_>) {
        if self.checking.is_none()
            && let Some((append, response_index, job)) = self.slow.pop_front()
        {
            self.checking = Some((append, response_index));
            cx.check(job);
        }
    }

    /// Adds a partition whose result is already known.
    pub(super) fn record_result(&mut self, version: i16, number: i32, result: PartitionResult) {
        self.failed |= result.is_error();
        let led_elsewhere = result.led_elsewhere();
        let response = result.response(version, number, &mut self.named);
        let response_index = self.push(response);
        self.led_elsewhere.extend(led_elsewhere.map(|partition| (partition, response_index)));
    }

    fn push(&mut self, response: PartitionProduceResponse) -> ResponseIndex {
        self.memory += PARTITION_BYTES;
        let topic = self.response.responses.len().saturating_sub(1);
        let Some(responses) = self.response.responses.last_mut() else { return (topic, 0) };
        responses.partition_responses.push(response);
        (topic, responses.partition_responses.len() - 1)
    }

    /// Called once all partitions are added. Starts the first queued validation, if any. Then waits for the partitions
    /// that have no result yet, or finishes the request if all have one.
    pub(super) fn begin(mut self, cx: &mut Context<'_>) -> Result<Step, WireError> {
        self.has_waited = true;
        self.check_next(cx);
        if self.left > 0 {
            return Ok(Step::Wait(Box::new(self)));
        }
        Ok(Step::first(self.finish(cx)?, self))
    }

    /// Called once every partition has a result. Responds, unless acks is 0. If a partition that this broker does not
    /// lead is electing a leader, first waits for that election, so as to name the new leader.
    fn finish(&mut self, cx: &mut Context<'_>) -> Progress {
        if self.recheck != Instant::NEVER && self.withdraw_revoked(cx) {
            return Ok(Poll::Ready(Step::Close(REVOKED)));
        }
        if self.silent {
            return Ok(Poll::Ready(if self.failed { Step::Close(CLOSING) } else { Step::Silent }));
        }
        let led_elsewhere = self.led_elsewhere.iter().map(|(partition, _)| *partition).collect();
        self.wait = Wait::for_leaders(cx, led_elsewhere);
        if self.wait.is_some() { Ok(Poll::Pending) } else { self.reply(cx) }
    }

    /// Takes back the acknowledgements that a replica has given by itself before the process stood still for long. The
    /// other brokers may have elected leaders without these records (rule R29).
    #[mutation(SendAnswerFromBeforeStall)]
    fn withdraw_stale_answers(&mut self, cx: &Context<'_>) {
        let directory = cx.directory;
        for slot in self.slots.iter().filter(|slot| slot.append.acks == Acks::Leader) {
            if directory.presence().has_outlasted_sessions(slot.sent, cx.now.instant)
                && let Some(entry) = entry_of(&mut self.response, slot.response_index)
                && entry.error_code == 0
                && !directory
                    .partition(&slot.append.partition)
                    .is_some_and(|view| view.leader_epoch().is_some() && entry.base_offset < view.log.high_watermark())
            {
                let result = PartitionResult::refused(ErrorCode::RequestTimedOut);
                *entry = result.response(cx.version, entry.index, &mut self.named);
            }
        }
    }

    fn reply(&mut self, cx: &Context<'_>) -> Progress {
        self.withdraw_stale_answers(cx);
        let mut leaders = Leaders::default();
        for (partition, response_index) in std::mem::take(&mut self.led_elsewhere) {
            if let Some(entry) = entry_of(&mut self.response, response_index) {
                respond::add_leader(cx, partition, &mut leaders, entry);
            }
        }
        respond::add_endpoints(cx, &leaders, &mut self.response);
        cx.reply(&self.response).map(Poll::Ready)
    }

    /// Resumes the request after an awaited election ends or times out.
    fn go_on(&mut self, cx: &mut Context<'_>) -> Progress {
        let goes_on = self.wait.as_mut().is_some_and(|wait| wait.goes_on(cx));
        if goes_on { Ok(Poll::Pending) } else { self.reply(cx) }
    }

    /// Stores a partition's result at `response_index` in the response.
    fn conclude(
        &mut self,
        cx: &mut Context<'_>,
        Append { partition, id, .. }: Append,
        response_index: ResponseIndex,
        result: PartitionResult,
    ) {
        let result = result.at(partition);
        id.into_iter().for_each(|id| cx.connection.last_batches.answer(id, result.error()));
        self.failed |= result.is_error();
        self.led_elsewhere.extend(result.led_elsewhere().map(|partition| (partition, response_index)));
        let response = result.response(cx.version, partition.partition, &mut self.named);
        if let Some(entry) = entry_of(&mut self.response, response_index) {
            *entry = response;
        }
        self.left -= 1;
    }

    fn holds_records(&self) -> bool {
        self.checking.is_some() || self.validation.is_waiting() || self.verifier.is_waiting() || !self.later.is_empty()
    }

    fn finish_if_complete(&mut self, cx: &mut Context<'_>) -> Progress {
        if self.left == 0 { self.finish(cx) } else { Ok(Poll::Pending) }
    }

    fn answered(&mut self, cx: &mut Context<'_>, token: u64, answer: Answer) -> Progress {
        if self.wait.as_ref().is_some_and(|wait| wait.is_for(token)) {
            return self.go_on(cx);
        }
        if self.validation_call.take_if(|call| *call == token).is_some() {
            for decided in self.validation.answered(cx.client(), &cx.image(), &answer.routed()) {
                self.decide(cx, decided);
            }
            self.validate(cx);
            return self.finish_if_complete(cx);
        }
        if self.verifier.has_asked(token) {
            let admission = self.verifier.answered(cx, token, answer.routed());
            self.proceed(cx, admission);
            return self.finish_if_complete(cx);
        }
        let slot = self.slots.binary_search_by_key(&token, |slot| slot.token).ok().and_then(|at| self.slots.get(at));
        let Some(&Slot { append, response_index, .. }) = slot else { return Ok(Poll::Pending) };
        self.conclude(cx, append, response_index, PartitionResult::of(answer));
        self.finish_if_complete(cx)
    }

    fn continued(&mut self, cx: &mut Context<'_>) -> Progress {
        self.step_bytes = 0;
        cx.out.scan_cost = 0;
        while self.step_bytes + cx.out.scan_cost < STEP_BYTES
            && let Some((append, response_index, check, size)) = self.later.pop_front()
        {
            self.check_now(cx, append, response_index, check, size);
        }
        self.check_next(cx);
        cx.out.continues = !self.later.is_empty();
        self.finish_if_complete(cx)
    }

    fn checked(&mut self, cx: &mut Context<'_>, checked: Result<ValidBatches, BatchError>) -> Progress {
        let Some((append, response_index)) = self.checking.take() else { return Ok(Poll::Pending) };
        self.check_next(cx);
        let image = cx.directory.image();
        if let Ok(batches) = &checked
            && let Some(policy) = Policy::of_partition(&image, append.partition)
            && let Err(refusal) = policy.admit_corrected(cx.client(), append.partition, batches.header())
        {
            self.conclude(cx, append, response_index, refusal.into());
            return self.finish_if_complete(cx);
        }
        match checked {
            Ok(batches) => self.admit(cx, Batch { append, response_index, batches }),
            Err(error) => {
                let result = invalid(cx, append.partition, &error);
                self.conclude(cx, append, response_index, result);
            }
        }
        self.finish_if_complete(cx)
    }

    fn expired(&mut self, cx: &mut Context<'_>) -> Progress {
        if self.wait.is_some() {
            return self.go_on(cx);
        }
        self.recheck = cx.now.instant.after(RECHECK);
        Ok(if self.withdraw_revoked(cx) { Poll::Ready(Step::Close(REVOKED)) } else { Poll::Pending })
    }
}

fn invalid(cx: &Context<'_>, partition: TopicPartition, error: &BatchError) -> PartitionResult {
    let image = cx.directory.image();
    Policy::of_partition(&image, partition).map_or_else(|| error.into(), |policy| policy.explain(error)).into()
}

fn entry_of(response: &mut ProduceResponse, response_index: ResponseIndex) -> Option<&mut PartitionProduceResponse> {
    let (topic, partition) = response_index;
    response.responses.get_mut(topic)?.partition_responses.get_mut(partition)
}

impl Waiting for PendingProduce {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Answer { token, answer } => self.answered(cx, token, answer),
            Event::Expired => self.expired(cx),
            Event::Checked(checked) => self.checked(cx, checked),
            Event::Continued => self.continued(cx),
            _ => Ok(Poll::Pending),
        }
    }

    fn memory(&self) -> usize {
        self.memory
    }

    /// A lock that went to a closed connection would be held for nobody until its lease ends.
    fn abandon(&mut self, cx: &mut Context<'_>) {
        let waiting = self.slots.iter().filter(|slot| slot.may_wait);
        cx.out.cancelled.extend(waiting.map(|slot| (slot.token, slot.append.partition)));
    }

    fn revocable_calls(&self) -> Option<Vec<(u64, TopicPartition)>> {
        let held = self.slots.iter().filter(|slot| slot.may_wait || slot.append.awaits_election);
        (self.recheck != Instant::NEVER || self.holds_records())
            .then(|| held.map(|slot| (slot.token, slot.append.partition)).collect())
    }

    fn overlap(&self) -> Overlap {
        match self.wait {
            Some(_) => Overlap::All,
            None if self.holds_records() => Overlap::None,
            None => Overlap::Produces,
        }
    }

    fn hurry(&mut self, now: Instant) {
        self.wait.iter_mut().for_each(|wait| wait.hurry(now));
    }

    fn deadline(&self) -> Instant {
        self.wait.as_ref().map_or(self.recheck, Wait::deadline)
    }
}
