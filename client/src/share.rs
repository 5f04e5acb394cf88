//! The share consumer on tokio.

mod job;
mod running;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::Now;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout};

pub use self::job::Job;
use crate::argument::Topics;
use crate::config::{CLOSE_TIMEOUT, DRAIN_TIMEOUT, ShareConfig};
use crate::core::Random;
use crate::core::call::CallId;
use crate::core::cluster::BootstrapGoal;
use crate::core::share::{ShareCore, ShareEvent};
use crate::error::{ClientError, Result};
use crate::finding::{CONNECT_TIMEOUT, MAX_WAIT};
use crate::model::TopicPartition;
use crate::model::share::{Acknowledgement, AcknowledgementResults, ShareRecord};
use crate::net::{Front, Host, seed, yield_turn};
use crate::security::Secured;
use crate::statistics::{Labels, Series, Total};
use crate::watchdog::Watchdog;

/// The counters of acknowledgements that have succeeded, and of those that have failed.
const TOTALS: [Series; 2] = [
    ("acknowledged_records_total", "Jobs whose acceptance, release or rejection a broker has confirmed"),
    ("failed_acknowledgements_total", "Jobs whose acknowledgement has failed, so that they may come again"),
];

/// The client's state machine, and the application calls that wait for its results.
struct ShareFront {
    core: ShareCore,
    commits: BTreeMap<CallId, oneshot::Sender<AcknowledgementResults>>,
    leaving: Vec<oneshot::Sender<()>>,
    changed: Arc<Notify>,
    is_closing: bool,
    /// The first error of a commit that was cancelled.
    unseen: Option<ClientError>,
    labels: Labels,
    totals: [(Total, u64); 2],
    watchdog: Watchdog,
}

impl Front for ShareFront {
    type Machine = ShareCore;

    const IS_WATCHED: bool = true;

    fn machine(&mut self) -> &mut ShareCore {
        &mut self.core
    }

    fn deliver(&mut self, event: ShareEvent) {
        // `send` fails only if the caller has dropped its future and no longer needs the result.
        match event {
            ShareEvent::Changed => self.changed.notify_waiters(),
            ShareEvent::Acknowledged(partition, records, result) => {
                self.totals[usize::from(result.is_err())].1 += records.len() as u64;
                if let Err(error) = result {
                    tracing::warn!(%partition, records = records.len(), %error, "acknowledgements have failed");
                }
            }
            ShareEvent::Committed(id, results) => {
                let lost = self.commits.remove(&id).and_then(|waiting| waiting.send(results).err());
                self.unseen = self.unseen.take().or_else(|| lost?.into_values().find_map(Result::err));
            }
            ShareEvent::Left => self.leaving.drain(..).for_each(|waiting| _ = waiting.send(())),
        }
    }

    fn watch(&mut self, now: Now) {
        self.watchdog.observe(now.instant, self.core.trouble(now.instant));
    }

    fn lose_runtime(&mut self, now: Now) {
        self.core.close(now);
    }

    fn advanced(&mut self, _: Now, _: &Handle) {
        self.totals.iter_mut().for_each(|(total, count)| total.set(*count));
    }
}

/// A member of a share group (KIP-932), which uses topics as queues. Any number of members can read one partition. Each
/// record is locked for one of them, and is delivered again unless that member accepts or rejects it in time.
///
/// It needs Millrace, or Apache Kafka 4.1 or later with share groups enabled. A new group starts at the end of each
/// partition, unless its configuration at the broker has another `share.auto.offset.reset`.
///
/// ```no_run
/// use millrace_client::{ShareConfig, ShareConsumer};
///
/// # async fn send_email(_: &str) -> std::io::Result<()> { Ok(()) }
/// # async fn example() -> millrace_client::Result<()> {
/// let consumer = ShareConsumer::connect(ShareConfig::new("127.0.0.1:9092", "emails")).await?;
/// consumer.subscribe(&["emails"])?;
/// consumer.run(|job| async move { Ok(send_email(&job.value_text()).await?) }).await
/// # }
/// ```
///
/// When the consumer and its streams are dropped, it closes in the background.
pub struct ShareConsumer(Arc<Shared>);

/// The part of a share consumer that its streams hold too.
struct Shared {
    host: Arc<Host<ShareFront>>,
    changed: Arc<Notify>,
    /// Interval at which a waiting `poll` calls the core, so that the consumer stays in its group.
    wake_interval: Duration,
    close_timeout: Duration,
}

impl Drop for Shared {
    fn drop(&mut self) {
        if !self.host.peek(|front, _| front.is_closing) {
            drop(self.leave(true, CLOSE_TIMEOUT));
        }
    }
}

impl Shared {
    /// Waits until `take` finds something, or until `timeout`.
    async fn take<T>(&self, limit: Duration, take: fn(&mut ShareCore, Now) -> Result<Option<T>>) -> Result<Option<T>> {
        let end = Instant::now() + limit.min(MAX_WAIT);
        loop {
            let changed = self.changed.notified();
            if self.host.locked().is_turn_over() {
                yield_turn().await;
                continue;
            }
            if let Some(taken) = self.host.with(|front, now| take(&mut front.core, now))? {
                return Ok(Some(taken));
            }
            let _woken = tokio::time::timeout_at(end.min(Instant::now() + self.wake_interval), changed).await;
            if Instant::now() >= end {
                return Ok(None);
            }
        }
    }

    /// The one way out: waits for the jobs, commits, and leaves the group, all within one time limit.
    fn leave(&self, closes: bool, limit: Duration) -> impl Future<Output = Result<AcknowledgementResults>> + use<> {
        let host = Arc::clone(&self.host);
        let limit = limit.min(self.close_timeout);
        host.with(|front, _| {
            front.is_closing |= closes;
            front.core.stop_reading();
        });
        self.host.spawn(async move {
            let deadline = Instant::now() + limit;
            let drained = timeout(DRAIN_TIMEOUT.min(limit / 2), host.until(|front| !front.core.has_jobs())).await;
            let (send, mut results) = oneshot::channel();
            let (tell, left) = oneshot::channel();
            host.with(|front, now| {
                front.commits.insert(front.core.leave(now), send);
                front.leaving.push(tell);
            });
            let has_left = tokio::time::timeout_at(deadline, left).await.is_ok();
            let results = if has_left { results.try_recv().ok() } else { None };
            if closes {
                host.with(|front, now| front.core.close(now));
                host.shut();
            }
            let results = results.ok_or_else(|| ClientError::timeout("leaving the share group", None))?;
            drained.map_err(|_| ClientError::timeout("waiting for the decisions about jobs", None))?;
            host.peek(|front, _| front.unseen.take()).map_or(Ok(results), Err)
        })
    }
}

impl std::fmt::Debug for ShareConsumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ShareConsumer").finish_non_exhaustive()
    }
}

impl ShareConsumer {
    /// Creates a share consumer, and waits up to 2.5 seconds until it has reached the cluster. Must be called inside a
    /// tokio runtime. For TLS or a login, see [`Security::secure`](crate::Security::secure).
    ///
    /// # Errors
    /// The configuration is invalid, or the cluster cannot be reached. The error says why.
    pub async fn connect(config: ShareConfig) -> Result<Self> {
        Secured::plain(config).connect().await
    }

    /// Creates a share consumer, and waits up to `timeout` until it has reached the cluster.
    ///
    /// # Errors
    /// The same errors as [`ShareConsumer::connect`].
    pub async fn connect_within(config: ShareConfig, timeout: Duration) -> Result<Self> {
        Secured::plain(config).connect_within(timeout).await
    }

    /// Creates a share consumer that connects in the background. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn connect_lazy(config: ShareConfig) -> Result<Self> {
        Secured::plain(config).connect_lazy()
    }

    /// Subscribes to these topics instead of the previous ones. The consumer joins the group at the next poll.
    ///
    /// # Errors
    /// `topics` is empty, or a cancelled [`ShareConsumer::unsubscribe`] has not finished yet.
    pub fn subscribe<Via>(&self, topics: &(impl Topics<Via> + ?Sized)) -> Result<()> {
        self.0.host.with(|front, now| front.core.subscribe(now, &topics.topic_names()))
    }

    /// Returns the partitions that the group has assigned to this consumer, in order. Other members may have them too.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.0.host.peek(|front, _| front.core.assignment())
    }

    /// Returns the next records, or an empty list after `timeout`. It first sends the acknowledgements of the previous
    /// poll, without waiting for their outcome. In the implicit mode, it accepts all records of that poll.
    ///
    /// Cancel-safe: a call that has not returned has taken no records.
    ///
    /// # Errors
    /// The consumer is not subscribed, a record of the previous poll lacks its explicit acknowledgement, a batch is
    /// corrupt, or a broker refuses the consumer. The application can keep polling, unless the error
    /// [`is_fatal`](ClientError::is_fatal).
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ShareRecord>> {
        let poll = |core: &mut ShareCore, now| Ok(Some(core.poll(now)?).filter(|records| !records.is_empty()));
        Ok(self.0.take(timeout, poll).await?.unwrap_or_default())
    }

    /// Renews the lock of a record of the last poll until it is acknowledged, for at most `max_poll_interval`.
    ///
    /// # Errors
    /// The record's acknowledgement has been sent already, or the brokers are older than Apache Kafka 4.2.
    pub fn keep_locked(&self, record: &ShareRecord) -> Result<()> {
        self.0.host.with(|front, now| front.core.keep_locked(now, record))
    }

    /// Notes the decision about a record of the last poll. The next poll, commit or close sends it.
    ///
    /// # Errors
    /// The mode is implicit, or the record's acknowledgement has been sent already.
    pub fn acknowledge(&self, record: &ShareRecord, decision: Acknowledgement) -> Result<()> {
        self.0.host.peek(|front, _| front.core.acknowledge(record, decision))
    }

    /// Sends the acknowledgements and waits for the brokers. In the implicit mode, it accepts all records of the last
    /// poll.
    ///
    /// The result has each partition with acknowledgements since the previous commit, including those that polls have
    /// sent, and its first error. Acknowledgements fail if their lock has expired, their partition has a new leader, or
    /// their connection has ended. They are not repeated: the group delivers the records again.
    ///
    /// Cancel-safe: the acknowledgements are still sent, and [`ShareConsumer::close`] returns their error.
    ///
    /// # Errors
    /// The consumer is closed.
    pub async fn commit(&self) -> Result<AcknowledgementResults> {
        let (send, receive) = oneshot::channel();
        self.0.host.with(|front, _| front.commits.insert(front.core.commit(), send));
        receive.await.map_err(|_| ClientError::Closed)
    }

    /// Waits up to 10 seconds for the decisions about [jobs](Job), commits the explicit acknowledgements, releases all
    /// other records, and leaves the group. Returns the same results as [`ShareConsumer::commit`].
    ///
    /// Cancel-safe: the consumer still leaves.
    ///
    /// # Errors
    /// The brokers have not responded within 30 seconds or `api_timeout`, whichever is shorter, a job had no decision in
    /// time, or a cancelled commit has failed.
    pub async fn unsubscribe(&mut self) -> Result<AcknowledgementResults> {
        self.0.leave(false, CLOSE_TIMEOUT).await
    }

    /// Unsubscribes and closes the connections. In the implicit mode, this releases the records of the last poll: call
    /// [`ShareConsumer::commit`] first if they are processed. Cancel-safe: the consumer still closes.
    ///
    /// # Errors
    /// An acknowledgement since the last commit has failed, or the errors of [`ShareConsumer::unsubscribe`]. The
    /// consumer is closed nevertheless.
    pub async fn close(self) -> Result<()> {
        self.0.leave(true, CLOSE_TIMEOUT).await?.into_values().collect()
    }
}

impl Secured<ShareConfig> {
    /// Creates a share consumer like [`ShareConsumer::connect`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect(self) -> Result<ShareConsumer> {
        self.connect_within(CONNECT_TIMEOUT).await
    }

    /// Creates a share consumer like [`ShareConsumer::connect_within`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect_within(self, timeout: Duration) -> Result<ShareConsumer> {
        let consumer = self.connect_lazy()?;
        consumer.0.host.find(BootstrapGoal::Broker, timeout).await?;
        Ok(consumer)
    }

    /// Creates a share consumer like [`ShareConsumer::connect_lazy`].
    ///
    /// # Errors
    /// The configuration is invalid, or a file with certificates or a token cannot be used.
    pub fn connect_lazy(self) -> Result<ShareConsumer> {
        let core = ShareCore::new(self.config.clone(), Random::new(seed()))?;
        let changed = Arc::new(Notify::new());
        let client = &self.config.client;
        let group = &self.config.group_id;
        let labels = Labels::new(&client.client_id, Some(group));
        let front = ShareFront {
            core,
            commits: BTreeMap::new(),
            leaving: Vec::new(),
            changed: Arc::clone(&changed),
            is_closing: false,
            unseen: None,
            totals: TOTALS.map(|name| (labels.total(name), 0)),
            watchdog: Watchdog::new(format!("share consumer of the group {group}"), &labels),
            labels,
        };
        let host = Host::start(front, client, &self.security)?;
        let interval = self.config.max_poll_interval / 3;
        let close_timeout = client.api_timeout.min(CLOSE_TIMEOUT);
        Ok(ShareConsumer(Arc::new(Shared { host, changed, wake_interval: interval.min(MAX_WAIT), close_timeout })))
    }
}
