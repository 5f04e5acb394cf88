//! The replicated cluster metadata at one metadata epoch.

pub(crate) mod apps;
mod check;
mod owners;
mod remote_store;
mod switches;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use millrace_types::{BrokerId, DirectoryId, Timestamp, TopicId, TopicPartition};

use crate::adoption::Adoption;
use crate::broker::Broker;
use crate::chain::ChainHash;
use crate::config::{BrokerConfig, BrokerKey, Defaults, DynamicConfigs, Layers, TopicSettings, policy};
use crate::deleted::DeletedTopics;
use crate::force::generation_of;
use crate::identity::{Acceptor, Proposal};
use crate::membership::{FEATURE_LEVEL, Feature, Membership, returned_directory};
use crate::named::{ByCollidingName, ById, ByName};
use crate::security::{Authorizer, Security};
use crate::shards::ShardedSet;
use crate::tiering::Tiering;
use crate::topic::Topic;

/// The part of an image that is not replicated: the local broker's id and startup configuration, from which its
/// effective settings are computed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalState {
    /// The broker that holds the image.
    pub broker: Option<BrokerId>,
    /// The configuration with which the broker was started.
    pub config: BrokerConfig,
    /// The feature level of the broker's release, to which it finalizes an upgrade. Tests and the simulator set that of
    /// an earlier or a later release.
    pub release_level: u16,
}

impl Default for LocalState {
    fn default() -> Self {
        Self { broker: None, config: BrokerConfig::default(), release_level: FEATURE_LEVEL }
    }
}

/// Client metrics subscriptions by name, each with the keys that are set.
pub type ClientMetrics = BTreeMap<String, BTreeMap<String, String>>;

/// The configuration of groups by name, each with the keys that are set.
pub type GroupConfigs = BTreeMap<String, BTreeMap<String, String>>;

/// The metadata at one epoch. Cloning is cheap, since clones share their content.
///
/// Invariants (I16), checked by [`Image::check`]:
/// - the maps by name, by id and by public id hold the same topics;
/// - every replica of every partition is on a registered broker;
/// - every partition has a replica;
/// - every topic has the policy that follows from the image;
/// - credentials and quotas are valid, and both lists of ACLs hold the same ones.
#[derive(Debug, Clone)]
pub struct Image {
    pub(crate) epoch: u64,
    pub(crate) hash: ChainHash,
    pub(crate) cluster_id: String,
    /// The lowest feature level of the founder and of all registrations since, or 0 if that is unknown.
    pub(crate) founding_level: u16,
    pub(crate) acceptors: Arc<[Acceptor]>,
    pub(crate) proposal: Option<Proposal>,
    pub(crate) brokers: Arc<BTreeMap<BrokerId, Broker>>,
    /// For each broker, a counter that grows with every registered process start, even after a change of data
    /// directory.
    pub(crate) starts: Arc<BTreeMap<BrokerId, u64>>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) security: Arc<Security>,
    pub(crate) tiering: Arc<Tiering>,
    pub(crate) adoption: Arc<Adoption>,
    /// Our id of each topic whose public id is that of its source.
    pub(crate) by_source_id: Arc<BTreeMap<TopicId, TopicId>>,
    pub(crate) deleted: Arc<DeletedTopics>,
    by_name: ShardedSet<ByName>,
    by_id: ShardedSet<ById>,
    partitions: usize,
    /// The cached result of [`Self::promoted_level_at`]. Each change of a topic clears it.
    promoted_level_at: OnceLock<Option<Timestamp>>,
    /// The topic names that contain `.` or `_`, and so could collide with another topic in metric names.
    collisions: ShardedSet<ByCollidingName>,
    pub(crate) configs: Arc<DynamicConfigs>,
    pub(crate) client_metrics: Arc<ClientMetrics>,
    pub(crate) group_configs: Arc<GroupConfigs>,
    local: Arc<LocalState>,
    /// The brokers that the local broker cannot reach. Set only while it plans a command, and not part of the
    /// replicated state.
    unreachable: Arc<BTreeSet<BrokerId>>,
    defaults: Arc<Defaults>,
    authorizer: Arc<Authorizer>,
}

impl Image {
    /// The image of epoch 0: no cluster, no broker, no topic.
    #[must_use]
    pub fn new(local: LocalState) -> Self {
        let configs = DynamicConfigs::default();
        let defaults = Arc::new(Defaults::resolve(&layers(&configs, &local)));
        let authorizer = Arc::new(Authorizer::of(&local.config));
        Self {
            epoch: 0,
            hash: ChainHash::default(),
            cluster_id: String::new(),
            founding_level: 0,
            acceptors: Arc::default(),
            proposal: None,
            brokers: Arc::default(),
            starts: Arc::default(),
            membership: Arc::default(),
            security: Arc::default(),
            tiering: Arc::default(),
            adoption: Arc::default(),
            by_source_id: Arc::default(),
            deleted: Arc::default(),
            by_name: ShardedSet::new(),
            by_id: ShardedSet::new(),
            partitions: 0,
            promoted_level_at: OnceLock::new(),
            collisions: ShardedSet::new(),
            configs: Arc::new(configs),
            client_metrics: Arc::default(),
            group_configs: Arc::default(),
            local: Arc::new(local),
            unreachable: Arc::default(),
            defaults,
            authorizer,
        }
    }

    /// Returns a copy of the image with these brokers marked as unreachable. Replica placement avoids them as long as
    /// enough other brokers exist.
    #[must_use]
    pub fn with_unreachable(&self, unreachable: BTreeSet<BrokerId>) -> Self {
        Self { unreachable: Arc::new(unreachable), ..self.clone() }
    }

    /// Whether the broker was marked by [`Image::with_unreachable`].
    #[must_use]
    pub fn is_unreachable(&self, broker: BrokerId) -> bool {
        self.unreachable.contains(&broker)
    }

    /// The metadata epoch. It grows by one with each entry, and leaps when the log is forced.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// How often an operator has forced the log (M16).
    #[must_use]
    pub const fn generation(&self) -> u64 {
        generation_of(self.epoch)
    }

    /// The hash chain over the entries applied.
    #[must_use]
    pub const fn hash(&self) -> ChainHash {
        self.hash
    }

    /// The cluster id; empty before the first entry.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The acceptors that vote on the next entry. Empty until the first entry names them or a broker registers.
    #[must_use]
    pub fn acceptors(&self) -> &[Acceptor] {
        &self.acceptors
    }

    /// Identifies the proposal that became the last entry. `None` if the cluster's only acceptor wrote that entry
    /// directly, without a Paxos round.
    #[must_use]
    pub const fn proposal(&self) -> Option<Proposal> {
        self.proposal
    }

    /// The registered brokers by id.
    #[must_use]
    pub fn brokers(&self) -> &BTreeMap<BrokerId, Broker> {
        &self.brokers
    }

    /// The broker that is registered with `directory`.
    #[must_use]
    pub fn broker_on(&self, directory: DirectoryId) -> Option<&Broker> {
        self.brokers.values().find(|broker| broker.directory == directory)
    }

    /// The broker `id`.
    #[must_use]
    pub fn broker(&self, id: BrokerId) -> Option<&Broker> {
        self.brokers.get(&id)
    }

    /// Returns a number that identifies the last registered process of broker `id`, or `None` if it never registered.
    /// The number grows with each restart. Unlike an incarnation, it does not start over on a new data directory.
    #[must_use]
    pub fn start_of(&self, id: BrokerId) -> Option<u64> {
        self.starts.get(&id).copied()
    }

    /// Whether the cluster's feature level is below that of this broker's release.
    ///
    /// This is true again after each upgrade, so it must not gate a feature. [`Membership::supports`] does that.
    #[must_use]
    pub fn has_upgrade_to_finalize(&self) -> bool {
        self.membership.feature_level < self.local().release_level
    }

    /// The feature level, the brokers that are joining or were removed, and cluster operations such as decommissions.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The users, ACLs and quotas.
    #[must_use]
    pub fn security(&self) -> &Security {
        &self.security
    }

    /// The id of the remote store, and the purges.
    #[must_use]
    pub const fn tiering(&self) -> &Arc<Tiering> {
        &self.tiering
    }

    /// Whether the broker `id` was removed, and its id has not been given to another data directory since.
    #[must_use]
    pub fn is_vacated(&self, id: BrokerId) -> bool {
        let is_in_use = self.brokers.contains_key(&id) || self.membership.admitted.contains_key(&id);
        !is_in_use && self.membership.has_removed_id(id)
    }

    /// Whether healing has removed the broker of `directory`, and no other directory has had its id since. A return
    /// would otherwise take the place of that successor during its next restart.
    #[must_use]
    pub fn may_return(&self, directory: DirectoryId) -> bool {
        let removed = &self.membership.removed;
        let admitted = &self.membership.admitted;
        removed.iter().find(|one| one.directory == directory && one.was_lost).is_some_and(|own| {
            let is_last = removed.iter().rfind(|one| one.broker == own.broker) == Some(own);
            let is_free = admitted.get(&own.broker).is_none_or(|one| one.directory == returned_directory(directory));
            is_last && is_free && !self.brokers.contains_key(&own.broker)
        })
    }

    /// Whether the broker on this data directory decides the metadata without any other.
    #[must_use]
    pub fn is_only_acceptor(&self, directory: DirectoryId) -> bool {
        matches!(self.acceptors(), [only] if only.directory == directory)
    }

    /// The registered brokers, ordered by id, without those that an operation such as a decommission is removing.
    pub fn staying_brokers(&self) -> impl Iterator<Item = &Broker> {
        self.brokers.values().filter(|broker| !self.membership.is_leaving(broker.id))
    }

    /// The brokers that may get new replicas, ordered by id.
    pub fn data_brokers(&self) -> impl Iterator<Item = &Broker> {
        self.staying_brokers().filter(|broker| broker.holds_data())
    }

    /// The topic named `name`.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.by_name.get(ByName::hash(name), name).map(|named| &named.0)
    }

    /// The topic with this id.
    #[must_use]
    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.by_id.get(ById::hash(id), &id).map(|identified| &identified.0)
    }

    /// Whether the metadata have this partition.
    #[must_use]
    pub fn lists(&self, partition: TopicPartition) -> bool {
        self.topic_by_id(partition.topic).is_some_and(|topic| topic.assignment(partition.partition).is_some())
    }

    /// Whether the deletion of this topic is recorded. A topic that is merely absent may be newer than the image.
    #[must_use]
    pub fn has_deleted(&self, id: TopicId) -> bool {
        self.deleted.contains(id) && self.topic_by_id(id).is_none()
    }

    /// All topics, sorted by name. Each call sorts them again.
    pub fn topics(&self) -> impl ExactSizeIterator<Item = &Arc<Topic>> {
        let mut topics: Vec<&Arc<Topic>> = self.by_name.iter().map(|named| &named.0).collect();
        topics.sort_unstable_by(|left, right| left.name.cmp(&right.name));
        topics.into_iter()
    }

    /// All topics, in an order that depends only on their ids. This is cheaper than [`Image::topics`].
    pub fn unsorted_topics(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.by_id.iter().map(|identified| &identified.0)
    }

    /// The total number of partitions.
    #[must_use]
    pub fn partition_count(&self) -> usize {
        self.partitions
    }

    /// The number of topics.
    #[must_use]
    pub fn topic_count(&self) -> usize {
        self.by_name.len()
    }

    /// The dynamic configuration of brokers.
    #[must_use]
    pub fn broker_configs(&self) -> &DynamicConfigs {
        &self.configs
    }

    /// The client metrics subscriptions (KIP-714) by name. Each has at least one key.
    #[must_use]
    pub fn client_metrics(&self) -> &ClientMetrics {
        &self.client_metrics
    }

    /// The groups that have a configuration (KIP-848).
    #[must_use]
    pub fn group_configs(&self) -> &GroupConfigs {
        &self.group_configs
    }

    /// The configuration layers that apply to the local broker.
    #[must_use]
    pub fn layers(&self) -> Layers<'_> {
        layers(&self.configs, &self.local)
    }

    /// The effective settings of the local broker.
    #[must_use]
    pub fn defaults(&self) -> &Defaults {
        &self.defaults
    }

    /// The local broker's id and startup configuration.
    #[must_use]
    pub fn local(&self) -> &LocalState {
        &self.local
    }

    /// Returns the name of an existing topic that equals `name` when `.` and `_` count as the same character.
    /// Always `None` if `name` contains neither character.
    #[must_use]
    pub fn colliding(&self, name: &str) -> Option<&Arc<str>> {
        if ByCollidingName::is_possible(name) {
            let key = ByCollidingName(Arc::from(name));
            self.collisions.get(key.hash(), &key).map(|colliding| &colliding.0)
        } else {
            None
        }
    }

    /// Removes a topic.
    pub(crate) fn remove(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let ById(topic) = self.by_id.take(ById::hash(id), &id)?;
        self.partitions -= topic.partitions.len();
        self.promoted_level_at = OnceLock::new();
        self.by_name.take(ByName::hash(&topic.name), &*topic.name);
        if ByCollidingName::is_possible(&topic.name) {
            let key = ByCollidingName(Arc::clone(&topic.name));
            self.collisions.take(key.hash(), &key);
        }
        Some(topic)
    }

    /// Inserts a topic, in place of the one with the same id if there is one.
    pub(crate) fn put(&mut self, mut topic: Topic) {
        topic.settings.origin = topic.origin();
        topic.settings.carried = topic.carried_producers();
        topic.policy = self.derive_policy(&topic);
        let replaced = self.topic_by_id(topic.id).map_or(0, |old| old.partitions.len());
        self.partitions = self.partitions - replaced + topic.partitions.len();
        self.promoted_level_at = OnceLock::new();
        let topic = Arc::new(topic);
        if ByCollidingName::is_possible(&topic.name) {
            let key = ByCollidingName(Arc::clone(&topic.name));
            self.collisions.replace(key.hash(), key);
        }
        self.by_name.replace(ByName::hash(&topic.name), ByName(Arc::clone(&topic)));
        self.by_id.replace(ById::hash(topic.id), ById(topic));
    }

    /// Recomputes the policy after a change of the brokers or the feature level. Older releases drop it from the
    /// registrations, so each broker keeps its own values until the upgrade is finalized.
    pub(crate) fn follow_policy(&mut self) {
        let is_shared = self.membership.supports(Feature::SharedDefaults);
        let mut agreed = if is_shared { policy::agreed(self.brokers.values()) } else { BTreeMap::new() };
        let kept = &self.membership.switches;
        agreed.retain(|key, _| !kept.contains_key(key));
        let factor = self.membership.follows_size.then(|| self.data_brokers().count().clamp(1, 3));
        if (&agreed, kept, factor) != (&self.configs.agreed, &self.configs.switches, self.configs.factor) {
            let configs = Arc::make_mut(&mut self.configs);
            configs.agreed = agreed;
            configs.switches = kept.clone();
            configs.factor = factor;
            self.resolve();
        }
    }

    /// The value of `key`, a replication factor. In a new cluster, an unset one follows the size of the cluster.
    #[must_use]
    pub fn replication_factor(&self, key: BrokerKey<i64>) -> i16 {
        let layers = self.layers();
        let factor = match layers.factor {
            Some(sized) if !layers.is_set(key) => sized as i64,
            _ => layers.get(key),
        };
        i16::try_from(factor).unwrap_or(i16::MAX)
    }

    /// Recomputes all effective settings after the dynamic configuration of brokers has changed.
    pub(crate) fn resolve(&mut self) {
        let layers = layers(&self.configs, &self.local);
        let defaults = Defaults::resolve(&layers);
        self.authorizer = Arc::new(Authorizer::resolve(&layers));
        // The defaults leave out the keys that only tiered topics inherit.
        if *self.defaults == defaults && self.tiering.topics == 0 {
            return;
        }
        self.defaults = Arc::new(defaults);
        let mut changed = Vec::new();
        for ById(topic) in self.by_id.iter() {
            let settings = TopicSettings::with_tiering(&topic.overrides, &topic.tiering, &layers);
            let settings = TopicSettings { origin: topic.origin(), carried: topic.carried_producers(), ..settings };
            if settings != topic.settings || self.derive_policy(topic) != topic.policy {
                changed.push(Topic { settings, ..Topic::clone(topic) });
            }
        }
        for topic in changed {
            self.put(topic);
        }
    }
}

fn layers<'a>(configs: &'a DynamicConfigs, local: &'a LocalState) -> Layers<'a> {
    // An offline tool has no broker id. The id -1 matches no broker, so no per-broker dynamic configuration applies.
    Layers::of(configs, local.broker.unwrap_or(BrokerId(-1)), &local.config)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::broker::Endpoint;
    use crate::entry::{Change, Entry};
    use uuid::Uuid;

    /// A broker with one listener.
    pub(crate) fn broker(id: i32) -> Broker {
        Broker {
            id: BrokerId(id),
            rack: None,
            endpoints: vec![Endpoint { listener: "PLAINTEXT".to_owned(), host: format!("b{id}"), port: 9092 }],
            directory: DirectoryId(Uuid::from_u128(u128::try_from(id).unwrap())),
            incarnation: 1,
            role: crate::BrokerRole::Data,
            peer: None,
            feature_level: 0,
            policy: [].into(),
        }
    }

    /// The image of broker 1 in a cluster of the brokers 1 to `brokers`.
    pub(crate) fn image(brokers: i32, config: &[(&str, &str)]) -> Image {
        let config = BrokerConfig::new(config.iter().copied()).unwrap();
        let mut image = Image::new(LocalState { broker: Some(BrokerId(1)), config, ..LocalState::default() });
        let mut changes = vec![Change::Genesis { cluster_id: "cluster".to_owned(), acceptors: Vec::new(), level: 0 }];
        changes.extend((1..=brokers).map(|id| Change::RegisterBroker(broker(id))));
        crate::apply(&mut image, &Entry::new(changes)).unwrap();
        image
    }
}
