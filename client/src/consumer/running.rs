//! Calls a handler for each record of a consumer.

use std::time::Duration;

use super::Consumer;
use crate::config::RunConfig;
use crate::core::consumer::{Loans, Polled};
use crate::core::run::Scheduler;
use crate::error::Result;
use crate::model::ConsumerRecord;
use crate::run::{Failure, Reports, Runner, Source};

struct Lender {
    consumer: Consumer,
    loans: Loans,
}

/// Gives the clones that outlive a run their own `auto_commit` back.
pub(super) struct CommitSetting {
    consumer: Consumer,
    was_on: bool,
}

impl CommitSetting {
    pub(super) fn switch_on(consumer: &Consumer) -> Self {
        let was_on = consumer.host.peek(|front, now| front.core.set_auto_commit(now, true));
        Self { consumer: consumer.unowned(), was_on }
    }
}

impl Drop for CommitSetting {
    fn drop(&mut self) {
        self.consumer.host.with(|front, now| {
            // A close that is under way still has to commit.
            front.core.set_auto_commit(now, self.was_on || front.is_closing);
        });
    }
}

impl Consumer {
    /// Calls `handler` for each record, and commits the records for which it has returned `Ok`. Partitions are handled
    /// side by side, and each in order. It runs until an error, or until a clone of the consumer is closed.
    ///
    /// - A handler that fails, panics or hangs is called again after a backoff. After the last attempt, the record
    ///   goes to the [hook](Consumer::on_failure) or to the [dead letters](Consumer::dead_letters), or ends the run.
    /// - A handler runs in the span `handler`, and [`attempt`](crate::attempt) tells it how often it was called.
    /// - A rebalance waits for the handlers of the partitions that it takes away, and cancels them after the
    ///   [drain timeout](Consumer::set_drain_timeout). A record can come twice after that, as after a crash. The
    ///   handlers of a partition that stays go on, unless an eager assignor has told a listener of its revocation.
    /// - [Retriable](crate::ClientError::is_retriable) errors, as from the restart of a broker, are only logged.
    ///
    /// The handlers share the caller's task, so they can borrow. Give work that blocks to `spawn_blocking`.
    ///
    /// Cancel-safe: the running handlers are cancelled, and their records are read again.
    ///
    /// # Errors
    /// [`HandlerFailed`](crate::ClientError::HandlerFailed) after the last attempt for a record, an error of the
    /// consumer that is not retriable, or an error of [`Consumer::close`]. The consumer is closed then. It does not
    /// begin without a subscription or assignment.
    pub async fn run<F>(self, handler: impl FnMut(ConsumerRecord) -> F) -> Result<()>
    where
        F: Future<Output = std::result::Result<(), Failure>>,
    {
        self.run_with(RunConfig::default(), std::future::pending::<()>(), handler).await
    }

    /// Runs like [`Consumer::run`] until `stop` completes. Then it waits for the running handlers, up to the
    /// [`stop_timeout`](RunConfig::stop_timeout), commits, and closes the consumer.
    ///
    /// # Errors
    /// The errors of [`Consumer::run`], `config` is invalid, or a handler had to be cancelled at the stop.
    pub async fn run_with<F>(
        self,
        config: RunConfig,
        stop: impl Future,
        handler: impl FnMut(ConsumerRecord) -> F,
    ) -> Result<()>
    where
        F: Future<Output = std::result::Result<(), Failure>>,
    {
        config.validate()?;
        let interval = self.host.peek(|front, _| front.core.begin_lending())?;
        let _setting = CommitSetting::switch_on(&self);
        let lender = Lender { consumer: self.unowned(), loans: Loans::default() };
        let reports = self.host.peek(|front, _| Reports::new(&front.labels, &config));
        let mut runner = Runner::new(lender, config, interval, reports);
        runner.hook = self.host.peek(|front, _| front.on_failure.clone());
        let outcome = runner.run(&self.changed, stop, handler).await;
        outcome.and(self.close_after_run().await)
    }
}

impl Source<ConsumerRecord> for Lender {
    fn exchange(&mut self, scheduler: &mut Scheduler<ConsumerRecord>) -> Result<Duration> {
        let Self { consumer, loans } = self;
        let mut front = consumer.host.locked();
        if let Some(panic) = front.panic.take() {
            drop(front);
            std::panic::resume_unwind(panic);
        }
        let now = front.now;
        let was_polling = front.core.is_all_processed();
        let is_calling = front.is_calling && !front.is_closing;
        front.core.review_loans(loans, scheduler);
        if !is_calling {
            front.core.poll_begun(now);
        }
        if !front.core.is_calm() {
            front.advance();
            front.core.review_loans(loans, scheduler);
        }
        let is_open = !scheduler.is_stopping();
        // A rebalance goes on only after the cancelled handlers are dropped.
        let has_cancelled = !scheduler.cancelled.is_empty();
        let polled = if is_calling || has_cancelled {
            Ok(Some(Polled::Nothing))
        } else if let Some(lost) = front.core.take_lost() {
            Ok(Some(Polled::Rebalance(lost)))
        } else {
            front.core.interruption(is_open)
        };
        let has_more = match polled {
            Ok(Some(Polled::Rebalance(rebalance))) => {
                front.is_calling = true;
                drop(front);
                consumer.call_listener(rebalance);
                return Ok(Duration::ZERO);
            }
            Ok(None) if is_open => front.core.lend(loans, scheduler),
            other => other.map(|_| has_cancelled),
        };
        // The first poll of a member lets the timer of the automatic commit run.
        if !front.core.is_calm() || was_polling != front.core.is_all_processed() {
            front.advance();
        }
        match has_more {
            Ok(true) => Ok(Duration::ZERO),
            Ok(false) => Ok(consumer.wake_interval),
            Err(error) => front.delay_of(now.instant, &error).ok_or(error),
        }
    }

    fn give_up(&mut self, _: &mut Scheduler<ConsumerRecord>, _: u64, _: bool) -> bool {
        false
    }

    fn leave(&mut self, scheduler: &mut Scheduler<ConsumerRecord>) {
        self.consumer.host.with(|front, _| front.core.end_lending(&mut self.loans, scheduler));
    }
}
