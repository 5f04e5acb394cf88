//! Calls a handler for each job of a share consumer.

use std::sync::Arc;
use std::time::Duration;

use super::{ShareConsumer, Shared};
use crate::config::{CLOSE_AFTER_RUN, DRAIN_TIMEOUT, Order, RunConfig};
use crate::core::run::Scheduler;
use crate::error::{ClientError, Result};
use crate::model::share::{Acknowledgement, ShareRecord};
use crate::run::{Failure, Reports, Runner, Source};

/// The second field is the handlers' timeout, unless the run has its own.
struct Lender(Arc<Shared>, Option<Duration>);

impl ShareConsumer {
    /// Calls `handler` for each job, up to 16 at a time, and renews the job's lock meanwhile.
    ///
    /// - `Ok` accepts the job, and [`Failure::permanent`] rejects it.
    /// - Another failure, a panic or a timeout is logged, and releases the job after a [pause](RunConfig::backoff).
    ///   The backoff, the delivery limit and the dead letters of its queue apply then.
    /// - If a lock is lost, as at the restart of a broker, its handler is cancelled and the job comes again.
    ///
    /// The handlers share the caller's task, so they can borrow. Give work that blocks to `spawn_blocking`.
    ///
    /// Cancel-safe: the running handlers are cancelled, and their jobs are released.
    ///
    /// # Errors
    /// An error that is not retriable, such as a missing subscription or ACL, or an error of
    /// [`ShareConsumer::close`]. The consumer is closed then.
    pub async fn run<F>(self, handler: impl FnMut(ShareRecord) -> F) -> Result<()>
    where
        F: Future<Output = std::result::Result<(), Failure>>,
    {
        self.run_with(RunConfig::default(), std::future::pending::<()>(), handler).await
    }

    /// Runs like [`ShareConsumer::run`] until `stop` completes. Then it waits for the running handlers, up to the
    /// [`stop_timeout`](RunConfig::stop_timeout), and closes the consumer.
    ///
    /// # Errors
    /// The errors of [`ShareConsumer::run`], `config` is invalid, or a handler had to be cancelled at the stop.
    pub async fn run_with<F>(
        self,
        config: RunConfig,
        stop: impl Future,
        handler: impl FnMut(ShareRecord) -> F,
    ) -> Result<()>
    where
        F: Future<Output = std::result::Result<(), Failure>>,
    {
        config.validate()?;
        if config.order.is_some_and(|order| order != Order::Any) {
            return Err(ClientError::config("only the broker can order jobs: set share.ordering=key for the queue"));
        }
        let config = config.attempts(config.attempts.unwrap_or(1));
        let longest = config.timeout.unwrap_or_default().max(DRAIN_TIMEOUT);
        let config = config.stop_timeout(config.stop_timeout.unwrap_or(longest));
        let reports = self.0.host.peek(|front, _| Reports::new(&front.labels, &config));
        let interval = self.0.host.peek(|front, _| front.core.begin_lending(&config));
        let runner = Runner::new(
            Lender(Arc::clone(&self.0), config.timeout.is_none().then_some(interval)),
            config,
            interval,
            reports,
        );
        let outcome = runner.run(&self.0.changed, stop, handler).await;
        let results = self.0.leave(true, CLOSE_AFTER_RUN).await;
        let closed = results.and_then(|results| results.into_values().collect());
        outcome.and(closed)
    }
}

impl Source<ShareRecord> for Lender {
    fn exchange(&mut self, scheduler: &mut Scheduler<ShareRecord>) -> Result<Duration> {
        self.0.host.with(|front, now| {
            front.core.review_loans(now, scheduler, false);
            self.1 = self.1.map(|_| front.core.longest_job());
            Ok(front.core.lend(now, scheduler)?.since(now.instant).min(self.0.wake_interval))
        })
    }

    fn timeout(&self) -> Option<Duration> {
        self.1
    }

    fn give_up(&mut self, scheduler: &mut Scheduler<ShareRecord>, window: u64, is_permanent: bool) -> bool {
        let Some(job) = scheduler.window(window).and_then(|it| it.first()) else { return true };
        let topic = &*job.topic;
        let partition = job.partition;
        let offset = job.offset;
        let deliveries = job.delivery_count;
        if is_permanent {
            tracing::error!(topic, partition, offset, "a job is rejected, and does not come again");
            self.0.host.with(|front, _| front.core.decide(window, Acknowledgement::Reject));
            scheduler.remove(window);
        } else {
            tracing::error!(topic, partition, offset, deliveries, "a job comes again, unless at its delivery limit");
            // A plain share group has no backoff, and would use up the deliveries at once.
            scheduler.rest(window, deliveries);
        }
        true
    }

    fn leave(&mut self, scheduler: &mut Scheduler<ShareRecord>) {
        self.0.host.with(|front, now| front.core.review_loans(now, scheduler, true));
    }
}
