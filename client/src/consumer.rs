//! The consumer on tokio.

mod batches;
mod closing;
mod commits;
mod front;
mod last_attempt;
mod latest;
mod listener;
mod partitions;
mod protocol;
mod received;
mod running;
mod secured;
mod taking;
mod transactions;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use millrace_types::Offset;
use tokio::sync::{Notify, oneshot};

use self::closing::Owner;
use self::front::ConsumerFront;
pub use self::latest::{KeyUpdate, LatestValues};
pub use self::listener::RebalanceListener;
pub use self::partitions::PartitionRecords;
pub use self::received::{Receipt, Received};
use crate::argument::Topics;
use crate::config::ConsumerConfig;
use crate::core::Machine;
use crate::core::consumer::ConsumerCore;
pub use crate::core::consumer::PositionReset;
use crate::error::{ClientError, Result};
use crate::finding::MAX_WAIT;
use crate::model::{FoundOffset, OffsetAndMetadata, OffsetSpec, PartitionDescription, TopicPartition};
use crate::net::Host;
use crate::run::interrupt;
use crate::security::Secured;

type Offsets = BTreeMap<TopicPartition, OffsetAndMetadata>;

/// Reads records, alone or as a member of a group. Clones share their positions and connections.
///
/// | method | a record counts as processed |
/// | --- | --- |
/// | [`run`](Self::run), which suits most programs, [`run_batches`](Self::run_batches), [`run_transactions`](Self::run_transactions) | when its handler has returned `Ok` |
/// | [`recv`](Self::recv), [`records`](Self::records), [`partitions`](Self::partitions) | when it is marked as [done](Received::done), in any order |
/// | [`poll`](Self::poll), [`stream`](Self::stream) | when the application asks for further records |
///
/// When the last clone and stream are dropped, the consumer closes in the background. [`Consumer::close`] waits for that
/// and returns the outcome.
#[derive(Clone)]
pub struct Consumer {
    host: Arc<Host<ConsumerFront>>,
    /// `None` in the clones for the consumer's own tasks, which must not keep it open.
    _owner: Option<Arc<Owner>>,
    changed: Arc<Notify>,
    listener: Arc<Mutex<Option<Arc<dyn RebalanceListener>>>>,
    /// Held while the consumer hands its partitions over.
    exit: Arc<tokio::sync::Mutex<()>>,
    max_poll_records: usize,
    /// Interval at which a blocked `poll` tells `ConsumerCore` that the application is still polling, so that the
    /// consumer stays in its group.
    wake_interval: Duration,
    api_timeout: Duration,
}

// Earlier releases have these traits. The lock `exit` hides them, although it guards no data.
impl std::panic::UnwindSafe for Consumer {}
impl std::panic::RefUnwindSafe for Consumer {}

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

    /// Creates a consumer, and waits up to `timeout` until it has reached the cluster.
    ///
    /// # Errors
    /// The same errors as [`Consumer::connect`].
    pub async fn connect_within(config: ConsumerConfig, timeout: Duration) -> Result<Self> {
        Secured::plain(config).connect_within(timeout).await
    }

    /// Creates a consumer that connects in the background. Polls return nothing until it has reached the cluster. Must
    /// be called inside a tokio runtime.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn connect_lazy(config: ConsumerConfig) -> Result<Self> {
        Secured::plain(config).connect_lazy()
    }

    fn start(core: ConsumerCore, Secured { config, security, .. }: &Secured<ConsumerConfig>) -> Result<Self> {
        let changed = Arc::new(Notify::new());
        let front = ConsumerFront::new(core, config, Arc::clone(&changed));
        let consumer = Self {
            host: Host::start(front, &config.client, security)?,
            _owner: None,
            changed,
            listener: Arc::default(),
            exit: Arc::default(),
            max_poll_records: config.max_poll_records,
            wake_interval: (config.max_poll_interval / 3).min(MAX_WAIT),
            api_timeout: config.client.api_timeout,
        };
        Ok(Self { _owner: Some(Arc::new(Owner(consumer.clone()))), ..consumer })
    }

    fn unowned(&self) -> Self {
        Self { _owner: None, ..self.clone() }
    }

    /// Subscribes to these topics as a member of the group. This replaces an earlier subscription. The consumer joins
    /// the group at the next poll.
    ///
    /// # Errors
    /// The consumer has no group id, or partitions were assigned with [`Consumer::assign`].
    pub fn subscribe<Via>(&self, topics: &(impl Topics<Via> + ?Sized)) -> Result<()> {
        self.host.with(|front, now| front.select(|core| core.subscribe(now, &topics.topic_names())))
    }

    /// Subscribes to these topics like [`Consumer::subscribe`], with a listener for changes of the assignment.
    ///
    /// # Errors
    /// The same errors as [`Consumer::subscribe`].
    pub fn subscribe_with<Via>(
        &self,
        topics: &(impl Topics<Via> + ?Sized),
        listener: Arc<dyn RebalanceListener>,
    ) -> Result<()> {
        *self.listener.lock().unwrap_or_else(PoisonError::into_inner) = Some(listener);
        self.subscribe(topics)
    }

    /// Assigns these partitions to the consumer, bypassing the group's assignment. Reading starts at the group's
    /// committed offset if there is one; otherwise `offset_reset` applies.
    ///
    /// # Errors
    /// The consumer is subscribed to topics.
    pub fn assign(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.host.with(|front, now| front.select(|core| core.assign(now, partitions)))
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

    /// Connects to the leaders of `partitions`, waiting up to `timeout`. Returns the partitions that then still have
    /// no leader or no connection to it, each with the error that explains why. Cancel-safe.
    pub async fn reach_leaders(
        &self,
        partitions: &[TopicPartition],
        timeout: Duration,
    ) -> BTreeMap<TopicPartition, ClientError> {
        self.host.reach_leaders(partitions, timeout).await
    }

    /// Returns the cause if the consumer can reach no broker, or cannot find or reach its group's coordinator. The
    /// consumer keeps reconnecting, so the error may be gone a moment later.
    #[must_use]
    pub fn obstacle(&self) -> Option<ClientError> {
        self.host.peek(|front, _| {
            let cluster = front.core.cluster();
            cluster.problem().or_else(|| cluster.coordinator_error())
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

    /// Sets the position of a partition to `offset`.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer.
    pub fn seek(&self, partition: &TopicPartition, offset: Offset) -> Result<()> {
        interrupt();
        self.host.with(|front, _| front.core.seek(partition, offset))
    }

    /// Seeks to the offset that `spec` describes, for example the earliest. The next poll looks the offset up.
    ///
    /// # Errors
    /// The partition is not assigned to this consumer.
    pub fn seek_to(&self, partition: &TopicPartition, spec: OffsetSpec) -> Result<()> {
        interrupt();
        self.host.with(|front, _| front.core.seek_to(partition, spec))
    }

    /// Stops fetching these partitions until [`Consumer::resume`]. A partition that a rebalance takes away is still
    /// paused when it returns, unless it was resumed meanwhile.
    ///
    /// # Errors
    /// A partition is not assigned to this consumer.
    pub fn pause(&self, partitions: &[TopicPartition]) -> Result<()> {
        interrupt();
        self.host.with(|front, _| partitions.iter().try_for_each(|partition| front.core.pause(partition, true)))
    }

    /// Resumes fetching these partitions.
    ///
    /// # Errors
    /// A partition is not assigned to this consumer.
    pub fn resume(&self, partitions: &[TopicPartition]) -> Result<()> {
        self.host.with(|front, _| partitions.iter().try_for_each(|partition| front.core.pause(partition, false)))
    }

    /// Returns the offset of the next record that `poll` will return. Waits until it is known. Cancel-safe: it
    /// changes nothing.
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
        self.host.peek(|front, _| front.core.next_offsets())
    }

    /// Returns the positions that the consumer had to move since the last call, as when retention has deleted unread
    /// records. It keeps 1,024 of them, and logs each as a warning.
    #[must_use]
    pub fn take_resets(&self) -> Vec<PositionReset> {
        self.host.peek(|front, _| front.core.take_resets())
    }

    /// Looks up one offset per partition. `specs` says which offset, for example the first at or after a timestamp. The
    /// offset is -1 if no record matches. Cancel-safe: it changes nothing.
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

    /// Returns the high watermarks of the assigned partitions, as of the last fetches or lookups.
    #[must_use]
    pub fn high_watermarks(&self) -> BTreeMap<TopicPartition, Offset> {
        self.host.peek(|front, _| front.core.high_watermarks())
    }
}
