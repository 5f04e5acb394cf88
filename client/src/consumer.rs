//! The consumer on tokio.

mod commits;
mod latest;
mod protocol;
mod secured;
mod transactions;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::Stream;
use futures_util::future::BoxFuture;
use millrace_types::Offset;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

pub use self::latest::{KeyUpdate, LatestValues};
use crate::config::ConsumerConfig;
use crate::core::Machine;
use crate::core::admin::LookupKey;
use crate::core::call::CallId;
use crate::core::consumer::{ConsumerCore, ConsumerEvent, Polled, Rebalance};
use crate::error::{ClientError, Result};
use crate::model::{ConsumerRecord, FoundOffset, OffsetAndMetadata, OffsetSpec, PartitionDescription, TopicPartition};
use crate::net::{Front, Host};
use crate::security::Secured;

/// Upper bound for waits, since the runtime's clock overflows with [`Duration::MAX`].
const LONGEST_WAIT: Duration = Duration::from_secs(365 * 24 * 60 * 60);

type Offsets = BTreeMap<TopicPartition, OffsetAndMetadata>;
type Found = BTreeMap<TopicPartition, Result<FoundOffset>>;

/// Callbacks that run when the assignment of a [`Consumer`] changes. They run inside [`Consumer::poll`], and the
/// rebalance waits for them. If a poll is cancelled during a callback, the next poll runs the callback again.
pub trait RebalanceListener: Send + Sync {
    /// Called after `partitions` have been assigned to this consumer.
    fn assigned<'a>(&'a self, consumer: &'a Consumer, partitions: &'a [TopicPartition]) -> BoxFuture<'a, ()>;
    /// Called before this consumer gives up `partitions`. This is the last chance to commit their offsets.
    fn revoked<'a>(&'a self, consumer: &'a Consumer, partitions: &'a [TopicPartition]) -> BoxFuture<'a, ()>;
    /// Called when this consumer has lost `partitions`. Another member may already own them, so it is too late to
    /// commit.
    fn lost<'a>(&'a self, consumer: &'a Consumer, partitions: &'a [TopicPartition]) -> BoxFuture<'a, ()>;
}

/// The client's state machine, and the application calls that wait for its results.
struct ConsumerFront {
    core: ConsumerCore,
    commits: BTreeMap<CallId, oneshot::Sender<Result<()>>>,
    offsets: BTreeMap<CallId, oneshot::Sender<Result<Offsets>>>,
    lookups: BTreeMap<LookupKey, oneshot::Sender<Found>>,
    leaving: Vec<oneshot::Sender<()>>,
    changed: Arc<Notify>,
}

impl Front for ConsumerFront {
    type Machine = ConsumerCore;

    fn machine(&mut self) -> &mut ConsumerCore {
        &mut self.core
    }

    fn deliver(&mut self, event: ConsumerEvent) {
        // `send` fails only if the caller has dropped its future and no longer needs the result.
        match event {
            ConsumerEvent::Changed => self.changed.notify_waiters(),
            ConsumerEvent::Committed(id, result) => {
                if let Some(waiting) = self.commits.remove(&id) {
                    let _ignored = waiting.send(result);
                }
            }
            ConsumerEvent::Offsets(id, result) => {
                if let Some(waiting) = self.offsets.remove(&id) {
                    let _ignored = waiting.send(result);
                }
            }
            ConsumerEvent::Found(id, found) => {
                if let Some(waiting) = self.lookups.remove(&id) {
                    let _ignored = waiting.send(found);
                }
            }
            ConsumerEvent::Left => {
                for waiting in self.leaving.drain(..) {
                    let _ignored = waiting.send(());
                }
            }
        }
    }
}

/// Reads records, alone or as a member of a group. Clones share their positions and connections, which close when the
/// last clone is dropped.
#[derive(Clone)]
pub struct Consumer {
    host: Arc<Host<ConsumerFront>>,
    changed: Arc<Notify>,
    listener: Arc<Mutex<Option<Arc<dyn RebalanceListener>>>>,
    max_poll_records: usize,
    /// Interval at which a blocked `poll` tells `ConsumerCore` that the application is still polling, so that the
    /// consumer stays in its group.
    patience: Duration,
    api_timeout: Duration,
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer").finish_non_exhaustive()
    }
}

impl Consumer {
    /// Creates a consumer, and waits up to 2.5 seconds until it has reached the cluster. That is enough for a broker
    /// that is just starting. Must be called inside a tokio runtime.
    ///
    /// [`Consumer::connect_within`] takes a custom timeout. [`Consumer::connect_lazy`] does not wait.
    ///
    /// For TLS or a login, see [`Security::secure`](crate::Security::secure).
    ///
    /// # Errors
    /// The configuration is invalid, or the cluster cannot be reached. The error says why, for example that the
    /// connection was refused or that the server does not speak the Kafka protocol.
    pub async fn connect(config: ConsumerConfig) -> Result<Self> {
        Secured::plain(config).connect().await
    }

    /// Creates a consumer, and waits up to `patience` until it has reached the cluster.
    ///
    /// # Errors
    /// The same errors as [`Consumer::connect`].
    pub async fn connect_within(config: ConsumerConfig, patience: Duration) -> Result<Self> {
        Secured::plain(config).connect_within(patience).await
    }

    /// Creates a consumer that connects in the background. Polls return nothing until it has reached the cluster. Must
    /// be called inside a tokio runtime.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn connect_lazy(config: ConsumerConfig) -> Result<Self> {
        Secured::plain(config).connect_lazy()
    }

    fn start(core: ConsumerCore, Secured { config, security }: &Secured<ConsumerConfig>) -> Result<Self> {
        let (max_poll_records, patience) = (config.max_poll_records, (config.max_poll_interval / 3).min(LONGEST_WAIT));
        let changed = Arc::new(Notify::new());
        let front = ConsumerFront {
            core,
            commits: BTreeMap::new(),
            offsets: BTreeMap::new(),
            lookups: BTreeMap::new(),
            leaving: Vec::new(),
            changed: Arc::clone(&changed),
        };
        let host = Host::start(front, &config.client, security)?;
        let listener = Arc::new(Mutex::new(None));
        Ok(Self { host, changed, listener, max_poll_records, patience, api_timeout: config.client.api_timeout })
    }

    /// Subscribes to these topics as a member of the group. This replaces an earlier subscription. The consumer joins
    /// the group at the next poll.
    ///
    /// # Errors
    /// The consumer has no group id, or partitions were assigned with [`Consumer::assign`].
    pub fn subscribe(&self, topics: &[&str]) -> Result<()> {
        self.host.with(|front, now| front.core.subscribe(now, topics))
    }

    /// Subscribes to these topics like [`Consumer::subscribe`], with a listener for changes of the assignment.
    ///
    /// # Errors
    /// The same errors as [`Consumer::subscribe`].
    pub fn subscribe_with(&self, topics: &[&str], listener: Arc<dyn RebalanceListener>) -> Result<()> {
        *self.listener.lock().unwrap_or_else(PoisonError::into_inner) = Some(listener);
        self.subscribe(topics)
    }

    /// Waits for pending commits, leaves the group, and gives up all partitions.
    ///
    /// # Errors
    /// The consumer is closed.
    pub async fn unsubscribe(&self) -> Result<()> {
        let (send, receive) = oneshot::channel();
        self.host.with(|front, now| {
            front.leaving.push(send);
            front.core.leave(now);
        });
        receive.await.map_err(|_| ClientError::Closed)
    }

    /// Assigns these partitions to the consumer, bypassing the group's assignment. Reading starts at the group's
    /// committed offset if there is one; otherwise `offset_reset` applies.
    ///
    /// # Errors
    /// The consumer is subscribed to topics.
    pub fn assign(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.host.with(|front, now| front.core.assign(now, partitions))
    }

    /// Returns the partitions that this consumer reads, in order.
    #[must_use]
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.host.peek(|front, _| front.core.assignment())
    }

    /// Returns the partitions of a topic from the cached metadata, without waiting. The list is empty while the topic
    /// is unknown. The call adds the topic to the cache, which is refreshed every `metadata_max_age`.
    #[must_use]
    pub fn known_partitions(&self, topic: &str) -> Vec<PartitionDescription> {
        self.host.with(|front, now| {
            let metadata = &mut front.core.cluster().metadata;
            metadata.want(now.instant, &Arc::from(topic));
            let partitions = metadata.topic(topic).into_iter().flat_map(|topic| &topic.partitions);
            partitions.zip(0..).map(|(partition, number)| partition.describe(number)).collect()
        })
    }

    /// Connects to the leaders of `partitions`, waiting up to `patience`. Returns the partitions that then still have
    /// no leader or no connection to it, each with the error that explains why.
    pub async fn reach_leaders(
        &self,
        partitions: &[TopicPartition],
        patience: Duration,
    ) -> BTreeMap<TopicPartition, ClientError> {
        self.host.reach_leaders(partitions, patience).await
    }

    /// Returns the connection error if the consumer can reach no broker, or cannot reach its group's coordinator. The
    /// consumer keeps reconnecting, so the error may be gone a moment later.
    #[must_use]
    pub fn obstacle(&self) -> Option<ClientError> {
        self.host.peek(|front, _| {
            let cluster = front.core.cluster();
            cluster.trouble().or_else(|| cluster.coordinator_error())
        })
    }

    /// Postpones looking up the start positions of these partitions until [`Consumer::release`]. Until then the
    /// consumer does not start to read them, even if the group assigns them to it.
    ///
    /// Use this for partitions whose leader is unreachable. The positions of all partitions are looked up together, so
    /// one such partition would delay the others.
    pub fn hold(&self, partitions: &[TopicPartition]) {
        self.host.peek(|front, _| front.core.hold(partitions));
    }

    /// Undoes [`Consumer::hold`] for these partitions. Each is read starting at the group's committed offset, or else
    /// at its offset in `fallbacks`. If it has neither, `offset_reset` applies.
    pub fn release(&self, partitions: &[TopicPartition], fallbacks: &BTreeMap<TopicPartition, Offset>) {
        self.host.with(|front, _| {
            for partition in partitions {
                front.core.release(partition, fallbacks.get(partition).copied());
            }
        });
    }

    /// Returns the next records, in offset order within each partition, or an empty list after `timeout`. Calling
    /// `poll` also marks the records of earlier polls as processed, so auto-commit may commit them.
    ///
    /// # Errors
    /// Returns errors that the consumer cannot resolve by retrying. The application can keep polling, unless the error
    /// [`is_fatal`](ClientError::is_fatal).
    pub async fn poll(&self, timeout: Duration) -> Result<Vec<ConsumerRecord>> {
        self.poll_by(timeout, ConsumerCore::poll).await
    }

    async fn poll_by(
        &self,
        timeout: Duration,
        poll: fn(&mut ConsumerCore, usize) -> Result<Polled>,
    ) -> Result<Vec<ConsumerRecord>> {
        let end = Instant::now() + timeout.min(LONGEST_WAIT);
        let begin = || {
            self.host.with(|front, now| front.core.poll_begun(now));
            Instant::now() + self.patience
        };
        let mut report = begin();
        loop {
            // Once the time `report` has passed, tell `ConsumerCore` that the application is still polling. Check this
            // in every iteration and not only when the timer below fires. Empty fetch responses can keep waking this
            // task, so that the timer never fires.
            if report <= Instant::now() {
                report = begin();
            }
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // Register for notifications before calling the core, so that no change in between is missed.
            changed.as_mut().enable();
            match self.host.with(|front, _| poll(&mut front.core, self.max_poll_records))? {
                Polled::Records(records) => return Ok(records),
                Polled::Rebalance(rebalance) => {
                    self.notify_listener(&rebalance).await;
                    self.host.with(|front, now| front.core.rebalanced(now, &rebalance));
                    continue;
                }
                Polled::Nothing => {}
            }
            tokio::select! {
                () = changed => {}
                () = tokio::time::sleep_until(end.min(report)) => {
                    if Instant::now() >= end {
                        return Ok(Vec::new());
                    }
                }
            }
        }
    }

    async fn notify_listener(&self, rebalance: &Rebalance) {
        let listener = self.listener.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(listener) = listener else { return };
        match rebalance {
            Rebalance::Assigned(partitions) => listener.assigned(self, partitions).await,
            Rebalance::Revoked(partitions) => listener.revoked(self, partitions).await,
            Rebalance::Lost(partitions) => listener.lost(self, partitions).await,
        }
    }

    /// Returns the records as a stream. It ends when the consumer is closed or has a fatal error.
    ///
    /// The stream polls internally. A poll's records count as processed once the application has taken them all and
    /// asks for another record. Records that the stream has not yielded are never committed. If the stream is dropped,
    /// the next poll or stream returns those records.
    pub fn stream(&self) -> impl Stream<Item = Result<ConsumerRecord>> + Send + use<> {
        futures_util::stream::unfold((self.clone(), false), |(consumer, ended)| async move {
            if ended {
                return None;
            }
            loop {
                if let Some(record) = consumer.host.peek(|front, _| front.core.next_ahead()) {
                    return Some((Ok(record), (consumer, false)));
                }
                match consumer.poll_by(consumer.patience, ConsumerCore::poll_one).await.map(|mut found| found.pop()) {
                    Ok(Some(record)) => return Some((Ok(record), (consumer, false))),
                    Ok(None) => {}
                    Err(ClientError::Closed) => return None,
                    Err(error) => {
                        let ended = error.is_fatal();
                        return Some((Err(error), (consumer, ended)));
                    }
                }
            }
        })
    }

    /// Sets the position of a partition to `offset`.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer.
    pub fn seek(&self, partition: &TopicPartition, offset: Offset) -> Result<()> {
        self.host.with(|front, _| front.core.seek(partition, offset))
    }

    /// Seeks to the offset that `spec` describes, for example the earliest. The next poll looks the offset up.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer.
    pub fn seek_to(&self, partition: &TopicPartition, spec: OffsetSpec) -> Result<()> {
        self.host.with(|front, _| front.core.seek_to(partition, spec))
    }

    /// Stops fetching these partitions until [`Consumer::resume`].
    ///
    /// # Errors
    /// A partition is not assigned to this consumer.
    pub fn pause(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.host.with(|front, _| partitions.iter().try_for_each(|partition| front.core.pause(partition, true)))
    }

    /// Resumes fetching these partitions.
    ///
    /// # Errors
    /// A partition is not assigned to this consumer.
    pub fn resume(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.host.with(|front, _| partitions.iter().try_for_each(|partition| front.core.pause(partition, false)))
    }

    /// Returns the offset of the next record that `poll` will return. Waits until it is known.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer, or its position is not known in time.
    pub async fn position(&self, partition: &TopicPartition) -> Result<Offset> {
        let found = tokio::time::timeout(self.api_timeout, self.position_when_known(partition)).await;
        found.unwrap_or_else(|_| {
            let cause = self.host.peek(|front, _| front.core.obstacle(partition));
            Err(ClientError::timeout("finding a position", cause))
        })
    }

    async fn position_when_known(&self, partition: &TopicPartition) -> Result<Offset> {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            changed.as_mut().enable();
            if let Some(offset) = self.host.with(|front, _| front.core.position(partition))? {
                return Ok(offset);
            }
            changed.await;
        }
    }

    /// Returns the known positions: for each partition, the offset of the next record that `poll` will return.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<TopicPartition, Offset> {
        let positions = self.host.peek(|front, _| front.core.positions());
        positions.into_iter().map(|(partition, position)| (partition, position.offset)).collect()
    }

    /// Looks up one offset per partition. `specs` says which offset, for example the first at or after a timestamp. The
    /// offset is -1 if no record matches.
    ///
    /// # Errors
    /// A leader has refused the request, or has not responded in time.
    pub async fn offsets(
        &self,
        specs: &BTreeMap<TopicPartition, OffsetSpec>,
    ) -> Result<BTreeMap<TopicPartition, FoundOffset>> {
        let (send, receive) = oneshot::channel();
        self.host.with(|front, now| {
            let id = front.core.look_up_offsets(now, specs);
            front.lookups.insert(id, send);
        });
        let found = receive.await.map_err(|_| ClientError::Closed)?;
        found.into_iter().map(|(partition, found)| Ok((partition, found?))).collect()
    }

    /// Returns the high watermarks of the assigned partitions, as of the last fetches.
    #[must_use]
    pub fn high_watermarks(&self) -> BTreeMap<TopicPartition, Offset> {
        self.host.peek(|front, _| front.core.high_watermarks())
    }

    /// Closes the consumer. With `auto_commit` it first commits the current positions. Then it waits for pending
    /// commits, leaves the group and closes the connections.
    ///
    /// # Errors
    /// The commit has failed. The consumer is closed nevertheless.
    pub async fn close(self) -> Result<()> {
        let committing = self.host.peek(|front, _| front.core.commits_at_close());
        let committed = if committing { self.commit().await } else { Ok(()) };
        let left = self.unsubscribe().await;
        self.host.with(|front, now| front.core.close(now));
        self.host.shut();
        committed.and(left)
    }
}
