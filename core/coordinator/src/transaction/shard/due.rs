//! The deadlines of a shard: timeouts of transactions, expiry of idle ids, and the wait of parked requests.

use std::sync::Arc;
use std::time::Duration;

use millrace_types::{ErrorCode, Instant, Now, TransactionFlow, TransactionOutcome};

use super::TransactionShard;
use crate::transaction::Out;
use crate::transaction::request::TransactionRequest;
use crate::transaction::response::TransactionResponse;
use crate::transaction::state::TransactionState;
use crate::transaction::stored::time_left;

/// The maximum number of deadlines that one call handles, so that other work on the thread is not delayed.
const TIMERS_PER_CALL: usize = 256;

/// The maximum number of parked requests of one id. In the new flow, each partition of a transaction may send one.
const MAX_PARKED: usize = 1_024;

/// The interval at which a shard checks whether its clock is still in doubt.
const DOUBT_CHECK: Duration = Duration::from_secs(10);

/// The interval at which a shard checks whether an imported transaction has been carried.
const IMPORT_CHECK: Duration = Duration::from_millis(500);

/// A deadline of the shard.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The open transaction times out, or the idle id expires.
    State(Arc<str>),
    /// The oldest parked request has waited long enough.
    Parked(Arc<str>),
    /// Some deadlines were set by a doubted clock, and may be too late.
    Doubt,
    /// The series shrink if their owners are short of room.
    Sweep,
}

/// A request that waits, with its token and the time at which it fails.
#[derive(Debug)]
pub(super) struct ParkedRequest {
    pub(super) token: u64,
    pub(super) until: Instant,
    pub(super) request: TransactionRequest,
}

impl TransactionShard {
    /// Sets the milliseconds by which the wall clock may be ahead. Nothing expires by that part of its age (rule V10).
    pub const fn set_clock_doubt(&mut self, doubt: i64) {
        self.clock_doubt = doubt;
    }

    /// Starts the shard after its log has been replayed. Sets the deadlines, and sends the markers of every decided
    /// transaction again, because the log does not show which of them were written.
    pub fn loaded(&mut self, now: Now, out: &mut Out) {
        self.stamp.0 = now.instant.as_micros();
        self.load_histories();
        self.plan_sweep(now, Duration::from_millis(1));
        self.connections.retain(|id, _| self.entries.contains_key(id));
        for id in self.entries.keys().cloned().collect::<Vec<_>>() {
            self.schedule(now, &id);
        }
        for (id, (offset, epoch)) in std::mem::take(&mut self.replayed_decisions) {
            self.begin_markers(&id, offset, epoch);
            self.complete(now, &id, out);
        }
    }

    /// When [`TransactionShard::on_timer`] must be called; [`Instant::NEVER`] if no deadline is set.
    #[must_use]
    pub fn next_deadline(&self) -> Instant {
        self.timers.next().min(self.markers.next_retry()).min(self.paused_until.unwrap_or(Instant::NEVER))
    }

    /// Handles the deadlines that have passed.
    pub fn on_timer(&mut self, now: Now, out: &mut Out) {
        self.markers.resume(now.instant);
        self.paused_until.take_if(|until| *until <= now.instant);
        for _ in 0..TIMERS_PER_CALL {
            match self.timers.pop(now.instant) {
                Some(Timer::State(id)) => self.time_out(now, &id, out),
                Some(Timer::Parked(id)) => self.refuse_parked(now, id, out),
                Some(Timer::Doubt) if self.clock_doubt > 0 => {
                    self.timers.set(Timer::Doubt, now.instant.after(DOUBT_CHECK));
                }
                Some(Timer::Doubt) => self.schedule_idle(now),
                Some(Timer::Sweep) => self.sweep(now, out),
                None => break,
            }
        }
    }

    /// Sets the deadlines again. An open transaction keeps its own, which is at most one timeout away.
    fn schedule_idle(&mut self, now: Now) {
        let idle = self.entries.iter().filter(|(_, stored)| stored.state != TransactionState::Ongoing);
        for id in idle.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            self.schedule(now, &id);
        }
    }

    /// Sets the deadline that follows from the state of `id`.
    pub(super) fn schedule(&mut self, now: Now, id: &Arc<str>) {
        let Some(stored) = self.entries.get(id) else { return };
        if self.clock_doubt > 0 {
            self.timers.set(Timer::Doubt, now.instant.after(DOUBT_CHECK));
        }
        let timer = Timer::State(Arc::clone(id));
        let certain = now.wall.saturating_sub(self.clock_doubt);
        let left = match stored.state {
            TransactionState::Ongoing if stored.read.is_some() => IMPORT_CHECK,
            TransactionState::Ongoing => self.until_check(now, stored.time_to_timeout(certain)),
            TransactionState::Prepare(_) => return self.timers.cancel(&timer),
            TransactionState::Empty | TransactionState::Complete(_) => {
                time_left(self.config.id_expiration, stored.updated, certain)
            }
        };
        self.timers.set(timer, now.instant.after(left));
    }

    /// Returns the time until the shard notices a timeout that is `left` away.
    fn until_check(&self, now: Now, left: Duration) -> Duration {
        let Some(interval) = self.config.timeout_check else { return left };
        let interval = u64::try_from(interval.as_micros()).unwrap_or(u64::MAX);
        let due = now.instant.after(left).as_micros();
        Instant::from_micros(due.checked_next_multiple_of(interval).unwrap_or(due)).since(now.instant)
    }

    /// Aborts the open transaction of `id`, or deletes the id if it is idle.
    fn time_out(&mut self, now: Now, id: &Arc<str>, out: &mut Out) {
        let Some(stored) = self.entries.get(id) else { return };
        if stored.state != TransactionState::Ongoing {
            self.replace(now, id, None, out);
            return self.expire_histories(now, out);
        }
        if stored.read.is_some() {
            self.settle(now, id, out);
            return self.schedule(now, id);
        }
        if stored.cluster == 0 {
            tracing::info!(id = &**id, timeout_ms = stored.timeout_ms, "aborting a transaction that has timed out");
        } else {
            tracing::warn!(
                id = &**id,
                timeout_ms = stored.timeout_ms,
                "aborting a transaction of an adopted id that has timed out"
            );
        }
        let abort = stored.prepared(TransactionOutcome::Abort, stored.flow);
        // A client of the new flow may acknowledge the abort and continue. One of the old flow needs InitProducerId.
        let continued = (stored.flow == TransactionFlow::V2).then(|| abort.clone().with_next_epoch(&*self.ids));
        let abort = continued.and_then(Result::ok).unwrap_or_else(|| abort.fenced_until_init());
        self.counts.timed_out += 1;
        self.write(now, id, abort, out);
    }

    /// Lets a request wait until the decided transaction of `id` is complete.
    pub(super) fn park(&mut self, id: Arc<str>, waiting: ParkedRequest, out: &mut Out) {
        let queue = self.parked.entry(Arc::clone(&id)).or_default();
        if queue.len() >= MAX_PARKED {
            return out.reply(waiting.token, TransactionResponse::Failed(ErrorCode::ConcurrentTransactions));
        }
        if queue.is_empty() {
            self.timers.set(Timer::Parked(id), waiting.until);
        }
        queue.push_back(waiting);
    }

    fn refuse_parked(&mut self, now: Now, id: Arc<str>, out: &mut Out) {
        let Some(queue) = self.parked.get_mut(&id) else { return };
        while let Some(waiting) = queue.pop_front_if(|waiting| waiting.until <= now.instant) {
            out.reply(waiting.token, TransactionResponse::Failed(ErrorCode::ConcurrentTransactions));
        }
        match queue.front() {
            Some(next) => self.timers.set(Timer::Parked(id), next.until),
            None => drop(self.parked.remove(&id)),
        }
    }
}
