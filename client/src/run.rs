//! Runs handlers on tokio, for consumers and share consumers.
//!
//! One task alternates between an exchange with the consumer, under one lock for many records, and a round of the
//! handlers. So no handler is polled after an exchange has found that its record is no longer this member's.

mod failure;
mod slot;

use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt;
use millrace_types::{Instant, Random};
use tokio::sync::Notify;

pub use self::failure::Failure;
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

/// A handler that waits.
struct Busy<F> {
    slot: Slot<F>,
    task: Task,
    deadline: Instant,
}

pub(crate) struct Runner<T, S: Source<T>, F> {
    source: S,
    scheduler: Scheduler<T>,
    /// These and the free slots are `concurrency` at most.
    busy: Vec<Busy<F>>,
    free: Vec<Slot<F>>,
    woken: Arc<Notify>,
    clock: Clock,
    timeout: Duration,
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
    pub(crate) fn new(source: S, config: RunConfig, max_poll_interval: Duration) -> Self {
        Self {
            source,
            scheduler: Scheduler::new(config, Random::new(seed())),
            busy: Vec::new(),
            free: Vec::new(),
            woken: Arc::default(),
            clock: Clock::start(),
            timeout: config.timeout.unwrap_or(max_poll_interval),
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
        loop {
            let mut now = self.now();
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
            let has_started = self.start(turn_ends, &mut handler);
            if has_ended || has_started || longest.is_zero() {
                continue;
            }
            let deadline = self.busy.iter().map(|busy| busy.deadline).fold(self.scheduler.deadline(), Instant::min);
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
                self.error.get_or_insert_with(|| ClientError::timeout("a handler that was running at the stop", None));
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
        let before = self.busy.len();
        let mut at = 0;
        while let Some(busy) = self.busy.get_mut(at) {
            let outcome = match busy.slot.resume() {
                Poll::Ready(outcome) => outcome,
                Poll::Pending if busy.deadline <= now => {
                    Err(Failure::from(format!("no result within {:?} (RunConfig::timeout)", self.timeout)))
                }
                Poll::Pending => {
                    at += 1;
                    continue;
                }
            };
            let Busy { slot, task, .. } = self.busy.swap_remove(at);
            self.ended(slot, task, outcome);
        }
        self.busy.len() < before
    }

    /// Starts handlers until the turn ends. Returns whether any has started.
    fn start(&mut self, turn_ends: Instant, handler: &mut impl FnMut(T) -> F) -> bool {
        let mut count = 0_u64;
        while let Some((task, item)) = self.scheduler.start() {
            let mut slot = self.free.pop().unwrap_or_else(|| Slot::new(&self.woken));
            if let Poll::Ready(outcome) = slot.start(|| handler(item)) {
                self.ended(slot, task, outcome);
            } else {
                self.timeout = self.source.timeout().unwrap_or(self.timeout);
                let deadline = self.now().after(self.timeout);
                self.busy.push(Busy { slot, task, deadline });
            }
            count += 1;
            if (count.is_power_of_two() || count.is_multiple_of(CLOCK_STRIDE)) && self.now() >= turn_ends {
                break;
            }
        }
        count > 0
    }

    fn ended(&mut self, mut slot: Slot<F>, task: Task, outcome: Outcome) {
        slot.clear();
        self.free.push(slot);
        match outcome {
            Ok(()) => self.scheduler.succeeded(task),
            Err(failure) => self.failed(task, &failure),
        }
    }

    fn failed(&mut self, task: Task, failure: &Failure) {
        let now = self.now();
        let is_permanent = failure.is_permanent;
        let Some(failed) = self.scheduler.failed(now, task, is_permanent) else { return };
        let record = failed.item.record();
        let attempts = failed.attempts;
        let topic = Arc::clone(&record.topic);
        let partition = record.partition;
        let offset = record.offset;
        tracing::warn!(%topic, partition, offset, attempts, is_permanent, %failure, "a handler has failed");
        if !failed.is_retried && !self.source.give_up(&mut self.scheduler, task.window, is_permanent) {
            let reason = Arc::from(failure.to_string());
            self.fail(ClientError::HandlerFailed { topic, partition, offset, attempts, reason });
        }
    }
}
