//! The metadata image and the partitions' read views. Client connections read both directly, without sending a message
//! to an actor.

mod campaigns;
mod contacts;
mod hints;
mod leaderless;
mod observed;
mod presence;
mod space;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use millrace_metadata::Image;
use millrace_metadata::config::MAX_LOG_BYTES;
use millrace_replica::{DiskSpace, Generation, PartitionView, ReplyTo};
use millrace_tier::StoreHealth;
use millrace_types::{BrokerId, Instant, LeaderEpoch, TopicPartition};
use parking_lot::{Mutex, MutexGuard, RwLock};

pub(crate) use self::campaigns::ELECTIONS;
pub use self::campaigns::{Campaigns, Granted};
pub use self::contacts::{Contact, Contacts};
pub use self::hints::{Hint, Hints};
pub use self::leaderless::{ELECTION_WAIT, LeaderQuery, LeaderlessPartitions};
pub use self::observed::{GossipState, GossipedLoad, Liveness, ObservedState, Progress};
pub(crate) use self::presence::Gaps;
pub use self::presence::Presence;
pub use self::space::size;
use crate::vitals::{ClusterClock, Vitals};

/// The leader of a partition, as far as this broker knows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The broker that leads the partition. It is reachable from this broker.
    pub broker: BrokerId,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The in-sync replicas, which always include the leader.
    pub in_sync: Arc<[BrokerId]>,
}

/// The metadata image, the views of all local replicas, and the leader hints of other brokers.
#[derive(Debug)]
pub struct Directory {
    image: ArcSwap<Image>,
    partitions: RwLock<HashMap<TopicPartition, Arc<PartitionView>>>,
    hints: Hints,
    leaderless: LeaderlessPartitions,
    campaigns: Mutex<Campaigns>,
    contacts: Contacts,
    observed: ObservedState,
    presence: Presence,
    vitals: Arc<Vitals>,
    clock: Arc<ClusterClock>,
    space: Arc<DiskSpace>,
    store: Arc<StoreHealth>,
    generation: Generation,
}

impl Directory {
    /// Creates a directory with `image` and no partition views.
    #[must_use]
    pub fn new(image: Image) -> Self {
        let generation = Generation::default();
        Self {
            image: ArcSwap::from_pointee(image),
            partitions: RwLock::default(),
            hints: Hints::new(generation.clone()),
            leaderless: LeaderlessPartitions::default(),
            campaigns: Mutex::new(Campaigns::new(ELECTIONS)),
            contacts: Contacts::default(),
            observed: ObservedState::default(),
            presence: Presence::default(),
            vitals: Arc::default(),
            clock: Arc::default(),
            space: Arc::default(),
            store: Arc::default(),
            generation,
        }
    }

    /// A counter that grows whenever a Metadata response could change: topics, brokers, reachability, leaders or
    /// replicas.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation.current()
    }

    /// The leader hints: each is another broker's announcement that it leads a partition.
    #[must_use]
    pub const fn hints(&self) -> &Hints {
        &self.hints
    }

    /// The peer addresses of the brokers.
    #[must_use]
    pub const fn contacts(&self) -> &Contacts {
        &self.contacts
    }

    /// The latest gossip about each broker, and the progress of cluster operations such as drains and rebalances.
    #[must_use]
    pub const fn observed(&self) -> &ObservedState {
        &self.observed
    }

    /// Whether the other brokers may have missed this one.
    #[must_use]
    pub const fn presence(&self) -> &Presence {
        &self.presence
    }

    /// The measurements of disks and links, and the brokers that are degraded.
    #[must_use]
    pub const fn vitals(&self) -> &Arc<Vitals> {
        &self.vitals
    }

    /// The cluster's time.
    #[must_use]
    pub const fn clock(&self) -> &Arc<ClusterClock> {
        &self.clock
    }

    /// Outdates the cached Metadata responses after a change of the vitals.
    pub(crate) fn vitals_changed(&self) {
        self.generation.advance();
    }

    /// Whether this broker's remote store is that of the cluster.
    #[must_use]
    pub const fn store(&self) -> &Arc<StoreHealth> {
        &self.store
    }

    /// The space on this broker's disk.
    #[must_use]
    pub const fn space(&self) -> &Arc<DiskSpace> {
        &self.space
    }

    /// The partitions whose leaders are being elected, and the requests that wait for those elections.
    #[must_use]
    pub const fn leaderless(&self) -> &LeaderlessPartitions {
        &self.leaderless
    }

    /// Locks the permits for elections, which the sessions and the replicas of all threads share.
    pub fn campaigns(&self) -> MutexGuard<'_, Campaigns> {
        self.campaigns.lock()
    }

    /// Marks new partitions as leaderless, so that requests wait for their first election. Skips a partition whose
    /// leader is already known, because no election would follow to wake the waiting requests.
    pub fn expect_leaders(&self, now: Instant, partitions: Vec<TopicPartition>) {
        let without = partitions.into_iter().filter(|partition| self.leader(partition).is_none());
        without.for_each(|partition| self.leaderless.begin(now, partition));
    }

    /// Notes that a connection to `broker` has ended. If the broker still counts as reachable, leader lookups wait
    /// until the session layer reports whether the broker can still be reached.
    pub fn note_disconnect(&self, now: Instant, broker: BrokerId) {
        if self.hints.is_reachable(broker) {
            self.leaderless.note_disconnect(now, broker);
        }
    }

    /// Updates the table of leaderless partitions after the partition's leader may have changed. Returns the requests
    /// whose wait is over; the caller must answer them.
    #[must_use = "the returned requests must be answered"]
    pub fn update_leaderless(&self, now: Instant, partition: &TopicPartition) -> Vec<ReplyTo> {
        let image = self.image();
        let exists =
            image.topic_by_id(partition.topic).and_then(|topic| topic.assignment(partition.partition)).is_some();
        if exists && self.leader(partition).is_none() {
            self.leaderless.begin(now, *partition);
            return Vec::new();
        }
        self.leaderless.end(partition)
    }

    /// Whether `broker` is the local broker, or a peer with an established session.
    #[must_use]
    pub fn is_reachable(&self, broker: BrokerId) -> bool {
        self.image.load().local().broker == Some(broker) || self.hints.is_reachable(broker)
    }

    /// Whether this broker reaches a majority of the acceptors, which may be a minority of the brokers.
    #[must_use]
    pub fn reaches_acceptors(&self, image: &Image) -> bool {
        2 * image.acceptors().iter().filter(|one| self.is_reachable(one.broker)).count() > image.acceptors().len()
    }

    /// Returns the partition's leader according to the local replica or the hints of other brokers, whichever has the
    /// greater epoch. `None` if the leader is unknown or unreachable.
    #[must_use]
    pub fn leader(&self, partition: &TopicPartition) -> Option<Leader> {
        let view = self.partition(partition);
        let hint = self.hints.get(partition);
        let known = view.as_ref().map_or(0, |view| view.epoch());
        let hint = hint.filter(|hint| hint.epoch >= known);
        let from_hint = |hint: Hint| Leader { broker: hint.leader, epoch: hint.epoch, in_sync: hint.in_sync };
        let seen = view.as_ref().and_then(|view| {
            let (broker, epoch) = view.leader()?;
            let own = view.leader_epoch().map(|_| view.in_sync_brokers()).filter(|brokers| !brokers.is_empty());
            let hinted = hint.as_ref().filter(|hint| (hint.leader, hint.epoch) == (broker, epoch));
            let in_sync = match (own, hinted) {
                (Some(own), _) => own,
                (None, Some(hint)) => Arc::clone(&hint.in_sync),
                (None, None) => Arc::from([broker]),
            };
            Some(Leader { broker, epoch, in_sync })
        });
        let leader = match (seen, hint) {
            (Some(seen), Some(hint)) if hint.epoch > seen.epoch => from_hint(hint),
            (Some(seen), _) => seen,
            (None, Some(hint)) => from_hint(hint),
            (None, None) => return None,
        };
        Some(leader).filter(|leader| self.is_reachable(leader.broker))
    }

    /// The in-sync replicas as reported by the partition's last known leader, which may be this broker. `None` if no
    /// leader was ever known.
    #[must_use]
    pub fn last_in_sync(&self, partition: &TopicPartition) -> Option<Arc<[BrokerId]>> {
        let view = self.partition(partition);
        let own = view.map(|view| (view.led_epoch(), view.in_sync_brokers()));
        let own = own.filter(|(epoch, brokers)| *epoch > 0 && !brokers.is_empty());
        let from_hint = self.hints.get(partition).map(|hint| (hint.epoch, hint.in_sync));
        own.into_iter().chain(from_hint).max_by_key(|(epoch, _)| *epoch).map(|(_, brokers)| brokers)
    }

    /// The newest metadata image.
    #[must_use]
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Publishes a newer image; called by the host of the metadata core.
    pub fn publish_image(&self, image: Arc<Image>) {
        self.contacts.follow(&self.image.load(), &image);
        self.space.set_reserve(image.defaults().move_reserve_bytes);
        self.space.set_limit(image.local().config.get(MAX_LOG_BYTES).map(i64::unsigned_abs));
        self.image.store(image);
        self.generation.advance();
    }

    /// The read view of the partition's local replica; `None` if this broker stores no log of the partition.
    #[must_use]
    pub fn partition(&self, partition: &TopicPartition) -> Option<Arc<PartitionView>> {
        self.partitions.read().get(partition).cloned()
    }

    /// Publishes a replica's view; called by its host when the replica starts.
    pub fn publish(&self, view: Arc<PartitionView>) {
        view.count_changes_in(&self.generation);
        self.partitions.write().insert(view.partition, view);
        self.generation.advance();
    }

    /// Withdraws a replica's view; called by its host when the replica is deleted.
    pub fn withdraw(&self, partition: &TopicPartition) {
        self.partitions.write().remove(partition);
        self.generation.advance();
    }

    /// The views of the local replicas for which `is_wanted` is true, in the order of their partitions.
    #[must_use]
    pub fn partitions_where(&self, is_wanted: impl Fn(&PartitionView) -> bool) -> Vec<Arc<PartitionView>> {
        let mut views: Vec<_> = self.partitions.read().values().filter(|view| is_wanted(view)).cloned().collect();
        views.sort_unstable_by_key(|view| view.partition);
        views
    }

    /// The bytes in the log of each replica hosted here.
    #[must_use]
    pub fn log_sizes(&self) -> BTreeMap<TopicPartition, u64> {
        self.partitions.read().values().map(|view| (view.partition, view.log.size_bytes())).collect()
    }

    /// Number of replicas hosted here.
    #[must_use]
    pub fn len(&self) -> usize {
        self.partitions.read().len()
    }

    /// Whether no replica is hosted here.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}
