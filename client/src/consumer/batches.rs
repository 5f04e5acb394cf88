//! Calls a handler for one batch of records after the other, with or without transactions.
//!
//! The records keep their receipts until they are processed. So no commit passes them, and a rebalance waits for the
//! handler. A batch that fails is halved, and only a single record ever gets a last attempt.

use std::pin::pin;
use std::time::Duration;

use millrace_types::Random;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::Consumer;
use super::running::CommitSetting;
use super::taking::PollKind;
use super::transactions::{Written, write_in_transaction};
use crate::config::{CLOSE_AFTER_RUN, RunConfig};
use crate::core::backoff::Backoff;
use crate::core::consumer::{ConsumerCore, DeliveryId};
use crate::error::{ClientError, Result};
use crate::finding::MAX_WAIT;
use crate::model::{ConsumerRecord, ProducerRecord};
use crate::net::seed;
use crate::producer::TransactionalProducer;
use crate::run::{Call, Failure, Hook, Reports, cancelled_at_stop, handler_failed, hook_failed};

type Handled<T> = std::result::Result<T, Failure>;

impl Consumer {
    /// Runs like [`Consumer::run_with`], but calls `handler` for one batch after the other. A batch has the records
    /// that are ready, up to `max_poll_records`, in the order of each partition. The handler may be an `async` closure
    /// that changes local variables. Inside `tokio::spawn`, that closure must own all that it captures.
    ///
    /// After a failure, the handler gets half of the batch, and so on. The last attempt is always for a single record,
    /// so one bad record takes no other with it. A rebalance waits for the running handler.
    ///
    /// Cancel-safe: the handler is cancelled, and its records are read again.
    ///
    /// # Errors
    /// The errors of [`Consumer::run_with`], or the timeout in `config` exceeds `max_poll_interval`.
    pub async fn run_batches(
        self,
        config: RunConfig,
        stop: impl Future,
        handler: impl AsyncFnMut(Vec<ConsumerRecord>) -> Handled<()>,
    ) -> Result<()> {
        let run = BatchRun::new(&self, config, None)?;
        let _setting = CommitSetting::switch_on(&self);
        let outcome = run.until(stop, handler, |()| Vec::new()).await;
        outcome.and(self.close_after_run().await)
    }

    /// Runs like [`Consumer::run_batches`], and writes the records that `handler` returns. One transaction has those
    /// records and the offsets of their batch, so each input has its output exactly once for readers with
    /// `read_committed`. The handler itself may see a record again.
    ///
    /// The consumer reads only committed records, whatever its settings are. A transaction that fails in a rebalance or
    /// an outage is repeated. A record that the broker refuses counts as a permanent failure of the handler.
    ///
    /// # Errors
    /// The errors of [`Consumer::run_batches`], a fatal error of the producer, or a group without committed offsets
    /// lacks `auto.offset.reset=earliest`. The consumer and the producer are closed then.
    pub async fn run_transactions(
        self,
        mut producer: TransactionalProducer,
        config: RunConfig,
        stop: impl Future,
        handler: impl AsyncFnMut(Vec<ConsumerRecord>) -> Handled<Vec<ProducerRecord>>,
    ) -> Result<()> {
        let outcome = BatchRun::new(&self, config, Some(&mut producer))?.until(stop, handler, |output| output).await;
        let (ended, closed) = tokio::join!(timeout(CLOSE_AFTER_RUN, producer.close()), self.close_after_run());
        let ended = ended.unwrap_or_else(|_| Err(ClientError::timeout("ending the last transaction", None)));
        outcome.and(ended).and(closed)
    }
}

struct BatchRun<'a> {
    consumer: &'a Consumer,
    producer: Option<&'a mut TransactionalProducer>,
    config: RunConfig,
    max_poll_interval: Duration,
    hook: Option<Hook<ConsumerRecord>>,
    reports: Reports,
    random: Random,
    /// The records that are taken and not processed, oldest first.
    held: Vec<(ConsumerRecord, DeliveryId)>,
    /// The most records of the next batch.
    size: usize,
    /// The failed attempts of the first record.
    failures: u32,
    retry_at: Instant,
}

impl Drop for BatchRun<'_> {
    fn drop(&mut self) {
        self.consumer.host.with(|front, _| self.held.iter().for_each(|(_, ticket)| front.core.give_back(ticket)));
    }
}

impl<'a> BatchRun<'a> {
    fn new(consumer: &'a Consumer, config: RunConfig, producer: Option<&'a mut TransactionalProducer>) -> Result<Self> {
        config.validate()?;
        let max_poll_interval = consumer.host.with(|front, _| front.core.begin_batches(producer.is_some()))?;
        if config.timeout > Some(max_poll_interval) {
            return Err(ClientError::config("the timeout of a batch must not exceed max.poll.interval.ms"));
        }
        Ok(Self {
            consumer,
            producer,
            config,
            max_poll_interval: max_poll_interval.min(MAX_WAIT),
            hook: consumer.host.peek(|front, _| front.on_failure.clone()),
            reports: consumer.host.peek(|front, _| Reports::new(&front.labels, &config)),
            random: Random::new(seed()),
            held: Vec::new(),
            size: consumer.max_poll_records,
            failures: 0,
            retry_at: Instant::now(),
        })
    }

    /// Runs until `stop` or an error. `output` returns the records that a result of the handler has for a transaction.
    async fn until<T>(
        mut self,
        stop: impl Future,
        mut handler: impl AsyncFnMut(Vec<ConsumerRecord>) -> Handled<T>,
        output: fn(T) -> Vec<ProducerRecord>,
    ) -> Result<()> {
        let stopping = Notify::new();
        let drain_timeout = self.consumer.host.peek(|front, _| front.core.drain_timeout);
        let limit = self.config.stop_timeout.unwrap_or(drain_timeout);
        let overdue = async {
            drop(stop.await);
            stopping.notify_one();
            sleep(limit).await;
        };
        let work = async {
            loop {
                let waited = tokio::select! {
                    biased;
                    () = stopping.notified() => return Ok(()),
                    waited = self.wait_for_turn() => waited,
                };
                match waited {
                    Ok(()) => self.attempt(&mut handler, output).await?,
                    Err(ClientError::Closed) => return Ok(()),
                    Err(error) if error.is_retriable() => tracing::warn!(%error, "the consumer tries again"),
                    Err(error) => return Err(error),
                }
            }
        };
        let mut overdue = pin!(overdue);
        let outcome = tokio::select! {
            biased;
            outcome = work => outcome,
            () = &mut overdue => Err(cancelled_at_stop()),
        };
        outcome.inspect_err(|error| tracing::error!(%error, "the consumer stops"))
    }

    /// Waits for records, or for the end of a backoff. Rebalances go on meanwhile.
    async fn wait_for_turn(&mut self) -> Result<()> {
        if !self.held.is_empty() {
            let pause = self.retry_at.saturating_duration_since(Instant::now());
            self.consumer.take(Some(pause), PollKind::Poll, |_| Ok(None::<()>)).await?;
            let first = self.held.first().map(|(_, ticket)| *ticket);
            self.consumer.host.peek(|front, _| {
                self.held.retain(|(_, ticket)| front.core.is_current(ticket));
                if first.is_some_and(|ticket| !front.core.is_current(&ticket)) {
                    self.failures = 0;
                }
            });
        }
        if self.held.is_empty() {
            self.held = self.consumer.take(None, PollKind::Poll, ConsumerCore::next_batch).await?.unwrap_or_default();
        }
        Ok(())
    }

    async fn attempt<T>(
        &mut self,
        handler: &mut impl AsyncFnMut(Vec<ConsumerRecord>) -> Handled<T>,
        output: fn(T) -> Vec<ProducerRecord>,
    ) -> Result<()> {
        let batch: Vec<ConsumerRecord> = self.held.iter().take(self.size).map(|(record, _)| record.clone()).collect();
        let Some(first) = batch.first().cloned() else { return Ok(()) };
        let count = batch.len();
        let started = Instant::now();
        let timeout = self.config.timeout.unwrap_or(self.max_poll_interval);
        let call = Call::new(&first, self.failures + 1).run(timeout, async { handler(batch).await.map(output) });
        let handled = watched(&self.reports, call, || self.reports.slow(&first)).await;
        self.reports.took(started.elapsed());
        let finished = match handled {
            Ok(records) => self.finish(count, records).await?,
            Err(failure) => Err(failure),
        };
        match finished {
            Ok(_) => Ok(()),
            Err(failure) => self.failed(first, count, failure).await,
        }
    }

    /// Marks the first `count` records as processed, after a transaction with `output` if the run has a producer.
    /// Returns false if that transaction has to be repeated.
    async fn finish(&mut self, count: usize, output: Vec<ProducerRecord>) -> Result<Handled<bool>> {
        if let Some(producer) = &mut self.producer {
            let tickets: Vec<DeliveryId> = self.held.iter().take(count).map(|(_, ticket)| *ticket).collect();
            match write_in_transaction(self.consumer, producer, &tickets, output).await? {
                Written::Committed => {}
                Written::Refused(error) => return Ok(Err(Failure::permanent(error))),
                Written::Aborted => {
                    self.back_off();
                    return Ok(Ok(false));
                }
            }
        }
        let done = self.held.drain(..count);
        self.consumer
            .host
            .change(|front| done.fold(false, |wakes, (_, ticket)| front.core.finish(&ticket, true) | wakes));
        self.failures = 0;
        self.size = self.size.saturating_mul(2).min(self.consumer.max_poll_records);
        Ok(Ok(true))
    }

    async fn failed(&mut self, first: ConsumerRecord, count: usize, failure: Failure) -> Result<()> {
        let attempts = self.failures + 1;
        self.reports.failed(&first, attempts, &failure);
        self.size = (count / 2).max(1);
        if !self.config.is_last(attempts, failure.is_permanent()) {
            self.back_off();
            self.failures = attempts;
            return Ok(());
        }
        if count > 1 {
            return Ok(());
        }
        let reason = failure.to_string();
        let hook = self.hook.clone().ok_or_else(|| handler_failed(&first, attempts, &reason))?;
        let record = first.clone();
        let hooked =
            Call::new(&first, attempts).run(self.max_poll_interval, async move { hook(record, failure).await });
        let hooked = watched(&self.reports, hooked, || self.reports.slow_hook(&first));
        hooked.await.map_err(|failure| hook_failed(&first, attempts, &reason, &failure))?;
        if self.finish(1, Vec::new()).await?.unwrap_or_default() {
            self.reports.skipped(&first);
        }
        Ok(())
    }

    fn back_off(&mut self) {
        let pause = self.random.backoff(self.config.backoff, self.config.backoff_max, self.failures);
        self.retry_at = Instant::now() + pause.min(MAX_WAIT);
    }
}

/// Awaits `call`, and reports it if it is slow.
async fn watched<T>(reports: &Reports, call: impl Future<Output = T>, report: impl FnOnce()) -> T {
    let started = Instant::now();
    let mut call = pin!(call);
    let Ok(ended) = tokio::time::timeout(reports.patience, &mut call).await else {
        report();
        return call.await;
    };
    // Only a call that blocks can end after the timer.
    reports.occupied(started.elapsed());
    ended
}
