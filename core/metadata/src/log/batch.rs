//! Turns queued commands into a batch to propose in the next slot, and answers them.

use std::collections::VecDeque;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, ErrorCode, Instant};

use crate::apply::apply;
use crate::ballot::Value;
use crate::broker::Broker;
use crate::command::Command;
use crate::entry::{Change, Entry};
use crate::identity::{Proposal, Proposer};
use crate::image::Image;
use crate::outcome::{CommandResult, ItemError};
use crate::plan::{CommandPlan, plan};

use super::codec::MAX_VALUE_BYTES;
use super::core::Log;
use super::event::{Effect, HaltReason};
use super::message::Message;
use super::request::{Batch, Origin, PendingAnswer, Request, storage_failed, timed_out};
use super::round::Stage;

/// Requests that were validated and turned into log entries. Each request sees the changes of the requests before it.
struct PlannedBatch {
    /// Each request with its results, and the length of `entries` after it was planned.
    requests: Vec<(Request, Vec<CommandResult>, usize)>,
    /// One entry for each request that changes something.
    entries: Vec<Entry>,
    size: usize,
    after: Image,
}

impl Log {
    /// Makes a batch of the queued requests and starts committing it. Returns `false` if the batch could not be planned
    /// or encoded.
    pub(super) fn begin_batch(&mut self) -> bool {
        let Some(PlannedBatch { requests, entries, .. }) = self.plan_batch() else { return false };
        if requests.is_empty() {
            return true;
        }
        if self.is_sole() {
            self.decide_alone(requests, entries);
            return true;
        }
        let requests: Vec<_> = requests.into_iter().map(|(request, results, _)| (request, results)).collect();
        let slot = self.head.epoch() + 1;
        let deadline = earliest(&requests);
        let changes: Vec<Change> = entries.into_iter().flat_map(|entry| entry.changes).collect();
        let nothing = changes.is_empty();
        let (number, value) = if nothing { (0, None) } else { self.encode(changes) };
        if !nothing && value.is_none() {
            return false;
        }
        self.batch = Some(Batch { slot, number, value, sent: false, requests, deadline });
        if nothing {
            self.start_barrier();
        } else {
            self.start_round();
        }
        true
    }

    /// Encodes `changes` as an entry with a new proposal number, and returns the number and the bytes. If encoding
    /// fails, halts the log and returns `None` for the bytes.
    pub(super) fn encode(&mut self, changes: Vec<Change>) -> (u64, Option<Value>) {
        self.number += 1;
        let proposal = Proposal { by: self.me, number: self.number };
        let entry = Entry::new(std::iter::once(Change::Proposed(proposal)).chain(changes).collect());
        match entry.encode() {
            Ok(bytes) => (self.number, Some(bytes.into())),
            Err(error) => {
                self.halt(HaltReason::Entry { epoch: self.head.epoch() + 1, reason: error.to_string() });
                (self.number, None)
            }
        }
    }

    fn plan_batch(&mut self) -> Option<PlannedBatch> {
        let mut batch = PlannedBatch { requests: Vec::new(), entries: Vec::new(), size: 0, after: self.head.clone() };
        let mut commands = 0;
        while commands < self.settings.max_batch_commands && batch.size < self.settings.max_batch_bytes {
            let Some(request) = self.queue.pop_front() else { break };
            if !self.may_propose(&request) {
                self.answer(request.origin, 0, Vec::new());
                continue;
            }
            commands += request.commands.len();
            if let Some(request) = self.plan_request(&mut batch, request)? {
                self.queue.push_front(request);
                break;
            }
            let registered = batch.requests.iter().any(|(request, ..)| request.origin == Origin::Registration);
            if registered || batch.after.acceptors() != self.head.acceptors() {
                // End the batch after this broker's registration or a change of acceptors. Commands after the
                // registration must wait until the broker is registered. Commands after a change of acceptors must be
                // decided by the new acceptors.
                break;
            }
        }
        Some(batch)
    }

    /// Plans `request` and adds it to `batch`. Returns `Some(None)` on success, and `Some(Some(request))` if the batch
    /// has no room. Returns `None` and halts the log if the planned changes cannot be applied, which is a bug.
    fn plan_request(&mut self, batch: &mut PlannedBatch, request: Request) -> Option<Option<Request>> {
        let mut after = batch.after.clone();
        let mut changes = Vec::new();
        let mut results = Vec::new();
        let mut size = 0;
        let sole = self.is_sole();
        let limit = if sole { self.settings.max_entry_bytes } else { MAX_VALUE_BYTES };
        for command in &request.commands {
            let CommandPlan { entry, result } = self.plan_command(&after, command.clone());
            let Some(entry) = entry else {
                results.push(result);
                continue;
            };
            let bytes = entry.encode().map_or(usize::MAX, |bytes| bytes.len());
            if bytes > limit {
                results.push(too_large(bytes));
                continue;
            }
            if !sole && batch.size + size + bytes > limit && (batch.size > 0 || size > 0) {
                if batch.requests.is_empty() {
                    results.push(too_large(bytes));
                    continue;
                }
                return Some(Some(request));
            }
            if let Err(error) = apply(&mut after, &entry) {
                self.halt(HaltReason::Entry { epoch: after.epoch() + 1, reason: error.to_string() });
                self.answer_failure(request.origin, &storage_failed());
                for (request, ..) in std::mem::take(&mut batch.requests) {
                    self.answer_failure(request.origin, &storage_failed());
                }
                return None;
            }
            size += bytes;
            changes.extend(entry.changes);
            results.push(result);
        }
        batch.after = after;
        batch.size += size;
        if !changes.is_empty() {
            batch.entries.push(Entry::new(changes));
        }
        batch.requests.push((request, results, batch.entries.len()));
        Some(None)
    }

    /// Plans a command, taking into account which brokers are reachable from this one.
    fn plan_command(&mut self, image: &Image, command: Command) -> CommandPlan {
        if let Command::RegisterBroker(broker) = &command
            && image.broker(broker.id).is_some_and(|known| self.is_replaced_alive(known, broker))
        {
            let text = "A running process has registered this broker id with another data directory.";
            let error = ItemError::new(ErrorCode::DuplicateBrokerRegistration, text);
            return CommandPlan { entry: None, result: CommandResult::Failed(error) };
        }
        let is_unreachable = |id: &BrokerId| *id != self.me.broker && self.sessions.get(*id).is_none();
        let unreachable = image.brokers().keys().copied().filter(is_unreachable).collect();
        plan(&image.with_unreachable(unreachable), &mut self.ids, command)
    }

    /// Whether registering `broker` would take the broker id from a live process. That is so if `known`, the current
    /// registration, has a different data directory and is still reachable (M13).
    #[mutation(RegisterOverLiving => false)]
    fn is_replaced_alive(&self, known: &Broker, broker: &Broker) -> bool {
        known.directory != broker.directory && self.is_reachable(known)
    }

    /// Whether the broker is reachable and runs on the data directory that it registered.
    fn is_reachable(&self, broker: &Broker) -> bool {
        let session = self.sessions.get(broker.id).map(|session| session.peer);
        let process = if broker.id == self.me.broker { Some(self.me) } else { session };
        process.is_some_and(|process| process.directory == broker.directory)
    }

    /// Answers the requests of a batch as soon as `epoch` is durable on this broker.
    pub(super) fn answer_when_durable(&mut self, requests: Vec<(Request, Vec<CommandResult>)>, epoch: u64) {
        for (request, results) in requests {
            self.pending_answers.push_back(PendingAnswer { epoch, origin: request.origin, results });
        }
        self.send_due_answers();
    }

    /// Whether `epoch` is durable on this broker, so that results based on it may be returned (M10).
    #[mutation(AnswerBeforeDurable => true)]
    fn may_answer_at(&self, epoch: u64) -> bool {
        epoch <= self.durable.epoch()
    }

    /// Sends the answers whose epochs are durable on this broker.
    pub(super) fn send_due_answers(&mut self) {
        let (due, later): (VecDeque<PendingAnswer>, _) =
            std::mem::take(&mut self.pending_answers).into_iter().partition(|answer| self.may_answer_at(answer.epoch));
        self.pending_answers = later;
        for PendingAnswer { epoch, origin, results } in due {
            self.answer(origin, epoch, results);
        }
    }

    /// After a failed journal write, answers all commands that were waiting for it with `failure`.
    pub(super) fn fail_pending_answers(&mut self, failure: &CommandResult) {
        for answer in std::mem::take(&mut self.pending_answers) {
            self.answer_failure(answer.origin, failure);
        }
    }

    /// Sends results to the origin of their commands. For forwarded commands, empty `results` tell the sender that none
    /// of them was executed.
    pub(super) fn answer(&mut self, origin: Origin, epoch: u64, mut results: Vec<CommandResult>) {
        match origin {
            Origin::Local(ticket) => {
                let result = results.pop().unwrap_or_else(timed_out);
                self.out.push(Effect::Answer { ticket, epoch, result });
            }
            Origin::Registration => {
                self.registering = false;
                if results.first() != Some(&CommandResult::Registered) {
                    self.register_at = self.now.after(self.settings.register_retry);
                }
            }
            Origin::Maintenance => {
                let has_failed = matches!(results.first(), None | Some(CommandResult::Failed(_)));
                self.maintenance.is_submitted = false;
                self.maintenance.paused_until = has_failed.then(|| self.now.after(self.settings.register_retry));
            }
            Origin::Forwarded { from, id, .. } => {
                let outcome = (!results.is_empty()).then_some((epoch, results));
                if self.awaits_forwarded(from) {
                    self.send(from.broker, Message::Forwarded { id, outcome });
                }
            }
        }
    }

    /// Whether this broker still has a session with `process`, which forwarded the commands.
    ///
    /// If that broker has restarted, it must not get the answer. Its new process reuses request ids, and would match
    /// the answer to the wrong request (M11).
    #[mutation(AnswerLaterProcess => true)]
    fn awaits_forwarded(&self, process: Proposer) -> bool {
        self.sessions.has(process)
    }

    /// Answers commands that have failed, or whose outcome is unknown.
    pub(super) fn answer_failure(&mut self, origin: Origin, result: &CommandResult) {
        match origin {
            // Send nothing, and let the forwarding broker time out. The only failure answer in the protocol means "not
            // executed", but these commands may have been executed.
            Origin::Forwarded { .. } => {}
            origin => self.answer(origin, 0, vec![result.clone()]),
        }
    }

    /// Puts the requests of the batch back at the front of the queue, to be planned on the new state.
    pub(super) fn requeue(&mut self) {
        if let Some(batch) = self.batch.take() {
            for (request, _) in batch.requests.into_iter().rev() {
                self.queue.push_front(request);
            }
        }
    }

    /// Answers the requests in the batch that have timed out. Their changes stay in the proposal, and may still take
    /// effect.
    pub(super) fn expire_batch(&mut self) {
        let Some(batch) = &mut self.batch else { return };
        let now = self.now;
        let (late, rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut batch.requests).into_iter().partition(|(request, _)| request.deadline <= now);
        batch.deadline = earliest(&rest);
        batch.requests = rest;
        // If all requests have timed out, drop the batch, unless its proposal was already sent. Acceptors may have
        // accepted a sent proposal, so its round continues until the slot is decided.
        if batch.requests.is_empty() && !batch.sent {
            self.batch = None;
            self.round.stage = Stage::Idle;
        }
        for (request, _) in late {
            self.answer_failure(request.origin, &self.expired());
        }
    }

    /// Answers the whole batch with a timeout: its outcome is unknown.
    pub(super) fn abandon_batch(&mut self) {
        if let Some(batch) = self.batch.take() {
            for (request, _) in batch.requests {
                self.answer_failure(request.origin, &timed_out());
            }
        }
    }
}

fn earliest(requests: &[(Request, Vec<CommandResult>)]) -> Instant {
    requests.iter().map(|(request, _)| request.deadline).min().unwrap_or(Instant::NEVER)
}

fn too_large(bytes: usize) -> CommandResult {
    let text = format!("The change needs {bytes} bytes of metadata, more than one entry can hold; split the request.");
    CommandResult::Failed(ItemError::new(ErrorCode::InvalidRequest, text))
}
