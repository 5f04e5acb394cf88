//! Runs handlers on tokio, for consumers and share consumers.
//!
//! One task alternates between an exchange with the consumer, under one lock for many records, and a round of the
//! handlers. So no handler is polled after an exchange has found that its record is no longer this member's.

mod call;
mod failure;
mod reports;
mod slot;

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either};
use millrace_types::{Instant, Random};
use tokio::sync::Notify;

pub use self::call::attempt;
use self::call::take_interruption;
pub(crate) use self::call::{Call, interrupt};
pub use self::failure::Failure;
pub(crate) use self::reports::{Reports, handler_failed, hook_failed};
use self::slot::Slot;
use crate::config::RunConfig;
use crate::core::run::{Item, Scheduler, Task};
use crate::error::{ClientError, Result};
use crate::net::{Clock, seed};

/// The time after which handlers that never wait let the other tasks of the thread run, such as heartbeats.
const TURN: Duration = Duration::from_millis(2);

/// The most handlers that start between two readings of the clock, which costs as much as a cheap handler.
const CLOCK_STRIDE: u64 = 16;

type Outcome = std::result::Result<(), Failure>;

/// The function that gets a record after its last attempt.
pub(crate) type Hook<T> = Arc<dyn Fn(T, Failure) -> BoxFuture<'static, Outcome> + Send + Sync>;

/// The future `F` of a handler, or that of a hook.
type Work<F> = Either<F, BoxFuture<'static, Outcome>>;

/// The consumer whose records `T` are handled.
pub(crate) trait Source<T> {
    /// Takes finished and revoked records from `scheduler`, and gives it new ones. Returns the longest time until the
    /// next call.
    fn exchange(&mut self, scheduler: &mut Scheduler<T>) -> Result<Duration>;

    /// A timeout for handlers that replaces the one from the start of the run.
    fn timeout(&self) -> Option<Duration> {
        None
    }

    /// Takes back a window whose record gets no further attempt. Returns false if the run has to end instead.
    fn give_up(&mut self, scheduler: &mut Scheduler<T>, window: u64, is_permanent: bool) -> bool;

    /// Takes back all windows at the end of the run.
    fn leave(&mut self, scheduler: &mut Scheduler<T>);
}

/// A handler or a hook that waits.
struct Busy<F> {
    slot: Slot<Work<F>>,
    task: Task,
    started: Instant,
    /// The time at which it is reported as slow.
    slow_at: Instant,
    deadline: Instant,
    /// For a hook, the handler's failure in words.
    hooked: Option<String>,
}

pub(crate) struct Runner<T, S: Source<T>, F> {
    source: S,
    scheduler: Scheduler<T>,
    /// These and the free slots are `concurrency` at most.
    busy: Vec<Busy<F>>,
    free: Vec<Slot<Work<F>>>,
    pub(crate) hook: Option<Hook<T>>,
    reports: Reports,
    woken: Arc<Notify>,
    clock: Clock,
    timeout: Duration,
    max_poll_interval: Duration,
    /// The first error that ends the run.
    error: Option<ClientError>,
}

impl<T, S: Source<T>, F> Drop for Runner<T, S, F> {
    fn drop(&mut self) {
        self.busy.clear();
        self.source.leave(&mut self.scheduler);
    }
}

impl<T: Item, S: Source<T>, F: Future<Output = Outcome>> Runner<T, S, F> {
    pub(crate) fn new(source: S, config: RunConfig, max_poll_interval: Duration, reports: Reports) -> Self {
        Self {
            source,
            scheduler: Scheduler::new(config, Random::new(seed())),
            busy: Vec::new(),
            free: Vec::new(),
            hook: None,
            reports,
            woken: Arc::default(),
            clock: Clock::start(),
            timeout: config.timeout.unwrap_or(max_poll_interval),
            max_poll_interval,
            error: None,
        }
    }

    /// Runs until `stop` or an error, and then until the handlers have ended. The consumer notifies `changed`.
    pub(crate) async fn run(
        mut self,
        changed: &Notify,
        stop: impl Future,
        mut handler: impl FnMut(T) -> F,
    ) -> Result<()> {
        let mut stop = pin!(async { _ = stop.await }.fuse());
        let woken = Arc::clone(&self.woken);
        let mut turn_ends = self.now().after(TURN);
        let mut now = self.now();
        loop {
            if now >= turn_ends {
                tokio::task::yield_now().await;
                now = self.now();
                turn_ends = now.after(TURN);
            }
            let changed = changed.notified();
            self.scheduler.advance(now);
            if stop.as_mut().now_or_never().is_some() {
                self.scheduler.stop();
            }
            let longest = self.exchange();
            if self.scheduler.has_stopped() {
                return self.error.take().map_or(Ok(()), Err);
            }
            let has_ended = self.resume(now);
            let is_interrupted = take_interruption();
            let has_started = !is_interrupted && self.start(turn_ends, &mut handler);
            let begun = std::mem::replace(&mut now, self.now());
            self.reports.occupied(now.since(begun));
            if has_ended || has_started || is_interrupted || longest.is_zero() {
                continue;
            }
            let deadlines = self.busy.iter().map(|busy| busy.deadline.min(busy.slow_at));
            let deadline = deadlines.fold(self.scheduler.deadline(), Instant::min);
            let pause = deadline.since(now).min(longest);
            tokio::select! {
                biased;
                () = woken.notified() => {}
                () = changed => {}
                () = &mut stop => {
                    self.scheduler.advance(self.clock.instant());
                    self.scheduler.stop();
                }
                () = tokio::time::sleep(pause) => {}
            }
            now = self.now();
        }
    }

    fn now(&self) -> Instant {
        self.clock.instant()
    }

    fn exchange(&mut self) -> Duration {
        let exchanged = self.source.exchange(&mut self.scheduler);
        for window in std::mem::take(&mut self.scheduler.cancelled) {
            self.busy.retain(|busy| busy.task.window != window);
            if self.scheduler.is_stopping() {
                self.error.get_or_insert_with(cancelled_at_stop);
            }
        }
        match exchanged {
            Ok(longest) => return longest,
            Err(ClientError::Closed) => self.scheduler.stop(),
            Err(error) if error.is_retriable() => tracing::warn!(%error, "the consumer tries again"),
            Err(error) => self.fail(error),
        }
        Duration::ZERO
    }

    fn fail(&mut self, error: ClientError) {
        tracing::error!(%error, "the consumer stops");
        self.error.get_or_insert(error);
        self.scheduler.stop();
    }

    /// Polls the handlers that were woken, and cancels the overdue ones. Returns whether any has ended.
    fn resume(&mut self, now: Instant) -> bool {
        let mut has_ended = false;
        let mut at = 0;
        while let Some(busy) = self.busy.get_mut(at) {
            let outcome = match busy.slot.resume() {
                Poll::Ready(outcome) => outcome,
                Poll::Pending if busy.deadline <= now => Err(Failure::of_timeout(busy.deadline.since(busy.started))),
                Poll::Pending => {
                    if busy.slow_at <= now {
                        busy.slow_at = Instant::NEVER;
                        let report = if busy.hooked.is_some() { Reports::slow_hook } else { Reports::slow };
                        self.scheduler.item(busy.task).inspect(|item| report(&self.reports, item.record()));
                    }
                    at += 1;
                    continue;
                }
            };
            let Busy { mut slot, task, started, hooked, .. } = self.busy.swap_remove(at);
            slot.end_call();
            has_ended = true;
            match hooked {
                Some(reason) => self.hook_ended(slot, task, &reason, outcome),
                None => {
                    self.reports.took(now.since(started));
                    self.ended(slot, task, outcome);
                }
            }
        }
        has_ended
    }

    /// Starts handlers until the turn ends. Returns whether any has started.
    fn start(&mut self, turn_ends: Instant, handler: &mut impl FnMut(T) -> F) -> bool {
        let mut count = 0_u64;
        let mut sampled_from = None;
        while let Some((task, item)) = self.scheduler.start() {
            if count == 0 {
                sampled_from = Some(self.now());
            }
            let mut slot = self.free.pop().unwrap_or_else(|| Slot::new(&self.woken));
            let call = Call::new(item.record(), task.attempt);
            if let Poll::Ready(outcome) = slot.start(call, || Either::Left(handler(item))) {
                if let Some(started) = sampled_from.take() {
                    self.reports.took(self.now().since(started));
                }
                self.ended(slot, task, outcome);
            } else {
                sampled_from = None;
                self.timeout = self.source.timeout().unwrap_or(self.timeout);
                self.wait_for(slot, task, self.timeout, None);
            }
            count += 1;
            let reads_clock = count.is_power_of_two() || count.is_multiple_of(CLOCK_STRIDE);
            if take_interruption() || (reads_clock && self.now() >= turn_ends) {
                break;
            }
        }
        count > 0
    }

    fn wait_for(&mut self, slot: Slot<Work<F>>, task: Task, timeout: Duration, hooked: Option<String>) {
        let started = self.now();
        let slow_at = started.after(self.reports.patience);
        self.busy.push(Busy { slot, task, started, slow_at, deadline: started.after(timeout), hooked });
    }

    fn ended(&mut self, mut slot: Slot<Work<F>>, task: Task, outcome: Outcome) {
        slot.clear();
        match outcome {
            Ok(()) => {
                self.free.push(slot);
                self.scheduler.succeeded(task);
            }
            Err(failure) => self.failed(slot, task, failure),
        }
    }

    #[cold]
    fn failed(&mut self, mut slot: Slot<Work<F>>, task: Task, failure: Failure) {
        let Some(item) = self.scheduler.item(task).cloned() else { return self.free.push(slot) };
        self.reports.failed(item.record(), task.attempt, &failure);
        let is_permanent = failure.is_permanent();
        let reason = failure.to_string();
        if self.scheduler.config.is_last(task.attempt, is_permanent)
            && let Some(hook) = self.hook.clone()
        {
            // The task goes on running, so that no commit and no record of its key passes it.
            let call = Call::new(item.record(), task.attempt);
            return match slot.start(call, || Either::Right(hook(item, failure))) {
                Poll::Ready(outcome) => self.hook_ended(slot, task, &reason, outcome),
                Poll::Pending => self.wait_for(slot, task, self.max_poll_interval, Some(reason)),
            };
        }
        self.free.push(slot);
        let is_retried = self.scheduler.failed(self.now(), task, is_permanent);
        if !is_retried && !self.source.give_up(&mut self.scheduler, task.window, is_permanent) {
            self.fail(handler_failed(item.record(), task.attempt, &reason));
        }
    }

    fn hook_ended(&mut self, mut slot: Slot<Work<F>>, task: Task, reason: &str, outcome: Outcome) {
        slot.clear();
        self.free.push(slot);
        let Some(record) = self.scheduler.item(task).map(Item::record) else { return };
        match outcome {
            Ok(()) => {
                self.reports.skipped(record);
                self.scheduler.succeeded(task);
            }
            Err(failure) => {
                let error = hook_failed(record, task.attempt, reason, &failure);
                self.scheduler.failed(self.now(), task, true);
                self.fail(error);
            }
        }
    }
}

/// The error of a run whose stop has run out of time.
pub(crate) fn cancelled_at_stop() -> ClientError {
    ClientError::timeout("a handler that was running at the stop (RunConfig::stop_timeout)", None)
}
