//! `EnsureInternalTopic`: creates a topic in which the cluster keeps its own state, or gives it the replicas that it
//! lacks.

use std::sync::Arc;

use millrace_types::ErrorCode;

use super::internal_config::{configs, fixed_configs};
use super::reassignments::witness;
use super::{CommandPlan, apps, create_topics, manual, topic_config};
use crate::config::{
    MIN_INSYNC_REPLICAS, OFFSETS_TOPIC_REPLICATION_FACTOR, SEGMENT_BYTES, TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
};
use crate::entry::{Change, TopicRecord};
use crate::image::Image;
use crate::membership::{Feature, Move, Operation, OperationKind};
use crate::moves::{Load, Planner, UnreachableBrokers};
use crate::name::{CONSUMER_OFFSETS, TRANSACTION_STATE, holds_state, is_internal};
use crate::named::ByName;
use crate::outcome::CommandResult;
use crate::placement::{Placement, Witnesses, place};
use crate::reassignment::{PartitionTarget, TopicTargets};
use crate::redundancy::short_topics;
use crate::topic::Topic;
use crate::topic_ids::TopicIds;

pub(super) fn plan(image: &Image, ids: &mut TopicIds, name: &str) -> CommandPlan {
    if is_internal(name) && !holds_state(name) {
        let code = ErrorCode::UnknownTopicOrPartition;
        return CommandPlan::refused(code, "This cluster does not use the topic.");
    }
    if !image.defaults().is_of_cluster(name) {
        return CommandPlan::refused(ErrorCode::InvalidTopicException, "The topic is not an internal topic.");
    }
    if name == TRANSACTION_STATE && !image.membership().supports(Feature::Transactions) {
        let text = "Transactions need a finalized upgrade. Upgrade all brokers, then run `millrace cluster finalize`.";
        return CommandPlan::refused(ErrorCode::UnsupportedVersion, text);
    }
    // Only the topics of coordinators may be compacted before the upgrade is finalized.
    if !holds_state(name) && !image.membership().supports(Feature::Compaction) {
        return CommandPlan::refused(ErrorCode::UnsupportedVersion, topic_config::NOT_FINALIZED);
    }
    if let Some(topic) = image.topic(name) {
        let result = CommandResult::InternalTopic { id: topic.id, partitions: topic.partition_count() };
        return CommandPlan::new(fix_settings(topic).into_iter().chain(raise(image, topic)).collect(), result);
    }
    let defaults = image.defaults();
    let count = match name {
        TRANSACTION_STATE => defaults.transaction_topic_partitions,
        _ => apps::own_topic(name).map_or(defaults.offsets_topic_partitions, |own| own.partitions),
    };
    let key = match name {
        TRANSACTION_STATE => TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
        _ => OFFSETS_TOPIC_REPLICATION_FACTOR,
    };
    let factor = match (image.data_brokers().count(), image.replication_factor(key)) {
        (0, _) => return CommandPlan::refused(ErrorCode::InvalidReplicationFactor, "No broker is registered."),
        // With a single data broker, the topic gets one replica. With more, the configured replication factor
        // applies, and the command fails if there are too few brokers for it.
        (1, _) => 1,
        (brokers, factor) if usize::try_from(factor).is_ok_and(|factor| factor > brokers) => {
            return CommandPlan { entry: None, result: CommandResult::Failed(manual::too_few_brokers(factor, image)) };
        }
        (_, factor) => factor,
    };
    let overrides = match topic_config::check(name, configs(name, Some(defaults)), image) {
        Ok(overrides) => overrides,
        Err(error) => return CommandPlan { entry: None, result: CommandResult::Failed(error) },
    };
    let id = create_topics::fresh_id(image, ids);
    let min_in_sync = image.layers().of_topic(&overrides, MIN_INSYNC_REPLICAS);
    let seed = ByName::hash(name);
    let placement = Placement { first: 0, partitions: count, replication_factor: factor, min_in_sync, seed };
    let partitions = place(image, placement);
    let result = CommandResult::InternalTopic { id, partitions: count };
    let record = TopicRecord { id, name: name.to_owned(), partitions, overrides };
    CommandPlan::new(vec![Change::CreateTopic(record)], result)
}

/// Gives an existing internal topic its fixed settings. Release 0.1.0 let clients create `__transaction_state` as an
/// ordinary topic.
fn fix_settings(topic: &Topic) -> Option<Change> {
    if !apps::has_own_settings(topic) {
        return None;
    }
    let mut overrides = topic.overrides.clone();
    overrides.extend(fixed_configs(&topic.name).iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    (overrides != topic.overrides).then_some(Change::SetTopicConfig { id: topic.id, overrides })
}

/// Reassigns the partitions of an internal topic that have too few replicas, if enough brokers are reachable (membership
/// J15). The new replicas are placed as a rebalance would place them, and no other topic moves.
fn raise(image: &Image, topic: &Topic) -> Option<Change> {
    let short = short_topics(image).into_iter().find(|short| *topic.name == *short.name)?;
    let avoided = image.brokers().keys().copied().filter(|id| image.is_unreachable(*id)).collect();
    let kind = OperationKind::Rebalance { replicas: None };
    let operation = Operation { number: 0, kind, bytes_per_second: None, moved: 0 };
    let planner = || {
        Planner::new(
            Arc::new(image.clone()),
            operation,
            UnreachableBrokers { avoided, ..UnreachableBrokers::default() },
            false,
        )
    };
    let plan = short.has_due(image, topic).then(planner)?.advance(usize::MAX, &|_| Load::default())?;
    let witnesses = Witnesses::of(image);
    let target = |Move { topic: id, partition, to, .. }: Move| {
        let known = topic.assignment(partition).filter(|known| id == topic.id && short.is_due(image, known))?;
        let witness = witness(&witnesses, known, &to, partition);
        (to.len() >= short.aim).then_some(PartitionTarget { partition, replicas: to, witness, operation: None })
    };
    let targets: Vec<_> = plan.moves.into_iter().filter_map(|planned| target(planned.step)).collect();
    (!targets.is_empty()).then_some(Change::SetTarget(TopicTargets { id: topic.id, targets }))
}

/// Gives `__consumer_offsets` the configured segment size if it still has the default of release 0.1.0. Compaction
/// skips the active segment, so a coordinator would have to read up to 100 MiB of it after a failover.
pub(super) fn shrink_offsets_segments(image: &Image) -> Option<Change> {
    let topic = image.topic(CONSUMER_OFFSETS)?;
    let bytes = image.defaults().offsets_topic_segment_bytes;
    let has_former_default = topic.settings.segment_bytes == 100 << 20;
    let takes_every_batch = (topic.settings.max_message_bytes..topic.settings.segment_bytes).contains(&bytes);
    let mut overrides = topic.overrides.clone();
    overrides.insert(SEGMENT_BYTES.name.to_owned(), bytes.to_string());
    (has_former_default && takes_every_batch).then_some(Change::SetTopicConfig { id: topic.id, overrides })
}
