//! Lists the changes that would drop jobs of a queue or break their order (queues Q15).
//!
//! The metadata do not know whether there are such jobs. So the broker that gets a request asks the coordinators about
//! its stakes, and refuses it only if one of them exists.
//!
//! The guard refuses these changes of the jobs' topic:
//!
//! - deleting the topic or its records, if unfinished jobs would be lost;
//! - switching off delays or tiered storage, or removing the queue from `queue.names`, while jobs are unfinished;
//! - adding partitions while an ordered queue has unfinished jobs;
//! - switching on compaction, even if the queue is empty.
//!
//! While the dead-letter topic has dead jobs that were neither sent again nor discarded, it refuses:
//!
//! - deleting that topic or those records, or lowering its retention, also through a default of the brokers;
//! - switching off its tiered storage or `errors.deadletterqueue.group.enable`;
//! - naming another dead-letter topic for the group, or none.
//!
//! It refuses these changes of the group:
//!
//! - deleting the queue, the group or its offsets, or moving the offsets forward, if unfinished jobs would be lost;
//! - switching off order by key or dead letters, or changing the isolation level, while jobs are unfinished;
//! - setting a later `share.auto.offset.reset` while there are jobs in partitions that the queue has not begun to read.
//!
//! The dead-letter topic cannot be deleted either while the queue has unfinished jobs, and has workers or still writes
//! dead letters.

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, Offset, TopicId, TopicPartition};

use crate::command::{ConfigOperation, ConfigResource, ResourceChange};
use crate::config::{
    DEAD_LETTER_TOPIC, GroupKey, Layers, QUEUE_GUARD_ENABLE, SHARE_AUTO_OFFSET_RESET, SHARE_GUARD_ENABLE,
    SHARE_ISOLATION_LEVEL, SHARE_ORDERING, TopicSettings, is_tiered, protects_jobs,
};
use crate::entry::Change;
use crate::image::Image;
use crate::membership::Feature;
use crate::plan::edit::Configs;
use crate::topic::Topic;

/// The jobs that a change would harm, if there are any.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stake {
    /// Their queue.
    pub queue: Arc<str>,
    /// Their state.
    pub jobs: Jobs,
    /// Where they are.
    pub place: Place,
    /// The harm, as the end of a sentence about the jobs.
    pub harm: &'static str,
    /// The topic whose guard refuses the change; `None` for the group's guard.
    pub guard: Option<Arc<str>>,
}

impl Stake {
    /// The group whose start offsets say which of the jobs are settled.
    #[must_use]
    pub fn reader(&self) -> Arc<str> {
        if self.jobs == Jobs::Dead { format!("{}.redrive", self.queue).into() } else { Arc::clone(&self.queue) }
    }
}

/// A state of jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Jobs {
    /// Neither accepted nor dead.
    Unfinished,
    /// Unfinished, in a partition for which the group has a start offset.
    Begun,
    /// Unfinished, in a partition for which it has none.
    NotBegun,
    /// Unfinished, while the queue has workers or writes dead letters.
    Active,
    /// Dead, and neither sent again nor discarded.
    Dead,
}

/// A part of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// All topics that the group reads, or that name it.
    Anywhere,
    /// One topic.
    Topic(TopicId),
    /// The offsets of a partition below this one.
    Below(TopicPartition, Offset),
}

const DELETED: &str = "would be deleted";
const EXPIRED: &str = "a lower retention could delete";
const FORGOTTEN: &str = "would lose their state";

/// Before the finalization, nobody could set the key that forces a change.
#[mutation(UnguardedQueues => false)]
pub(super) fn is_guarded(image: &Image, configs: &Configs) -> bool {
    image.membership().supports(Feature::SlowJobs)
        && QUEUE_GUARD_ENABLE.set_in(configs).or_else(|| SHARE_GUARD_ENABLE.set_in(configs)).unwrap_or(true)
}

fn in_topic(image: &Image, topic: &Topic, jobs: Jobs, place: Place, harm: &'static str) -> Vec<Stake> {
    let stake = |queue| Stake { queue, jobs, place, harm, guard: Some(Arc::clone(&topic.name)) };
    let is_target = |own: &Configs| own.get(DEAD_LETTER_TOPIC.name).is_some_and(|name| **name == *topic.name);
    match jobs {
        _ if topic.is_mirror() || !is_guarded(image, &topic.overrides) => Vec::new(),
        Jobs::Dead if !topic.settings.takes_dead_letters => Vec::new(),
        Jobs::Dead => {
            let queues = image.group_configs().iter().filter(|(_, own)| is_target(own) && protects_jobs(own));
            queues.map(|(id, _)| stake(Arc::from(id.as_str()))).collect()
        }
        _ => image.queues_of(topic).cloned().map(stake).collect(),
    }
}

fn in_group(image: &Image, id: &str, jobs: Jobs, place: Place, harm: &'static str) -> Vec<Stake> {
    let is_on = image.group_configs().get(id).is_some_and(|own| protects_jobs(own) && is_guarded(image, own));
    Vec::from_iter(is_on.then(|| Stake { queue: id.into(), jobs, place, harm, guard: None }))
}

/// The stakes of deleting the records at `place` in `topic`.
#[must_use]
pub fn of_deletion(image: &Image, topic: &Topic, place: Place) -> Vec<Stake> {
    [Jobs::Unfinished, Jobs::Dead].into_iter().flat_map(|jobs| in_topic(image, topic, jobs, place, DELETED)).collect()
}

/// The stakes of deleting `topic` itself. That also deletes the dead letters that come after the check.
#[must_use]
pub fn of_topic_deletion(image: &Image, topic: &Topic) -> Vec<Stake> {
    let mut stakes = of_deletion(image, topic, Place::Topic(topic.id));
    let senders = in_topic(image, topic, Jobs::Dead, Place::Anywhere, "could die during the deletion and be lost");
    stakes.extend(senders.into_iter().map(|stake| Stake { jobs: Jobs::Active, ..stake }));
    stakes
}

/// The stakes of adding partitions to `topic`.
#[must_use]
pub fn of_growth(image: &Image, topic: &Topic) -> Vec<Stake> {
    let harm = "later jobs of their keys would overtake in other partitions";
    let mut stakes = in_topic(image, topic, Jobs::Unfinished, Place::Topic(topic.id), harm);
    stakes.retain(|it| image.group_configs().get(&*it.queue).is_some_and(|own| value(own, SHARE_ORDERING) == "key"));
    stakes
}

/// The stakes of deleting the state that the group `id` has at `place`.
#[must_use]
pub fn of_forgetting(image: &Image, id: &str, place: Place) -> Vec<Stake> {
    in_group(image, id, Jobs::Begun, place, FORGOTTEN)
}

/// The stakes of setting a start offset of the group `id`. A negative one deletes the state.
#[must_use]
pub fn of_start(image: &Image, id: &str, partition: TopicPartition, start: Offset) -> Vec<Stake> {
    let (below, harm) = if start < 0 { (Offset::MAX, FORGOTTEN) } else { (start, "would be skipped") };
    in_group(image, id, Jobs::Begun, Place::Below(partition, below), harm)
}

/// The stakes of a change of settings. An invalid one is left to its plan.
#[must_use]
pub fn of_settings(image: &Image, change: &ResourceChange) -> Vec<Stake> {
    let stakes = match &change.resource {
        ConfigResource::Topic(name) => of_topic_settings(image, name, &change.operation),
        ConfigResource::Group(id) => of_group_settings(image, id, &change.operation),
        ConfigResource::Broker(id) => of_broker_settings(image, *id, &change.operation),
        ConfigResource::ClientMetrics(_) => None,
    };
    stakes.unwrap_or_default()
}

fn keeps_less(old: &TopicSettings, new: &TopicSettings) -> bool {
    // As an unsigned number, -1 is the greatest limit.
    let is_lower = |old: i64, new: i64| new.cast_unsigned() < old.cast_unsigned();
    is_lower(old.retention_ms, new.retention_ms) || is_lower(old.retention_bytes, new.retention_bytes)
}

/// A dead-letter topic can inherit its retention from the broker `id`, or from all.
fn of_broker_settings(image: &Image, id: Option<BrokerId>, operation: &ConfigOperation) -> Option<Vec<Stake>> {
    let Ok(Some(Change::SetBrokerConfig { overrides, .. })) = crate::plan::set_configs::broker(image, id, operation)
    else {
        return None;
    };
    let old = Layers { broker: id.and_then(|id| image.broker_configs().brokers.get(&id)), ..image.layers() };
    let new =
        if id.is_some() { Layers { broker: Some(&overrides), ..old } } else { Layers { default: &overrides, ..old } };
    let loses = |own: &Configs| keeps_less(&TopicSettings::resolve(own, &old), &TopicSettings::resolve(own, &new));
    let topics = image.topics().filter(|topic| topic.settings.takes_dead_letters && loses(&topic.overrides));
    Some(topics.flat_map(|topic| in_topic(image, topic, Jobs::Dead, Place::Topic(topic.id), EXPIRED)).collect())
}

fn of_topic_settings(image: &Image, name: &str, operation: &ConfigOperation) -> Option<Vec<Stake>> {
    let topic = image.topic(name).filter(|it| it.settings.takes_dead_letters || !it.settings.queues.is_empty())?;
    let configs =
        crate::plan::set_configs::overrides(image, topic, operation).ok().filter(|new| is_guarded(image, new))?;
    let old = &topic.settings;
    let new = TopicSettings::resolve(&configs, &image.layers());
    let at = |jobs, harm| in_topic(image, topic, jobs, Place::Topic(topic.id), harm);
    let mut stakes = at(Jobs::Unfinished, "retention would no longer spare");
    stakes.retain(|it| !new.queues.contains(&it.queue));
    let ends_tiering = topic.is_tiered() && !is_tiered(&configs);
    let harms = [
        (old.is_scheduled && !new.is_scheduled, Jobs::Unfinished, "could run before they are due"),
        (ends_tiering, Jobs::Unfinished, "may be only in the remote store"),
        (ends_tiering, Jobs::Dead, "may be only in the remote store"),
        (keeps_less(old, &new), Jobs::Dead, EXPIRED),
        (!new.takes_dead_letters, Jobs::Dead, "would no longer be protected"),
    ];
    stakes.extend(harms.into_iter().filter(|(applies, ..)| *applies).flat_map(|(_, jobs, harm)| at(jobs, harm)));
    Some(stakes)
}

fn value(configs: &Configs, key: GroupKey<String>) -> String {
    key.set_in(configs).or_else(|| key.key.default_text()).unwrap_or_default()
}

fn of_group_settings(image: &Image, id: &str, operation: &ConfigOperation) -> Option<Vec<Stake>> {
    let old = image.group_configs().get(id)?;
    let new = crate::plan::group_config::wanted(image, old, operation).ok()?;
    let changes = |key| value(old, key) != value(&new, key);
    let becomes = |key, text: &str| changes(key) && value(&new, key) == text;
    let begins_later = changes(SHARE_AUTO_OFFSET_RESET) && !becomes(SHARE_AUTO_OFFSET_RESET, "earliest");
    let harms = [
        (!protects_jobs(&new), Jobs::Unfinished, "would belong to no guarded queue"),
        (becomes(SHARE_ORDERING, "none"), Jobs::Unfinished, "would lose their order"),
        (becomes(DEAD_LETTER_TOPIC, ""), Jobs::Unfinished, "could be dropped without a dead letter"),
        (changes(SHARE_ISOLATION_LEVEL), Jobs::Unfinished, "were sent for another isolation level"),
        (begins_later, Jobs::NotBegun, "would be skipped"),
    ];
    let first = harms.into_iter().find(|(applies, ..)| *applies);
    let mut stakes = first.map_or_else(Vec::new, |(_, jobs, harm)| in_group(image, id, jobs, Place::Anywhere, harm));
    let is_renamed = changes(DEAD_LETTER_TOPIC) && protects_jobs(&new);
    if let Some(left) = image.topic(&value(old, DEAD_LETTER_TOPIC)).filter(|it| it.settings.takes_dead_letters)
        && is_renamed
    {
        stakes.extend(in_group(image, id, Jobs::Dead, Place::Topic(left.id), "no redrive would find"));
    }
    is_guarded(image, &new).then_some(stakes)
}
