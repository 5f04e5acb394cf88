//! A fetch from its first read to its response.
//!
//! ```text
//! read the targets -> enough, an error, or no wait  -> (warm cold ranges) -> respond
//!                  -> wait: a partition advances -> read it again ...
//!                           a download ends      -> read the remote partitions again ...
//!                           the wait has ended    -> respond
//! ```
//!
//! If a fetch has no records and must redirect the consumer while an election is in progress, it waits briefly so that
//! it can name the new leader.
//!
//! Before it sends bytes that may not be in the page cache, the broker checks them with `mincore`. It does so for bytes
//! in a sealed segment, for bytes more than 16 MiB before the log's end, and for reads of more than 64 KiB.
//!
//! A storage thread loads missing ranges with `MADV_POPULATE_READ`, and the batches are verified. A fetch has up to
//! eight ranges loaded at a time, and then reads again. After three such rounds, it answers with the records that it
//! has. An unreadable page gives KAFKA_STORAGE_ERROR.

use std::collections::{BTreeMap, HashMap};
use std::task::Poll;
use std::time::Duration;

use kafka_protocol::messages::FetchRequest;
use millrace_types::{ErrorCode, Instant, Timestamp, TopicPartition};

use super::read::{self, Budget, Consumer, Outcome};
use super::{FOLLOWERS_FROM, OpenedFetch, READ_COMMITTED, Target, respond};
use crate::api::elections::ElectionWait;
use crate::api::step::STEP_BYTES;
use crate::api::{Context, Event, Progress, Step, Waiting};
use crate::call::Answer;
use crate::deadline;
use crate::fetch_session::{NO_SESSION, SentOffsets};

/// How many times a fetch tries to load its records into the page cache before it responds without them. One try may
/// not be enough, because the pages can be evicted before the fetch reads them.
const MAX_WARM_ROUNDS: u32 = 3;

/// How long a fetch without any records waits for the store, even if it asks for a shorter wait. Otherwise its client
/// would repeat it in a tight loop. This is the default of Kafka's `remote.fetch.max.wait.ms`.
const MIN_STORE_WAIT: Duration = Duration::from_millis(500);

/// The partitions that a full fetch reads in one step.
const STEP_PARTITIONS: usize = 512;

/// A fetch in progress.
///
/// Invariant: `outcomes[n]` is the result for `opened.targets[n]`, and `bytes` is the size of all their records.
#[derive(Debug)]
pub(super) struct PendingFetch {
    opened: OpenedFetch,
    outcomes: Vec<Outcome>,
    /// Maps each partition to its index in `opened.targets`.
    positions: HashMap<TopicPartition, usize>,
    budget: Budget,
    bytes: usize,
    min_bytes: usize,
    consumer: Consumer,
    deadline: Instant,
    /// The jobs that are loading records into the page cache. Maps each job's token to an index in `opened.targets`.
    /// The response waits for all of these jobs.
    warming: BTreeMap<u64, usize>,
    warm_rounds: u32,
    /// Set while the fetch waits for an election, so that its response can redirect the consumer to the new leader.
    /// Only a fetch that has found no records waits for this.
    election: Option<ElectionWait>,
}

impl PendingFetch {
    pub(super) fn new(cx: &Context<'_>, request: &FetchRequest, opened: OpenedFetch) -> Self {
        let max_bytes = usize::try_from(request.max_bytes).unwrap_or(0).min(cx.settings.fetch_max_bytes);
        Self {
            outcomes: Vec::with_capacity(opened.targets.len()),
            opened,
            positions: HashMap::new(),
            budget: Budget { left: max_bytes, at_least_one: true, cold: 0 },
            bytes: 0,
            min_bytes: usize::try_from(request.min_bytes).unwrap_or(0).min(max_bytes),
            consumer: Consumer {
                committed_only: request.isolation_level == READ_COMMITTED,
                any_replica: cx.version >= FOLLOWERS_FROM,
                copies: request.unknown_tagged_fields.contains_key(&millrace_protocol::CARRY_TAG),
                rack: request.rack_id.clone(),
            },
            deadline: deadline::after_ms(cx.now, request.max_wait_ms).min(cx.connection.session_end),
            warming: BTreeMap::new(),
            warm_rounds: 0,
            election: None,
        }
    }

    /// Whether targets are left for another step.
    fn is_reading(&self) -> bool {
        self.outcomes.len() < self.opened.targets.len()
    }

    /// Reads the targets that have no outcome yet, and leaves the rest to another step after `step_bytes`.
    ///
    /// A fetch misses notifications while it pauses. So it must have enough, or watch all its partitions afterwards.
    pub(super) fn read_on(&mut self, cx: &mut Context<'_>, step_bytes: usize) -> Progress {
        let image = cx.image();
        let pause_at = self.bytes.saturating_add(step_bytes);
        for (at, target) in self.opened.targets.iter().enumerate().skip(self.outcomes.len()) {
            let is_behind = self.outcomes.last().is_some_and(|outcome| outcome.has_more);
            if self.bytes >= pause_at && (self.bytes >= self.min_bytes || is_behind) {
                self.deadline = Instant::NEVER;
                cx.out.continues = true;
                return Ok(Poll::Pending);
            }
            let outcome = read::read(cx, &image, target, &self.consumer, &mut self.budget);
            self.bytes += outcome.records.len();
            if let Some(partition) = outcome.partition {
                self.positions.insert(partition, at);
            }
            self.outcomes.push(outcome);
            let is_long = step_bytes < usize::MAX && (at + 1) % STEP_PARTITIONS == 0 && self.is_reading();
            if is_long && self.opened.full && !self.outcomes.iter().any(|outcome| outcome.awaits_store) {
                cx.out.continues = true;
                return Ok(Poll::Pending);
            }
        }
        if self.bytes == 0 && self.outcomes.iter().any(|outcome| outcome.awaits_store) {
            self.deadline = self.deadline.max(cx.now.instant.after(MIN_STORE_WAIT));
            self.min_bytes = 1;
        }
        let nothing_to_wait_for = self.opened.targets.is_empty() && self.opened.full;
        if nothing_to_wait_for || cx.now.instant >= self.deadline {
            return self.finish(cx);
        }
        if self.is_enough() {
            return self.finish_or_await_leaders(cx);
        }
        self.watch(cx);
        Ok(Poll::Pending)
    }

    /// Finishes the fetch, or first waits for an election so that the response can name the new leader.
    ///
    /// The fetch waits if it has no records, and a partition that failed with `NOT_LEADER_OR_FOLLOWER` is electing a
    /// leader.
    fn finish_or_await_leaders(&mut self, cx: &mut Context<'_>) -> Progress {
        let led_elsewhere = |outcome: &Outcome| outcome.error == ErrorCode::NotLeaderOrFollower;
        let has_records = self.bytes > 0 || self.outcomes.iter().any(|outcome| outcome.cold.is_some());
        if !has_records && self.election.is_none() {
            let partitions = self.outcomes.iter().filter(|outcome| led_elsewhere(outcome));
            let partitions = partitions.filter_map(|outcome| outcome.partition).collect();
            self.election = ElectionWait::for_leaders(cx, partitions);
            if self.election.is_some() {
                self.watch(cx);
                return Ok(Poll::Pending);
            }
        }
        self.election = None;
        self.finish(cx)
    }

    /// Resumes the fetch after an awaited election ends or times out.
    fn elected(&mut self, cx: &mut Context<'_>) -> Progress {
        if self.election.as_mut().is_some_and(|wait| wait.goes_on(cx)) {
            return Ok(Poll::Pending);
        }
        self.election = None;
        let outcomes = self.outcomes.iter().enumerate();
        let again: Vec<usize> = outcomes.filter(|(_, outcome)| outcome.is_final()).map(|(at, _)| at).collect();
        for at in again {
            self.read_again(cx, at);
        }
        if self.is_enough() {
            return self.finish(cx);
        }
        self.watch(cx);
        Ok(Poll::Pending)
    }

    /// Whether to respond now: the fetch has `min_bytes`, or some partition has a final result (an error or a redirect)
    /// or records that must be read from disk.
    ///
    /// The fetch also responds if it has some records and the consumer is behind, since waiting would only delay the
    /// consumer. The consumer is behind if a size limit cut a read short or, as in Kafka, if it reads an older segment.
    fn is_enough(&self) -> bool {
        let found_any = self.bytes > 0;
        let settled =
            |outcome: &Outcome| outcome.is_final() || outcome.cold.is_some() || (found_any && outcome.has_more);
        self.bytes >= self.min_bytes || self.outcomes.iter().any(settled)
    }

    /// Watches the high watermark of every target. A sessionless fetch also cancels the connection's other watches.
    fn watch(&mut self, cx: &mut Context<'_>) {
        self.end_at_due(cx, self.outcomes.iter().filter_map(|outcome| outcome.due).min());
        if self.opened.session.is_none() {
            let foreign = |partition: &&TopicPartition| !self.positions.contains_key(partition);
            let foreign: Vec<TopicPartition> = cx.connection.watches.armed().filter(foreign).copied().collect();
            for partition in foreign {
                cx.unwatch(partition);
            }
        }
        for outcome in &self.outcomes {
            if let Some(partition) = outcome.partition {
                cx.watch(partition, outcome.seen, outcome.seen_start());
            }
        }
    }

    /// Ends the wait when a batch of a scheduled topic is `due`.
    fn end_at_due(&mut self, cx: &Context<'_>, due: Option<Timestamp>) {
        if let Some(wait) = due.and_then(|due| i32::try_from(due.saturating_sub(cx.now.wall)).ok()) {
            self.deadline = self.deadline.min(deadline::after_ms(cx.now, wait));
        }
    }

    /// Reads one partition again.
    fn read_again(&mut self, cx: &mut Context<'_>, at: usize) {
        let (Some(target), Some(outcome)) = (self.opened.targets.get(at), self.outcomes.get_mut(at)) else { return };
        self.bytes -= outcome.records.len();
        self.budget.left += outcome.size();
        self.budget.at_least_one = self.bytes == 0;
        let image = cx.image();
        let previous = std::mem::replace(outcome, read::read(cx, &image, target, &self.consumer, &mut self.budget));
        // A failure of the store stands while the reader looks for a new manifest.
        if previous.awaits_store && outcome.awaits_store && outcome.error == ErrorCode::None {
            outcome.error = previous.error;
        }
        self.bytes += outcome.records.len();
        // The last reads, after the wait, must not begin it again.
        let due = outcome.due.filter(|_| self.warm_rounds == 0);
        self.end_at_due(cx, due);
    }

    /// Returns a partition's index in `opened.targets`. An incremental fetch starts without the idle partitions of its
    /// session; such a partition is added to the targets here.
    fn position(&mut self, partition: TopicPartition) -> Option<usize> {
        if let Some(at) = self.positions.get(&partition) {
            return Some(*at);
        }
        let mut session = self.opened.session.as_ref()?.session.lock();
        let (slot, key, wanted) = session.fired(&partition).and_then(|slot| session.get(slot))?;
        drop(session);
        let at = self.opened.targets.len();
        self.opened.targets.push(Target { key, wanted, slot: Some(slot) });
        self.outcomes.push(Outcome::failed(Some(partition), ErrorCode::None));
        self.positions.insert(partition, at);
        Some(at)
    }

    /// Loads any uncached ranges into the page cache, then responds.
    fn finish(&mut self, cx: &mut Context<'_>) -> Progress {
        self.deadline = Instant::NEVER;
        self.budget.cold = 0;
        self.warm_rounds += 1;
        if self.warm_rounds <= MAX_WARM_ROUNDS {
            let cold =
                self.outcomes.iter_mut().enumerate().filter_map(|(at, outcome)| Some((at, outcome.cold.take()?)));
            self.warming.extend(cold.map(|(at, job)| (cx.warm(job), at)));
        }
        if self.warming.is_empty() { self.respond(cx) } else { Ok(Poll::Pending) }
    }

    fn respond(&mut self, cx: &mut Context<'_>) -> Progress {
        let Some(in_session) = &self.opened.session else {
            let answers = self.opened.targets.iter().zip(&self.outcomes);
            let answers = answers.map(|(target, outcome)| (&target.key, outcome));
            return respond::response(cx, NO_SESSION, answers, self.consumer.committed_only)
                .map(Step::Reply)
                .map(Poll::Ready);
        };
        let mut session = in_session.session.lock();
        if session.epoch() != in_session.next_epoch {
            return respond::refusal(cx, ErrorCode::InvalidFetchSessionEpoch).map(Step::Reply).map(Poll::Ready);
        }
        let owned = session.owner() == cx.connection.id;
        let mut changed = Vec::with_capacity(self.opened.targets.len());
        for (target, outcome) in self.opened.targets.iter().zip(&self.outcomes) {
            let Some(slot) = target.slot else { continue };
            if let Some(partition) = outcome.partition {
                session.resolve(slot, partition);
                let rests = owned && outcome.is_idle() && outcome.caught_up;
                if rests && cx.watch(partition, outcome.seen, outcome.seen_start()) {
                    session.rest(slot);
                }
            }
            if !outcome.records.is_empty() {
                session.rotate(slot);
            }
            let sent = SentOffsets { high_watermark: outcome.high_watermark, log_start: outcome.log_start };
            let news = session.tell(slot, sent);
            if news || self.opened.full || !outcome.is_idle() || outcome.error != ErrorCode::None {
                changed.push((&target.key, outcome));
            }
        }
        let id = session.id();
        drop(session);
        respond::response(cx, id, changed.into_iter(), self.consumer.committed_only).map(Step::Reply).map(Poll::Ready)
    }

    /// Handles the end of an awaited election, and ignores any other answer. Answers to watches go to `advanced`
    /// instead, and a fetch makes no other calls.
    fn answered(&mut self, cx: &mut Context<'_>, token: u64, answer: Answer) -> Progress {
        let event = Event::Answer { token, answer };
        if self.election.as_ref().is_some_and(|wait| wait.is_woken_by(&event)) {
            self.elected(cx)
        } else {
            Ok(Poll::Pending)
        }
    }

    fn advanced(&mut self, cx: &mut Context<'_>, partition: TopicPartition) -> Progress {
        if self.is_reading() || !self.warming.is_empty() {
            return Ok(Poll::Pending);
        }
        let Some(at) = self.position(partition) else {
            return Ok(Poll::Pending);
        };
        self.read_again(cx, at);
        let is_awaited = self.election.is_some() && self.bytes == 0;
        if self.is_enough() && !is_awaited {
            return self.finish_or_await_leaders(cx);
        }
        if let Some(outcome) = self.outcomes.get(at) {
            cx.watch(partition, outcome.seen, outcome.seen_start());
        }
        Ok(Poll::Pending)
    }

    fn continued(&mut self, cx: &mut Context<'_>) -> Progress {
        if self.is_reading() { self.read_on(cx, STEP_BYTES) } else { Ok(Poll::Pending) }
    }

    fn warmed(&mut self, cx: &mut Context<'_>, token: u64) -> Progress {
        let Some(at) = self.warming.remove(&token) else {
            return Ok(Poll::Pending);
        };
        self.read_again(cx, at);
        if self.warming.is_empty() { self.finish(cx) } else { Ok(Poll::Pending) }
    }

    fn downloaded(&mut self, cx: &mut Context<'_>) -> Progress {
        let outcomes = self.outcomes.iter().enumerate();
        let again: Vec<usize> = outcomes.filter(|(_, outcome)| outcome.awaits_store).map(|(at, _)| at).collect();
        if again.is_empty() || self.is_reading() || !self.warming.is_empty() {
            return Ok(Poll::Pending);
        }
        for at in again {
            self.read_again(cx, at);
        }
        let is_awaited = self.election.is_some() && self.bytes == 0;
        if self.is_enough() && !is_awaited { self.finish_or_await_leaders(cx) } else { Ok(Poll::Pending) }
    }

    /// Called when the wait for records, or for an election, times out. No page-cache read can be in progress here,
    /// because `finish` clears the deadline before it starts such a read.
    fn expired(&mut self, cx: &mut Context<'_>) -> Progress {
        if self.is_reading() {
            return self.read_on(cx, usize::MAX);
        }
        if self.election.is_some() && cx.now.instant < self.deadline {
            return self.elected(cx);
        }
        self.election = None;
        let unwatched = |partition| cx.connection.watches.is_refused(&partition);
        // Re-read the partitions that may have changed without a notification: those whose watch was refused, those
        // whose records may be due now, and those whose read failed, since they may have been repaired meanwhile.
        let may_differ = |outcome: &Outcome| {
            outcome.error != ErrorCode::None || outcome.due.is_some() || outcome.partition.is_some_and(unwatched)
        };
        let outcomes = self.outcomes.iter().enumerate();
        let again: Vec<usize> = outcomes.filter(|(_, outcome)| may_differ(outcome)).map(|(at, _)| at).collect();
        for at in again {
            self.read_again(cx, at);
        }
        self.finish(cx)
    }
}

impl Waiting for PendingFetch {
    fn resume(&mut self, cx: &mut Context<'_>, event: Event) -> Progress {
        match event {
            Event::Answer { token, answer } => self.answered(cx, token, answer),
            Event::Expired => self.expired(cx),
            Event::Advanced(partition) => self.advanced(cx, partition),
            Event::Warmed(token) => self.warmed(cx, token),
            Event::Downloaded => self.downloaded(cx),
            Event::Continued => self.continued(cx),
            Event::Checked(_) => Ok(Poll::Pending),
        }
    }

    fn hurry(&mut self, now: Instant) {
        self.election.iter_mut().for_each(|wait| wait.hurry(now));
    }

    fn deadline(&self) -> Instant {
        // A short wait must not end the steps. The last one compares the time itself.
        if self.is_reading() {
            return Instant::NEVER;
        }
        self.election.as_ref().map_or(self.deadline, |wait| wait.deadline().min(self.deadline))
    }

    fn memory(&self) -> usize {
        self.outcomes.capacity() * size_of::<(Outcome, Target, TopicPartition, usize)>()
    }
}
