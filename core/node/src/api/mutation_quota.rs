//! Applies `controller_mutation_rate`, the quota of created and deleted partitions, to metadata commands (KIP-599).
//!
//! Topics are counted in the order of the request. Once the quota is used up, the remaining topics are taken out of the
//! command and answered with `THROTTLING_QUOTA_EXCEEDED`. Older request versions do not know that error. Their topics
//! all pass, and the client has to wait afterwards.

use std::collections::BTreeMap;

use millrace_metadata::{Command, CommandResult, Image, ItemError, NewPartitions, NewTopic, Outcome, TopicRef};
use millrace_mutation::mutation;
use millrace_types::ErrorCode;

use super::Context;

/// The first versions of CreateTopics, DeleteTopics and CreatePartitions that know `THROTTLING_QUOTA_EXCEEDED`.
const CREATE_REFUSES_FROM: i16 = 6;
const DELETE_REFUSES_FROM: i16 = 5;
const GROW_REFUSES_FROM: i16 = 3;

/// The effect of the quota on one command.
#[derive(Debug, Default)]
pub(super) struct Charges {
    /// The number of partitions that were counted for each topic.
    counted: BTreeMap<String, i32>,
    /// The topics that were taken out of the command.
    refused: Vec<TopicRef>,
    /// Whether the client has to wait after the response.
    waits: bool,
}

impl Charges {
    /// Counts the partitions of `command`, and removes the topics that are over the quota. Returns `None` if no quota
    /// applies.
    pub(super) fn of(cx: &Context<'_>, command: &mut Command) -> Option<Self> {
        if !cx.connection.throttle.limits_mutations() {
            return None;
        }
        let image = cx.image();
        let mut charges = Self::default();
        let named = |name: &String| TopicRef::Name(name.clone());
        match command {
            Command::CreateTopics(create) if !create.validate_only => create.topics.retain(|topic| {
                charges.admit(cx, named(&topic.name), created(&image, topic), cx.version >= CREATE_REFUSES_FROM)
            }),
            Command::CreatePartitions(grow) if !grow.validate_only => grow.topics.retain(|topic| {
                charges.admit(cx, named(&topic.name), added(&image, topic), cx.version >= GROW_REFUSES_FROM)
            }),
            Command::DeleteTopics(delete) => delete.topics.retain(|topic| {
                charges.admit(cx, topic.clone(), existing(&image, topic), cx.version >= DELETE_REFUSES_FROM)
            }),
            _ => return None,
        }
        Some(charges)
    }

    /// Returns whether `topic` stays in the command. A topic that changes no partition stays, so that it gets its
    /// proper error. So does the repetition of a topic that was counted.
    #[mutation(IgnoreMutationQuota => true)]
    fn admit(&mut self, cx: &Context<'_>, topic: TopicRef, partitions: i32, may_refuse: bool) -> bool {
        let throttle = &cx.connection.throttle;
        let now = cx.now.instant;
        let key = key(&topic);
        if partitions <= 0 || self.counted.contains_key(&key) {
            return true;
        }
        if !may_refuse {
            throttle.count_mutation(now, partitions);
            self.waits = true;
        } else if !throttle.try_mutation(now, partitions) {
            self.refused.push(topic);
            self.waits = true;
            return false;
        }
        self.counted.insert(key, partitions);
        true
    }

    /// Adds the refused topics to the result of the command, and takes back the counts of topics that have failed.
    pub(super) fn settle(mut self, cx: &mut Context<'_>, result: &mut CommandResult) {
        let name = |topic: TopicRef| key(&topic);
        match result {
            CommandResult::CreatedTopics(outcomes) => self.complete(cx, outcomes, String::clone, name),
            CommandResult::CreatedPartitions(outcomes) => self.complete(cx, outcomes, String::clone, name),
            CommandResult::DeletedTopics(outcomes) => self.complete(cx, outcomes, key, |topic| topic),
            // A command that has timed out may still take effect, so its partitions stay counted.
            _ => {}
        }
        if self.waits {
            cx.connection.throttle.wait_for_mutations();
        }
    }

    fn complete<K, T>(
        &mut self,
        cx: &Context<'_>,
        outcomes: &mut Vec<(K, Outcome<T>)>,
        key: impl Fn(&K) -> String,
        label: impl Fn(TopicRef) -> K,
    ) {
        for (topic, _) in outcomes.iter().filter(|(_, outcome)| outcome.is_err()) {
            if let Some(partitions) = self.counted.remove(&key(topic)) {
                cx.connection.throttle.count_mutation(cx.now.instant, -partitions);
            }
        }
        let error = ItemError::new(ErrorCode::ThrottlingQuotaExceeded, "The controller_mutation_rate is exceeded.");
        outcomes.extend(self.refused.drain(..).map(|topic| (label(topic), Err(error.clone()))));
    }
}

/// Counts a topic that a Metadata request would create, and returns whether the quota allows that. If not, the topic
/// stays unknown, and the client asks again later.
pub(super) fn admits_default_topic(cx: &Context<'_>, image: &Image) -> bool {
    cx.connection.throttle.try_mutation(cx.now.instant, image.defaults().num_partitions)
}

fn key(topic: &TopicRef) -> String {
    match topic {
        TopicRef::Name(name) => name.clone(),
        TopicRef::Id(id) => format!("/{}", id.0),
    }
}

fn created(image: &Image, topic: &NewTopic) -> i32 {
    match topic.partitions {
        _ if image.topic(&topic.name).is_some() => 0,
        _ if !topic.assignments.is_empty() => count(topic.assignments.len()),
        -1 => image.defaults().num_partitions,
        partitions => partitions,
    }
}

fn added(image: &Image, topic: &NewPartitions) -> i32 {
    image.topic(&topic.name).map_or(0, |known| topic.count.saturating_sub(count(known.partitions.len())))
}

fn existing(image: &Image, topic: &TopicRef) -> i32 {
    let known = match topic {
        TopicRef::Name(name) => image.topic(name),
        TopicRef::Id(id) => image.topic_by_public_id(*id),
    };
    known.map_or(0, |known| count(known.partitions.len()))
}

fn count(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(i32::MAX)
}
