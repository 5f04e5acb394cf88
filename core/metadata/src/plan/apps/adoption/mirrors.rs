//! Creates mirrors, and gives them the partitions and settings of the source (rules E4, E5, E9).

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_types::{ErrorCode, TopicId, generation_of};

use super::own_settings::{replication_factor, with_own_keys};
use super::{RefusedItems, conflict, invalid};
use crate::adoption::{Adopted, AdoptionChange, MirrorTopic, Reading, TopicUpdate};
use crate::apply::apply_change;
use crate::command::{NewPartitions, NewTopic};
use crate::entry::{Change, TopicRecord};
use crate::image::Image;
use crate::membership::Feature;
use crate::name::is_internal;
use crate::outcome::{ItemError, Outcome};
use crate::plan::apps::backup::restore_topic::MAX_GENERATION;
use crate::plan::create_topics::Draft;
use crate::plan::{create_partitions, topic_config};
use crate::tiering::TieringChange;
use crate::topic::Topic;
use crate::topic_ids::TopicIds;

/// No mirror is created while the link remembers this many deleted topics.
const MAX_RETIRED: usize = 100_000;

pub(super) fn follow(
    image: &Image,
    ids: &mut TopicIds,
    reading: &Reading,
    topics: &[MirrorTopic],
    refused: &mut RefusedItems,
) -> Vec<Change> {
    let mut draft = Draft::of_copies(image);
    let mut changes = Vec::new();
    let mut names = BTreeSet::new();
    let mut source_ids = BTreeSet::new();
    for source in topics {
        let is_first = names.insert(&source.name) && source.source_id.is_none_or(|id| source_ids.insert(id));
        let outcome = match image.topic(&source.name) {
            _ if !is_first => invalid("The source names this topic, or its id, twice.".to_owned()),
            Some(topic) if is_fed(image, topic, source) => adjust(&mut draft, topic, source, &mut changes),
            None if !image.is_retired(&source.name) => place(&mut draft, ids, source, None)
                .map(|(record, generation)| changes.extend(create(record, generation, reading, source, None))),
            _ => Ok(()),
        };
        refused.extend(outcome.err().map(|error| (source.name.clone(), error)));
    }
    changes
}

/// Whether `topic` is the link's mirror of `source`, and not of an earlier topic of that name. Without topic ids, a
/// stop is the only sign of that.
pub(super) fn is_fed(image: &Image, topic: &Topic, source: &MirrorTopic) -> bool {
    let known = topic.adopted.as_ref().and_then(|adopted| adopted.source_id);
    let has_stopped = topic.adopted.as_ref().is_some_and(|adopted| !adopted.stopped.is_empty());
    image.feeds(topic) && !has_stopped && known.zip(source.source_id).is_none_or(|(a, b)| a == b)
}

/// Adds partitions and changes settings. A refusal of one does not hold back the other.
fn adjust(draft: &mut Draft<'_>, topic: &Topic, source: &MirrorTopic, changes: &mut Vec<Change>) -> Outcome<()> {
    let configured = topic_config::check(&topic.name, with_own_keys(&source.configs, Some(topic)), draft.image);
    let configured = configured.map(|overrides| {
        changes.extend((overrides != topic.overrides).then_some(Change::SetTopicConfig { id: topic.id, overrides }));
    });
    if source.partitions > topic.partition_count() {
        let request = NewPartitions { name: source.name.clone(), count: source.partitions, assignments: None };
        let added = create_partitions::grow(draft.image, topic, &request, &mut draft.partitions)?;
        changes.push(Change::CreatePartitions(added));
        if draft.image.membership().supports(Feature::MirrorGaps)
            && topic.adopted.as_ref().is_some_and(|it| !it.is_copied)
        {
            // These partitions are younger than the mirror, so none of their records went before the link.
            let from_zero = (topic.partition_count()..source.partitions).map(|number| (number, 0..0)).collect();
            changes.push(Change::Adoption(AdoptionChange::Update(vec![(topic.id, TopicUpdate::Gaps(from_zero))])));
        }
    }
    configured
}

/// Checks and places a new mirror, which may succeed the topic `old`. Also returns its first generation.
pub(super) fn place(
    draft: &mut Draft<'_>,
    ids: &mut TopicIds,
    source: &MirrorTopic,
    old: Option<&Topic>,
) -> Outcome<(TopicRecord, u32)> {
    let image = draft.image;
    // The public id can outlast a recopy, and clients ignore lower epochs of a topic that they know.
    let former = old.map_or(0, |old| old.first_generation);
    let generation = former.max(generation_of(source.leader_epoch)) + 1;
    if generation > MAX_GENERATION {
        return conflict(format!("No leader epochs are left above the source's epoch {}.", source.leader_epoch));
    }
    if is_internal(&source.name) {
        return invalid("An internal topic cannot be a mirror.".to_owned());
    }
    if let Some(other) = source.source_id.and_then(|id| image.topic_by_public_id(id)) {
        return conflict(format!("The topic '{}' of this cluster has the same topic id.", other.name));
    }
    if image.adoption.retired.len() >= MAX_RETIRED {
        return conflict(format!("The link remembers {MAX_RETIRED} deleted topics. End it, and begin a new one."));
    }
    let new = NewTopic {
        partitions: source.partitions.max(0),
        replication_factor: replication_factor(image, source.replication_factor),
        configs: with_own_keys(&source.configs, old).into_iter().map(|(key, value)| (key, Some(value))).collect(),
        ..NewTopic::with_defaults(&source.name)
    };
    Ok((draft.create(ids, new)?.0, generation))
}

fn create(
    record: TopicRecord,
    generation: u32,
    reading: &Reading,
    source: &MirrorTopic,
    old: Option<&Adopted>,
) -> [Change; 3] {
    let adopted = Adopted {
        source_cluster: reading.cluster_id.clone(),
        source_id: source.source_id,
        level_at: reading.at,
        // The fence of a recopied topic still stands at the source.
        fence: old.map(|old| old.fence.clone()).unwrap_or_default(),
        ..Adopted::default()
    };
    let id = record.id;
    [
        Change::CreateTopic(record),
        Change::Tiering(TieringChange::SetGeneration(id, generation)),
        Change::Adoption(AdoptionChange::Adopt(id, adopted)),
    ]
}

/// Deletes and creates in one entry, so that no client can take the name in between.
pub(super) fn recopy(
    image: &Image,
    ids: &mut TopicIds,
    reading: &Reading,
    replaces: Option<TopicId>,
    source: &MirrorTopic,
) -> Outcome<Vec<Change>> {
    let old = image.topic(&source.name).map(Arc::as_ref);
    if old.map(|old| old.id) != replaces {
        return conflict(format!("Topic '{}' was created, deleted or recopied in the meantime.", source.name));
    }
    if old.is_some() && !image.defaults().delete_topic_enable {
        let text = "A recopy deletes the topic first, but delete.topic.enable is false.";
        return Err(ItemError::new(ErrorCode::TopicDeletionDisabled, text));
    }
    let mut without = image.clone();
    let deletion = replaces.map(|id| Change::DeleteTopic { id });
    if let Some(deletion) = &deletion {
        apply_change(&mut without, deletion).or_else(|error| invalid(error.to_string()))?;
    }
    let (record, generation) = place(&mut Draft::of_copies(&without), ids, source, old)?;
    let adopted = old.filter(|old| image.link_of(old).is_some()).and_then(|old| old.adopted.as_deref());
    Ok(deletion.into_iter().chain(create(record, generation, reading, source, adopted)).collect())
}
