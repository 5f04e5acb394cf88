//! `CreateTopics`: checks names, placement and configuration of new topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_types::{BrokerId, ErrorCode, TopicId};

use super::apps::{self, NewTopicSettings};
use super::limits::Limits;
use super::manual::{check_replicas, too_few_brokers};
use super::{CommandPlan, MAX_PARTITIONS_PER_COMMAND, duplicates, internal_config, topic_config};
use crate::command::{CreateTopics, NewTopic};
use crate::config::{DEFAULT_REPLICATION_FACTOR, MIN_INSYNC_REPLICAS};
use crate::entry::{Change, TopicRecord};
use crate::image::Image;
use crate::name::{check_topic_name, holds_state, is_reserved};
use crate::named::{ByCollidingName, ByName};
use crate::outcome::{CommandResult, CreatedTopic, ItemError, Outcome};
use crate::placement::{Placement, Witnesses, place};
use crate::topic::Assignment;
use crate::topic_ids::TopicIds;

pub(super) fn plan<'a>(
    image: &'a Image,
    ids: &mut TopicIds,
    request: CreateTopics,
    limits: Option<Limits<'a>>,
) -> CommandPlan {
    let CreateTopics { topics, validate_only } = request;
    let names = topics.iter().map(|topic| topic.name.as_str());
    let mut twice: BTreeMap<String, bool> =
        duplicates(names).into_iter().map(|name| (name.to_owned(), false)).collect();
    let mut draft = Draft { is_copy: false, limits, ..Draft::of_copies(image) };
    let mut changes = Vec::new();
    let mut results = Vec::with_capacity(topics.len());
    for topic in topics {
        let name = topic.name.clone();
        if let Some(answered) = twice.get_mut(&name) {
            if !std::mem::replace(answered, true) {
                let error = ItemError::new(ErrorCode::InvalidRequest, "Duplicate topic name.");
                results.push((name, Err(error)));
            }
            continue;
        }
        let outcome = draft.create(ids, topic).map(|(record, created)| {
            changes.push(Change::CreateTopic(record));
            created
        });
        results.push((name, outcome));
    }
    if validate_only {
        for (_, outcome) in &mut results {
            if let Ok(topic) = outcome {
                topic.id = TopicId(uuid::Uuid::nil());
            }
        }
        return CommandPlan::validated(image, &changes, CommandResult::CreatedTopics(results));
    }
    apps::above_lost_cluster(image, CommandPlan::new(changes, CommandResult::CreatedTopics(results)))
}

/// The topics of the command that are accepted so far.
pub(super) struct Draft<'a> {
    pub(super) image: &'a Image,
    /// The topic names accepted so far that contain `.` or `_`, and so could collide with another name.
    names: BTreeSet<ByCollidingName>,
    pub(super) partitions: usize,
    /// Whether the topics are copies of existing ones. These bring their settings, and may have any name.
    is_copy: bool,
    /// Copies have none, since their originals exist already.
    limits: Option<Limits<'a>>,
    settings: NewTopicSettings<'a>,
}

impl<'a> Draft<'a> {
    /// A draft for copies of topics that exist elsewhere, or have existed.
    pub(super) const fn of_copies(image: &'a Image) -> Self {
        Self {
            image,
            names: BTreeSet::new(),
            partitions: 0,
            is_copy: true,
            limits: None,
            settings: NewTopicSettings::new(image),
        }
    }

    pub(super) fn create(&mut self, ids: &mut TopicIds, topic: NewTopic) -> Outcome<(TopicRecord, CreatedTopic)> {
        // Kafka checks the size of a request before its names.
        if topic.assignments.is_empty() {
            self.check_size(usize::try_from(topic.partitions).unwrap_or(0))?;
        }
        self.check_name(&topic.name)?;
        let mut overrides = configs(&topic, self.image)?;
        if !self.is_copy {
            overrides = self.settings.complete(&topic.name, overrides);
        }
        let partitions = if topic.assignments.is_empty() {
            self.placed(&topic, self.image.layers().of_topic(&overrides, MIN_INSYNC_REPLICAS))?
        } else {
            self.check_size(topic.assignments.len())?;
            manual(self.image, &topic)?
        };
        self.partitions += partitions.len();
        let id = fresh_id(self.image, ids);
        let factor = partitions.first().map_or(0, |first| first.replicas.len());
        let created = CreatedTopic {
            id,
            partitions: i32::try_from(partitions.len()).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(factor).unwrap_or(i16::MAX),
            overrides: overrides.clone(),
        };
        let record = TopicRecord { id, name: topic.name, partitions, overrides };
        if let Some(limits) = &mut self.limits {
            limits.create(&record)?;
        }
        if ByCollidingName::is_possible(&record.name) {
            self.names.insert(ByCollidingName(Arc::from(record.name.as_str())));
        }
        Ok((record, created))
    }

    fn check_name(&self, name: &str) -> Result<(), ItemError> {
        check_topic_name(name).map_err(|text| ItemError::new(ErrorCode::InvalidTopicException, text))?;
        if is_reserved(name) {
            let text = format!("Creation of internal topic {name} is prohibited.");
            return Err(ItemError::new(ErrorCode::InvalidRequest, text));
        }
        if self.image.topic(name).is_some() {
            let text = format!("Topic '{name}' already exists.");
            return Err(ItemError::new(ErrorCode::TopicAlreadyExists, text));
        }
        if !self.is_copy {
            apps::check_new_name(self.image, name)?;
        }
        let here = || self.names.get(&ByCollidingName(Arc::from(name))).map(|colliding| &colliding.0);
        let other = self.image.colliding(name).or_else(here);
        match other {
            None => Ok(()),
            Some(other) => {
                let text = format!("Topic '{name}' collides with existing topic: {other}");
                Err(ItemError::new(ErrorCode::InvalidTopicException, text))
            }
        }
    }

    fn check_size(&self, partitions: usize) -> Result<(), ItemError> {
        if self.partitions.saturating_add(partitions) > MAX_PARTITIONS_PER_COMMAND {
            let text = "Excessively large number of partitions per request.";
            return Err(ItemError::new(ErrorCode::PolicyViolation, text));
        }
        Ok(())
    }

    /// Places the replicas of a topic for which the client gave no manual assignment.
    fn placed(&self, topic: &NewTopic, min_in_sync: i64) -> Result<Vec<Assignment>, ItemError> {
        let defaults = self.image.defaults();
        let factor = match topic.replication_factor {
            -1 => self.image.replication_factor(DEFAULT_REPLICATION_FACTOR),
            factor if factor < 1 => {
                let text = "Replication factor must be larger than 0, or -1 to use the default value.";
                return Err(ItemError::new(ErrorCode::InvalidReplicationFactor, text));
            }
            factor => factor,
        };
        let partitions = match topic.partitions {
            -1 => defaults.num_partitions,
            count if count < 1 => {
                let text = "Number of partitions was set to an invalid non-positive value.";
                return Err(ItemError::new(ErrorCode::InvalidPartitions, text));
            }
            count => count,
        };
        self.check_size(usize::try_from(partitions).unwrap_or(usize::MAX))?;
        let brokers = self.image.data_brokers().count();
        if usize::try_from(factor).unwrap_or(usize::MAX) > brokers {
            return Err(too_few_brokers(factor, self.image));
        }
        let seed = ByName::hash(&topic.name);
        Ok(place(self.image, Placement { first: 0, partitions, replication_factor: factor, min_in_sync, seed }))
    }
}

/// Validates and returns the configuration overrides of the new topic. An internal topic starts from its own
/// defaults, which the request can override.
fn configs(topic: &NewTopic, image: &Image) -> Result<BTreeMap<String, String>, ItemError> {
    let nulls: Vec<&str> =
        topic.configs.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key.as_str()).collect();
    if !nulls.is_empty() {
        let text = format!("Null value not supported for topic configs: {}", nulls.join(","));
        return Err(ItemError::new(ErrorCode::InvalidConfig, text));
    }
    let mut overrides =
        if holds_state(&topic.name) { internal_config::configs(&topic.name, None) } else { BTreeMap::new() };
    for (key, value) in &topic.configs {
        overrides.insert(key.clone(), value.clone().unwrap_or_default());
    }
    let overrides = topic_config::check(&topic.name, overrides, image)?;
    internal_config::check_fixed(&topic.name, &overrides).map(|()| overrides)
}

/// Validates the client's manual replica assignment, and returns it in partition order, with witnesses where needed.
fn manual(image: &Image, topic: &NewTopic) -> Result<Vec<Assignment>, ItemError> {
    let request = |text: &str| Err(ItemError::new(ErrorCode::InvalidRequest, text));
    if topic.replication_factor != -1 {
        return request("A manual partition assignment was specified, but replication factor was not set to -1.");
    }
    if topic.partitions != -1 {
        return request("A manual partition assignment was specified, but numPartitions was not set to -1.");
    }
    let mut chosen: BTreeMap<i32, &Vec<BrokerId>> = BTreeMap::new();
    let mut factor = None;
    for (number, replicas) in &topic.assignments {
        if chosen.contains_key(number) {
            let text = format!("Found multiple manual partition assignments for partition {number}");
            return Err(ItemError::new(ErrorCode::InvalidReplicaAssignment, text));
        }
        check_replicas(image, replicas, factor)?;
        factor = Some(replicas.len());
        chosen.insert(*number, replicas);
    }
    if chosen.keys().zip(0..).any(|(number, expected)| *number != expected) {
        let text = "partitions should be a consecutive 0-based integer sequence";
        return Err(ItemError::new(ErrorCode::InvalidReplicaAssignment, text));
    }
    let witnesses = Witnesses::of(image);
    Ok(chosen.into_values().enumerate().map(|(turn, replicas)| witnesses.beside(replicas.clone(), turn)).collect())
}

/// An id that no topic of the image has.
pub(super) fn fresh_id(image: &Image, ids: &mut TopicIds) -> TopicId {
    loop {
        let id = ids.draw();
        if image.topic_by_id(id).is_none() && image.topic_by_public_id(id).is_none() {
            return id;
        }
    }
}
