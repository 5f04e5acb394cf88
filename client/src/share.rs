//! The share consumer on tokio.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::config::ShareConfig;
use crate::core::Random;
use crate::core::call::CallId;
use crate::core::cluster::Goal;
use crate::core::share::{ShareCore, ShareEvent};
use crate::error::{ClientError, Result};
use crate::finding::{LONGEST, PATIENCE};
use crate::model::TopicPartition;
use crate::model::share::{Acknowledgement, AcknowledgementResults, ShareRecord};
use crate::net::{Front, Host, seed};
use crate::security::Secured;

/// The client's state machine, and the application calls that wait for its results.
struct ShareFront {
    core: ShareCore,
    commits: BTreeMap<CallId, oneshot::Sender<AcknowledgementResults>>,
    leaving: Option<oneshot::Sender<()>>,
    changed: Arc<Notify>,
}

impl Front for ShareFront {
    type Machine = ShareCore;

    fn machine(&mut self) -> &mut ShareCore {
        &mut self.core
    }

    fn deliver(&mut self, event: ShareEvent) {
        // `send` fails only if the caller has dropped its future and no longer needs the result.
        match event {
            ShareEvent::Changed => self.changed.notify_one(),
            ShareEvent::Acknowledged(partition, records, Err(error)) => {
                tracing::warn!(%partition, records = records.len(), %error, "acknowledgements have failed");
            }
            ShareEvent::Acknowledged(..) => {}
            ShareEvent::Committed(id, results) => _ = self.commits.remove(&id).map(|waiting| waiting.send(results)),
            ShareEvent::Left => _ = self.leaving.take().map(|waiting| waiting.send(())),
        }
    }
}

/// A member of a share group (KIP-932), which uses topics as queues. Any number of members can read one partition. Each
/// record is locked for one of them, and is delivered again unless that member accepts or rejects it in time.
///
/// It needs Millrace, or Apache Kafka 4.1 or later with share groups enabled. A new group starts at the end of each
/// partition, unless its configuration at the broker has another `share.auto.offset.reset`.
///
/// ```no_run
/// use std::time::Duration;
///
/// use millrace_client::{Acknowledgement, AcknowledgementMode, ShareConfig, ShareConsumer};
///
/// # async fn example(process: fn(&str) -> bool) -> millrace_client::Result<()> {
/// let mut config = ShareConfig::new("127.0.0.1:9092", "workers");
/// config.acknowledgement_mode = AcknowledgementMode::Explicit;
/// let mut consumer = ShareConsumer::connect(config).await?;
/// consumer.subscribe(&["jobs"])?;
/// for job in consumer.poll(Duration::from_secs(10)).await? {
///     let is_done = process(&job.value_text());
///     consumer.acknowledge(&job, if is_done { Acknowledgement::Accept } else { Acknowledgement::Release })?;
/// }
/// consumer.close().await
/// # }
/// ```
pub struct ShareConsumer {
    host: Arc<Host<ShareFront>>,
    changed: Arc<Notify>,
    /// Interval at which a waiting `poll` calls the core, so that the consumer stays in its group.
    patience: Duration,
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

    /// Creates a share consumer, and waits up to `patience` until it has reached the cluster.
    ///
    /// # Errors
    /// The same errors as [`ShareConsumer::connect`].
    pub async fn connect_within(config: ShareConfig, patience: Duration) -> Result<Self> {
        Secured::plain(config).connect_within(patience).await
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
    pub fn subscribe(&self, topics: &[&str]) -> Result<()> {
        self.host.with(|front, now| front.core.subscribe(now, topics))
    }

    /// Returns the partitions that the group has assigned to this consumer, in order. Other members may have them too.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.host.peek(|front, _| front.core.assignment())
    }

    /// Returns the next records, or an empty list after `timeout`. It first sends the acknowledgements of the previous
    /// poll, without waiting for their outcome. In the implicit mode, it accepts all records of that poll.
    ///
    /// Cancelling the call loses no records.
    ///
    /// # Errors
    /// The consumer is not subscribed, a record of the previous poll lacks its explicit acknowledgement, a batch is
    /// corrupt, or a broker refuses the consumer. The application can keep polling, unless the error
    /// [`is_fatal`](ClientError::is_fatal).
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ShareRecord>> {
        let end = Instant::now() + timeout.min(LONGEST);
        loop {
            let records = self.host.with(|front, now| front.core.poll(now))?;
            if !records.is_empty() {
                return Ok(records);
            }
            let _woken =
                tokio::time::timeout_at(end.min(Instant::now() + self.patience), self.changed.notified()).await;
            if Instant::now() >= end {
                return Ok(Vec::new());
            }
        }
    }

    /// Notes the decision about a record of the last poll. The next poll, commit or close sends it.
    ///
    /// # Errors
    /// The mode is implicit, or the record's acknowledgement has been sent already.
    pub fn acknowledge(&self, record: &ShareRecord, decision: Acknowledgement) -> Result<()> {
        self.host.peek(|front, _| front.core.acknowledge(record, decision))
    }

    /// Sends the acknowledgements and waits for the brokers. In the implicit mode, it accepts all records of the last
    /// poll.
    ///
    /// The result has each partition with acknowledgements since the previous commit, including those that polls have
    /// sent, and its first error. Acknowledgements fail if their lock has expired, their partition has a new leader, or
    /// their connection has ended. They are not repeated: the group delivers the records again.
    ///
    /// # Errors
    /// The consumer is closed.
    pub async fn commit(&self) -> Result<AcknowledgementResults> {
        let (send, receive) = oneshot::channel();
        self.host.with(|front, _| front.commits.insert(front.core.commit(), send));
        receive.await.map_err(|_| ClientError::Closed)
    }

    /// Commits the explicit acknowledgements, releases all other records, and leaves the group. Returns the same
    /// results as [`ShareConsumer::commit`].
    ///
    /// # Errors
    /// The consumer is closed.
    pub async fn unsubscribe(&mut self) -> Result<AcknowledgementResults> {
        let ((send, results), (tell, left)) = (oneshot::channel(), oneshot::channel());
        self.host.with(|front, now| {
            front.commits.insert(front.core.leave(now), send);
            front.leaving = Some(tell);
        });
        left.await.map_err(|_| ClientError::Closed)?;
        results.await.map_err(|_| ClientError::Closed)
    }

    /// Unsubscribes and closes the connections. In the implicit mode, this releases the records of the last poll: call
    /// [`ShareConsumer::commit`] first if they are processed.
    ///
    /// # Errors
    /// An acknowledgement since the last commit has failed. The consumer is closed nevertheless.
    pub async fn close(mut self) -> Result<()> {
        let results = self.unsubscribe().await;
        self.host.with(|front, now| front.core.close(now));
        self.host.shut();
        results?.into_values().collect()
    }
}

impl Secured<ShareConfig> {
    /// Creates a share consumer like [`ShareConsumer::connect`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect(self) -> Result<ShareConsumer> {
        self.connect_within(PATIENCE).await
    }

    /// Creates a share consumer like [`ShareConsumer::connect_within`].
    ///
    /// # Errors
    /// The errors of that function, or a certificate or the login is refused.
    pub async fn connect_within(self, patience: Duration) -> Result<ShareConsumer> {
        let consumer = self.connect_lazy()?;
        consumer.host.find(Goal::Broker, patience).await?;
        Ok(consumer)
    }

    /// Creates a share consumer like [`ShareConsumer::connect_lazy`].
    ///
    /// # Errors
    /// The configuration is invalid, or a file with certificates or a token cannot be used.
    pub fn connect_lazy(self) -> Result<ShareConsumer> {
        let (core, changed) = (ShareCore::new(self.config.clone(), Random::new(seed()))?, Arc::new(Notify::new()));
        let front = ShareFront { core, commits: BTreeMap::new(), leaving: None, changed: Arc::clone(&changed) };
        let host = Host::start(front, &self.config.client, &self.security)?;
        Ok(ShareConsumer { host, changed, patience: (self.config.max_poll_interval / 3).min(LONGEST) })
    }
}
