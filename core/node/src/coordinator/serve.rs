//! The serving phase: passes requests to the state machine (the shard), appends the resulting records to the
//! log, and sends each reply once the records are committed.
//!
//! Three counters track the records. `yielded` counts those that the shard has produced, `appended` those sent to
//! the log, and `committed` those committed. So `committed <= appended <= yielded`. Only one batch is in flight at a
//! time. Records produced meanwhile form the next batch, so a burst of commits shares one flush. Each reply is tagged
//! with the current value of `yielded`, and is sent when `committed` reaches that value.
//!
//! A write of a transaction is a batch of its own, because it has a producer id. It is appended in its turn between the
//! other records, and is not counted with them. Consecutive writes of transactions are in flight together, so that they
//! share a flush too.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use millrace_coordinator::record::FRAME_BYTES;
use millrace_coordinator::{Outcome, Record, TransactionalWrite};
use millrace_mutation::mutation;
use millrace_protocol::{BatchBuilder, Codec, ValidBatches};
use millrace_replica::{MAX_BATCH, PartitionView, ReplyTo};
use millrace_storage::LogView;
use millrace_types::{ErrorCode, Now, Offset};

use super::batch::{AppendFault, finish};
use super::checkpoint::Checkpoint;
use super::event::{CoordinatorEffect, Effects};
use super::shard::Shard;
use super::transactional::Writes;
use crate::call::{Answer, Call};

/// Records are combined into one batch up to this size in bytes. The size is chosen so that Kafka's tools can read a
/// batch with their default fetch size. The log's own limit applies if it is lower. A batch is larger only if it has
/// the records of a single change.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Returns the maximum size of one record (key plus value): `max.message.bytes` of the internal topic, minus the
/// batch overhead. Operators can raise that setting for groups with many members or large assignments.
pub(super) fn max_record_bytes(log: &LogView) -> usize {
    log.max_message_bytes().saturating_sub(FRAME_BYTES)
}

/// The maximum number of requests that wait, either within the shard (such as a join) or for their records to commit.
/// It is a backstop in case the member and connection limits are set too high.
const MAX_WAITING: usize = 200_000;

/// The maximum size in bytes of the records queued for appending. A longer queue means that the disk is too slow, so
/// further requests are rejected.
const MAX_QUEUED_BYTES: usize = 64 << 20;

/// The loaded state of one partition (`shard`), with the waiting requests and queued records.
#[derive(Debug)]
pub(super) struct LoadedShard<S: Shard> {
    pub(super) shard: S,
    /// Requests that `shard` has not answered yet, by their token.
    waiting: BTreeMap<u64, ReplyTo>,
    next_token: u64,
    /// Replies that wait for their records to commit. The `u64` is the value that `committed` must reach before the
    /// reply is sent.
    held: VecDeque<(u64, ReplyTo, S::Response)>,
    /// The final refusals that are due. The coordinator takes them at the end of each step.
    pub(super) refusals: Vec<(ReplyTo, S::Response)>,
    queue: VecDeque<Record>,
    /// The serial numbers of queued records that must share a batch.
    atomic: VecDeque<Range<u64>>,
    /// The queued writes of transactions. The `u64` is the value that `appended` must reach before the write is due.
    transactional: VecDeque<(u64, TransactionalWrite)>,
    /// The writes of transactions that are in flight. There are none while a batch of other records is in flight.
    pub(super) writes: Writes,
    /// Deleted topics whose committed offsets have been removed with tombstones that are not committed yet. An entry is
    /// dropped once `committed` reaches the entry's `u64`.
    forgotten: VecDeque<(u64, Arc<BTreeSet<Arc<str>>>)>,
    queued_bytes: usize,
    yielded: u64,
    appended: u64,
    committed: u64,
    /// The token of the append in progress, unless that is a write of a transaction.
    pub(super) appending: Option<u64>,
    pub(super) checkpoint: Checkpoint,
    /// The calls of the shard that have no answer yet: the token of the shard by the token of the coordinator.
    calls: BTreeMap<u64, u64>,
    /// The calls that are not made yet, each with the value that `committed` must reach and the token of the shard.
    held_calls: VecDeque<(u64, u64, Call)>,
}

impl<S: Shard> LoadedShard<S> {
    /// Starts serving the loaded state in `shard`. `log_bytes` is the size of the replayed log, and `log_end` its end
    /// offset.
    pub(super) fn new(shard: S, log_bytes: u64, log_end: Offset) -> Self {
        Self {
            shard,
            waiting: BTreeMap::new(),
            next_token: 0,
            held: VecDeque::new(),
            refusals: Vec::new(),
            queue: VecDeque::new(),
            atomic: VecDeque::new(),
            transactional: VecDeque::new(),
            writes: Writes::default(),
            forgotten: VecDeque::new(),
            queued_bytes: 0,
            yielded: 0,
            appended: 0,
            committed: 0,
            appending: None,
            checkpoint: Checkpoint::new(log_bytes, log_end),
            calls: BTreeMap::new(),
            held_calls: VecDeque::new(),
        }
    }

    /// Returns the number of requests without a reply.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len() + self.held.len()
    }

    /// The size in bytes of the records queued for appending.
    pub(super) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    pub(super) fn request(&mut self, now: Now, from: ReplyTo, request: S::Request, out: &mut Effects<S>) {
        if self.waiting() >= MAX_WAITING || self.queued_bytes >= MAX_QUEUED_BYTES {
            let response = S::failed(ErrorCode::CoordinatorNotAvailable);
            out.push(CoordinatorEffect::Answer { to: from, response });
            return;
        }
        let token = self.next_token;
        self.next_token += 1;
        self.waiting.insert(token, from);
        let mut outcome = Outcome::default();
        self.shard.handle(now, token, request, &mut outcome);
        self.take(outcome, out);
    }

    /// Handles the shard's expired deadlines, such as session timeouts.
    pub(super) fn timer(&mut self, now: Now, out: &mut Effects<S>) {
        let mut outcome = Outcome::default();
        self.shard.on_timer(now, &mut outcome);
        self.take(outcome, out);
    }

    /// Returns the next call of the shard, whose answer will carry `token`.
    pub(super) fn next_call(&mut self, token: u64) -> Option<Call> {
        while let Some((own, call)) = self.shard.next_call() {
            self.held_calls.push_back((if S::CALLS_AFTER_COMMIT { self.yielded } else { 0 }, own, call));
        }
        let committed = self.committed;
        let (_, own, call) = self.held_calls.pop_front_if(|(needed, ..)| *needed <= committed)?;
        self.calls.insert(token, own);
        Some(call)
    }

    /// Whether `token` belongs to a call of the shard.
    pub(super) fn has_called(&self, token: u64) -> bool {
        self.calls.contains_key(&token)
    }

    /// Passes the answer to one of its calls to the shard.
    pub(super) fn answer(&mut self, now: Now, token: u64, answer: Answer, out: &mut Effects<S>) {
        let Some(own) = self.calls.remove(&token) else { return };
        let mut outcome = Outcome::default();
        self.shard.on_answer(now, own, answer, &mut outcome);
        self.take(outcome, out);
    }

    /// Deletes the committed offsets of deleted topics.
    pub(super) fn forget(&mut self, now: Now, topics: Arc<BTreeSet<Arc<str>>>, out: &mut Effects<S>) {
        let mut outcome = Outcome::default();
        self.shard.forget_topics(now, &topics, &mut outcome);
        if !outcome.records.is_empty() {
            self.forgotten.push_back((self.yielded + outcome.records.len() as u64, topics));
        }
        self.take(outcome, out);
    }

    /// Returns the deleted topics whose committed offsets may still be in the log.
    pub(super) fn forgotten(&self) -> impl Iterator<Item = &BTreeSet<Arc<str>>> {
        self.forgotten.iter().map(|(_, topics)| &**topics)
    }

    /// Queues an outcome's records and holds its replies until the records are committed.
    pub(super) fn take(&mut self, outcome: Outcome<S::Response>, out: &mut Effects<S>) {
        for (group, bytes) in outcome.oversized {
            tracing::warn!(
                group = &*group,
                needed_bytes = bytes + FRAME_BYTES,
                "a group cannot finish its rebalance: its members and assignments exceed max.message.bytes of \
                 __consumer_offsets. Raise that setting, and segment.bytes if it is lower"
            );
        }
        let first = self.yielded;
        self.atomic.extend(outcome.atomic.iter().map(|range| first + range.start as u64..first + range.end as u64));
        self.enqueue(outcome.records);
        for write in outcome.transactional {
            self.queued_bytes += write.size();
            self.transactional.push_back((self.yielded, write));
        }
        for (token, response) in outcome.replies {
            match self.waiting.remove(&token) {
                Some(to) => self.held.push_back((self.yielded, to, response)),
                None => debug_assert!(false, "the shard answers each request once"),
            }
        }
        self.release(out);
    }

    fn enqueue(&mut self, records: Vec<Record>) {
        self.yielded += records.len() as u64;
        self.queued_bytes += records.iter().map(Record::size).sum::<usize>();
        self.queue.extend(records);
    }

    fn release(&mut self, out: &mut Effects<S>) {
        debug_assert!(self.committed <= self.appended && self.appended <= self.yielded, "the numbers' order");
        while self.held.front().is_some_and(|(needed, _, _)| self.is_committed(*needed)) {
            match self.held.pop_front() {
                Some((_, to, response)) if S::is_final_refusal(&response) => self.refusals.push((to, response)),
                Some((_, to, response)) => out.push(CoordinatorEffect::Answer { to, response }),
                None => {}
            }
        }
    }

    /// Whether at least `records` records have been committed since the log was loaded. A reply that depends on that
    /// many records is held back until this is true.
    #[mutation(AnswerGroupBeforeCommit => true)]
    fn is_committed(&self, records: u64) -> bool {
        records <= self.committed
    }

    /// Whether any append is in progress.
    pub(super) fn is_appending(&self) -> bool {
        self.appending.is_some() || !self.writes.is_empty()
    }

    /// Returns the next write of a transaction, if all earlier records outside transactions are committed. Its answer
    /// will carry `token`.
    pub(super) fn next_transactional(&mut self, token: u64) -> Option<TransactionalWrite> {
        if self.appending.is_some() || !self.is_transactional_due() || !self.writes.has_capacity() {
            return None;
        }
        let (_, write) = self.transactional.pop_front()?;
        self.queued_bytes -= write.size();
        self.writes.push(token);
        Some(write)
    }

    fn is_transactional_due(&self) -> bool {
        self.transactional.front().is_some_and(|(after, _)| *after <= self.appended)
    }

    /// Passes the results of transactional writes to the shard, in the order of the writes. Returns the error of a
    /// write after which the log must be loaded again.
    pub(super) fn take_written(&mut self, out: &mut Effects<S>) -> Result<(), ErrorCode> {
        while let Some(result) = self.writes.pop_result() {
            let mut outcome = Outcome::default();
            self.shard.on_written(result?, &mut outcome);
            self.take(outcome, out);
        }
        Ok(())
    }

    /// Builds the next batch from the queued records, after queueing the next checkpoint piece if one is due. Returns
    /// `None` if an append is already in flight or nothing is queued. A compacted log needs no checkpoints.
    pub(super) fn next_batch(&mut self, now: Now, view: &PartitionView) -> Option<Result<ValidBatches, AppendFault>> {
        if self.is_appending() {
            return None;
        }
        if self.queued_bytes < MAX_BATCH_BYTES {
            let mut records = Vec::new();
            let live_bytes = if view.compacts() { None } else { self.shard.checkpoint_bytes() };
            self.checkpoint.add_piece(&self.shard, live_bytes, self.yielded, &mut records);
            self.enqueue(records);
        }
        if self.queue.is_empty() {
            return None;
        }
        let mut batch = BatchBuilder::new(now.wall, Codec::None);
        let limit = MAX_BATCH_BYTES.min(view.log.max_message_bytes());
        while !self.is_transactional_due()
            && let Some(record) = self.queue.front()
        {
            while self.atomic.pop_front_if(|range| range.end <= self.appended).is_some() {}
            // A change begins in this batch only if all its records fit.
            let (records, limit) = match self.atomic.front() {
                Some(change) if change.start < self.appended => (1, MAX_BATCH),
                Some(change) if change.start == self.appended => (change.clone().count(), limit),
                _ => (1, limit),
            };
            let size: usize = self.queue.iter().take(records).map(|record| record.size() + FRAME_BYTES).sum();
            if batch.records() > 0 && batch.size() + size > limit {
                break;
            }
            batch = batch.push(Some(&record.key), record.value.as_deref());
            self.queued_bytes -= record.size();
            self.appended += 1;
            self.queue.pop_front();
        }
        self.checkpoint.note_appended(batch.size());
        Some(finish(batch, now))
    }

    /// Records that the batch in progress is committed, with its first record at `base_offset`.
    pub(super) fn committed(&mut self, base_offset: Offset, out: &mut Effects<S>) {
        self.appending = None;
        self.checkpoint.note_committed(self.committed..self.appended, base_offset);
        self.shard.on_committed(self.committed..self.appended, base_offset);
        self.committed = self.appended;
        while self.forgotten.pop_front_if(|(needed, _)| *needed <= self.committed).is_some() {}
        self.release(out);
    }

    /// Answers all waiting requests with `error`, when the coordinator can no longer complete them.
    pub(super) fn abandon(self, error: ErrorCode, out: &mut Effects<S>) {
        let held = self.held.into_iter().map(|(_, to, _)| to);
        let refused = self.refusals.into_iter().map(|(to, _)| to);
        for to in self.waiting.into_values().chain(held).chain(refused) {
            out.push(CoordinatorEffect::Answer { to, response: S::failed(error) });
        }
    }

    /// Stops serving. Requests whose records are already appended still get their reply, all others get `error`.
    pub(super) fn drain(&mut self, error: ErrorCode, out: &mut Effects<S>) {
        let appended = self.appended;
        let (kept, dropped): (VecDeque<_>, VecDeque<_>) =
            std::mem::take(&mut self.held).into_iter().partition(|(needed, _, _)| *needed <= appended);
        self.held = kept;
        self.queue.clear();
        self.transactional.clear();
        self.queued_bytes = 0;
        let dropped = dropped.into_iter().map(|(_, to, _)| to);
        for to in std::mem::take(&mut self.waiting).into_values().chain(dropped) {
            out.push(CoordinatorEffect::Answer { to, response: S::failed(error) });
        }
    }
}
