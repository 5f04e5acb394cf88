//! Holds topics to the operator's rules, and to each broker's pool of replicas.
//!
//! Commands are planned one after another, so concurrent requests to several brokers cannot exceed a sum together.

use std::collections::BTreeMap;

use millrace_pools::{Charge, Kind, Owner, Pool};
use millrace_types::acl::ResourceType;
use millrace_types::{BrokerId, ErrorCode};

use super::edit::{Configs, invalid};
use crate::config::topic_rules::{PARTITIONS, REPLICAS};
use crate::config::{MAX_REPLICAS, TopicRules};
use crate::entry::TopicRecord;
use crate::image::Image;
use crate::membership::Feature;
use crate::outcome::{ItemError, Outcome};
use crate::topic::{Assignment, Topic};

/// The room for the values of a topic's settings. The lists of throttled replicas grow with the partitions.
const SETTINGS_BYTES: usize = 4_096;
const SETTINGS_BYTES_PER_PARTITION: usize = 256;

const REMEDY: &str = "Delete topics, or raise its memory.budget.bytes or max.replicas.";

impl Image {
    /// The owner of the replicas and segments of the topic `name`. All topics without a user have one owner, since
    /// each further topic would otherwise get a part of the reserve.
    #[must_use]
    pub fn log_owner(&self, name: &str) -> Owner {
        if self.defaults().is_of_cluster(name) {
            return Owner::Broker;
        }
        self.resource_owner(ResourceType::Topic, name).unwrap_or_else(|| Owner::Topic("*".into()))
    }

    /// Whether rules or pools limit new topics, and all brokers know the commands that pass those limits.
    #[must_use]
    pub fn has_passable_limits(&self) -> bool {
        let has_pool = self.data_brokers().any(|broker| broker.policy.contains_key(MAX_REPLICAS.name));
        (has_pool || self.defaults().rules != TopicRules::default()) && self.membership().supports(Feature::TopicRules)
    }
}

impl ItemError {
    /// Whether a broker's pool of replicas had no room.
    #[must_use]
    pub fn is_lack_of_replica_room(&self) -> bool {
        self.code == ErrorCode::PolicyViolation && self.message.ends_with(REMEDY)
    }
}

/// The sums that limit new partitions, with those that one command has added so far.
pub(super) struct Limits<'a> {
    image: &'a Image,
    /// The partitions under each prefix whose bound was needed.
    totals: BTreeMap<&'a str, usize>,
    pools: BTreeMap<BrokerId, Pool>,
    charges: BTreeMap<(BrokerId, Owner), Charge>,
    /// The cluster's partitions, until the existing replicas are charged. That visits all topics, so it waits until
    /// a pool could be nearly full.
    uncharged: Option<usize>,
    has_reserve: bool,
}

impl<'a> Limits<'a> {
    pub(super) fn new(image: &'a Image) -> Self {
        let pools = image.data_brokers().filter_map(|broker| {
            Some((broker.id, Pool::new(Kind::Replicas, broker.policy.get(MAX_REPLICAS.name)?.parse().ok()?)))
        });
        let pools = pools.collect();
        let uncharged = Some(image.partition_count());
        Self { image, totals: BTreeMap::new(), pools, charges: BTreeMap::new(), uncharged, has_reserve: false }
    }

    /// The limits for an administrator, who may take every free place, whoever will own the topic.
    pub(super) fn with_reserve(image: &'a Image) -> Self {
        Self { has_reserve: true, ..Self::new(image) }
    }

    /// Checks a `topic` in place of `old`, which the image lacks already. As in a change, only the differences count.
    pub(super) fn replace(&mut self, old: &Topic, topic: &TopicRecord) -> Outcome<()> {
        let TopicRecord { name, partitions, overrides, .. } = topic;
        let was = factor(&old.partitions);
        let is = factor(partitions);
        if is != was {
            check_factor(self.image, name, is)?;
        }
        check_settings(self.image, name, partitions.len(), Some(&old.overrides), overrides)?;
        if is > was || partitions.len() > old.partitions.len() { self.add(name, 0, partitions) } else { Ok(()) }
    }

    /// Counts a new topic, or refuses it.
    pub(super) fn create(&mut self, topic: &TopicRecord) -> Outcome<()> {
        let TopicRecord { name, partitions, overrides, .. } = topic;
        check_factor(self.image, name, factor(partitions))?;
        check_settings(self.image, name, partitions.len(), None, overrides)?;
        self.add(name, 0, partitions)
    }

    /// Counts the `new` partitions of a topic that has `present` ones, or refuses them.
    pub(super) fn add(&mut self, name: &str, present: usize, new: &[Assignment]) -> Outcome<()> {
        let image = self.image;
        let defaults = self.image.defaults();
        if defaults.is_of_cluster(name) {
            return Ok(());
        }
        defaults.rules.check(name, PARTITIONS, &(present + new.len()).to_string())?;
        let bounds = defaults.rules.totals(name);
        for &bound in &bounds {
            let under = limited(image).filter(|topic| topic.name.starts_with(&bound.prefix));
            let count = || under.map(|topic| topic.partitions.len()).sum::<usize>();
            let total = *self.totals.entry(bound.prefix.as_str()).or_insert_with(count);
            bound.check(name, &(total + new.len()).to_string())?;
        }
        self.take_replicas(name, new)?;
        for bound in bounds {
            *self.totals.entry(bound.prefix.as_str()).or_default() += new.len();
        }
        Ok(())
    }

    fn take_replicas(&mut self, name: &str, new: &[Assignment]) -> Outcome<()> {
        let Some(least) = self.pools.values().map(Pool::size).min() else { return Ok(()) };
        let image = self.image;
        self.uncharged = self.uncharged.map(|partitions| partitions + new.len());
        if self.uncharged.take_if(|partitions| *partitions >= least / 4 * 3).is_some() {
            for topic in limited(image) {
                self.charge(&image.log_owner(&topic.name), by_broker(&topic.partitions));
            }
        }
        let owner = image.log_owner(name);
        let wanted = by_broker(new);
        for (broker, count) in &wanted {
            let pool = self.pools.get(broker).filter(|pool| !self.has_reserve || pool.used() + count > pool.size());
            if let Some(Err(full)) = pool.map(|pool| pool.account(&owner).take(*count)) {
                let text =
                    format!("Topic '{name}' needs {count} more replicas on broker {broker}, but {full}. {REMEDY}");
                return Err(ItemError::new(ErrorCode::PolicyViolation, text));
            }
        }
        self.charge(&owner, wanted);
        Ok(())
    }

    fn charge(&mut self, owner: &Owner, replicas: BTreeMap<BrokerId, usize>) {
        for (broker, count) in replicas {
            let Some(pool) = self.pools.get(&broker) else { continue };
            let charge = self.charges.entry((broker, owner.clone())).or_insert_with(|| pool.account(owner).charge(0));
            charge.set(charge.amount() + count);
        }
    }
}

/// The cluster creates its own topics on demand. They do not count, so that they cannot use up the reserve.
fn limited(image: &Image) -> impl Iterator<Item = &Topic> {
    image.unsorted_topics().map(|topic| &**topic).filter(move |topic| !image.defaults().is_of_cluster(&topic.name))
}

fn factor(partitions: &[Assignment]) -> usize {
    partitions.first().map_or(0, |first| first.target_replicas().len())
}

fn by_broker(partitions: &[Assignment]) -> BTreeMap<BrokerId, usize> {
    let mut counts = BTreeMap::new();
    for broker in partitions.iter().flat_map(Assignment::target_replicas) {
        *counts.entry(*broker).or_default() += 1;
    }
    counts
}

/// Checks a new number of replicas for a partition of the topic `name`.
pub(super) fn check_factor(image: &Image, name: &str, replicas: usize) -> Outcome<()> {
    let defaults = image.defaults();
    if defaults.is_of_cluster(name) { Ok(()) } else { defaults.rules.check(name, REPLICAS, &replicas.to_string()) }
}

/// Checks the `new` settings of the topic `name`. Every broker holds them in memory, so their size has a limit too.
pub(super) fn check_settings(
    image: &Image,
    name: &str,
    partitions: usize,
    old: Option<&Configs>,
    new: &Configs,
) -> Outcome<()> {
    if image.defaults().is_of_cluster(name) {
        return Ok(());
    }
    let size = |configs: &Configs| configs.values().map(String::len).sum::<usize>();
    let most = SETTINGS_BYTES + partitions * SETTINGS_BYTES_PER_PARTITION;
    if size(new) > most.max(old.map_or(0, size)) {
        return Err(invalid(&format!("The values of the settings of topic '{name}' exceed {most} bytes.")));
    }
    image.defaults().rules.check_settings(name, &image.layers(), old, new)
}
