//! The progress of adopted topics. A report that comes late, twice, or for a deleted topic changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use millrace_types::{ErrorCode, Offset, Timestamp, TopicId, TopicPartition};

use super::{conflict, invalid};
use crate::adoption::{
    Adopted, AdoptionChange, Carried, FenceAcl, FenceOwner, ImportedIds, Promotion, ReturnStage, Returned, Stop,
    TopicUpdate,
};
use crate::entry::Change;
use crate::image::Image;
use crate::membership::Feature;
use crate::outcome::{ItemError, Outcome};

pub(super) fn copied(image: &Image, topics: Vec<TopicId>) -> Vec<Change> {
    let topics = topics.into_iter().map(|id| (id, TopicUpdate::Copied));
    update(image, topics, |known, update| (!known.is_copied).then_some(update))
}

pub(super) fn level(image: &Image, topics: Vec<(TopicId, Timestamp)>) -> Vec<Change> {
    update(image, topics, |known, at| (at > known.level_at).then_some(TopicUpdate::Level(at)))
}

pub(super) fn fence(image: &Image, topics: Vec<(TopicId, BTreeSet<FenceAcl>)>) -> Vec<Change> {
    update(image, topics, |known, fence| (fence != known.fence).then_some(TopicUpdate::Fence(fence)))
}

pub(super) fn claim(image: &Image, topics: Vec<TopicId>, owner: FenceOwner, now: Timestamp) -> Outcome<Vec<Change>> {
    for topic in topics.iter().filter_map(|id| image.topic_by_id(*id)) {
        let held = topic.adopted.as_ref().and_then(|adopted| adopted.fence_owner);
        if let Some(FenceOwner { broker, until }) = held.filter(|held| held.broker != owner.broker && held.until > now)
        {
            let seconds = until.saturating_sub(now) / 1_000 + 1;
            return conflict(format!(
                "Broker {broker} holds the fence of topic '{}' for its own command, for up to {seconds} s more.",
                topic.name
            ));
        }
    }
    Ok(update(image, topics.into_iter().map(|id| (id, ())), |_, ()| Some(TopicUpdate::Owner(Some(owner)))))
}

pub(super) fn release(image: &Image, topics: Vec<TopicId>, owner: FenceOwner) -> Vec<Change> {
    let topics = topics.into_iter().map(|id| (id, TopicUpdate::Owner(None)));
    update(image, topics, |known, update| (known.fence_owner == Some(owner)).then_some(update))
}

pub(super) fn gaps(image: &Image, partitions: Vec<(TopicPartition, Range<Offset>)>) -> Vec<Change> {
    update(image, by_topic(image, partitions), |known, mut gaps| {
        gaps.retain(|number, gap| {
            !(if gap.is_empty() { known.counts_from_zero(*number) } else { known.has_gap(*number, gap) })
        });
        (!gaps.is_empty()).then_some(TopicUpdate::Gaps(gaps))
    })
}

/// A stray write can be in a partition that only the source has.
pub(super) fn stray(image: &Image, partitions: Vec<(TopicPartition, Range<Offset>)>) -> Vec<Change> {
    let mut topics = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (at, offsets) in partitions {
        topics.entry(at.topic).or_default().insert(at.partition, offsets);
    }
    update(image, topics, |known, mut stray| {
        stray.retain(|number, new| known.stray.get(number).is_none_or(|old| old.end < new.end));
        (known.promotion.is_some() && !stray.is_empty()).then_some(TopicUpdate::Stray(stray))
    })
}

pub(super) fn offsets_at(image: &Image, cluster_id: &str, at: Timestamp) -> Vec<Change> {
    let is_changed =
        image.link().is_some_and(|link| link.cluster_id == cluster_id) && image.adoption.offsets_at < Some(at);
    Vec::from_iter(is_changed.then_some(Change::Adoption(AdoptionChange::SetOffsetsAt(at))))
}

pub(super) fn stop(image: &Image, partitions: Vec<(TopicPartition, Stop)>) -> Vec<Change> {
    update(image, by_topic(image, partitions), |known, mut stops| {
        stops.retain(|number, _| !known.stopped.contains_key(number));
        (known.promotion.is_none() && !stops.is_empty()).then_some(TopicUpdate::Stop(stops))
    })
}

pub(super) fn returned(image: &Image, partitions: Vec<(TopicPartition, Returned)>) -> Vec<Change> {
    update(image, by_topic(image, partitions), |known, mut progress| {
        progress.retain(|number, new| known.returned.get(number).is_none_or(|old| new != old && new.follows(old)));
        (known.promotion.is_some() && !progress.is_empty()).then_some(TopicUpdate::Returned(progress))
    })
}

pub(super) fn stage(image: &Image, topics: Vec<TopicId>, stage: ReturnStage) -> Vec<Change> {
    update(image, topics.into_iter().map(|id| (id, ())), |known, ()| {
        let has_fence = known.fence.contains(&FenceAcl::DenyWrite) || known.return_stage == Some(ReturnStage::Unfenced);
        let stage = if stage == ReturnStage::Begun && has_fence { ReturnStage::Unfenced } else { stage };
        let is_new = known.return_stage.is_none_or(|old| old != stage && old != ReturnStage::Done);
        (known.promotion.is_some() && is_new).then_some(TopicUpdate::Stage(stage))
    })
}

/// Marks the topics that an earlier link to this cluster has promoted. A returned one has taken writes again since the
/// end of that link, and the new link must stop the producers of neither cluster.
pub(super) fn relink(image: &Image, cluster_id: &str) -> Vec<Change> {
    if image.link().is_some() || !image.membership().supports(Feature::ReturnStages) {
        return Vec::new();
    }
    update(image, image.topics().map(|topic| (topic.id, topic.settings.compact)), |known, is_compacted| {
        let matters = is_compacted || matches!(known.return_stage, Some(ReturnStage::Done | ReturnStage::Unfenced));
        (matters && known.promotion.is_some() && known.source_cluster == cluster_id)
            .then_some(TopicUpdate::Stage(ReturnStage::Relinked))
    })
}

/// The source's ids have not been read, so earlier imports of them may be outdated (rule E17).
pub(super) fn promote(image: &Image, topics: Vec<TopicId>, promotion: Promotion) -> Outcome<Vec<Change>> {
    let mut changes = order(image, topics, promotion)?;
    if !changes.is_empty() && image.membership().supports(Feature::CarriedTransactions) {
        let ids = ImportedIds { void: image.epoch(), ..image.adoption.imported_ids };
        changes.push(Change::Adoption(AdoptionChange::SetImportedIds(ids)));
    }
    Ok(changes)
}

pub(super) fn carry(
    image: &Image,
    topics: Vec<(TopicId, Vec<Carried>)>,
    promotion: Promotion,
    read: u64,
) -> Outcome<Vec<Change>> {
    let mut changes = order(image, topics.iter().map(|(id, _)| *id).collect(), promotion)?;
    changes.extend(update(image, topics, |known, open| {
        (known.promotion.is_none() && !open.is_empty()).then_some(TopicUpdate::Carry(open))
    }));
    if read > image.adoption.imported_ids.valid {
        let ids = ImportedIds { valid: read, ..image.adoption.imported_ids };
        changes.push(Change::Adoption(AdoptionChange::SetImportedIds(ids)));
    }
    Ok(changes)
}

fn order(image: &Image, topics: Vec<TopicId>, promotion: Promotion) -> Outcome<Vec<Change>> {
    for id in &topics {
        let deleted = || ItemError::new(ErrorCode::UnknownTopicId, format!("The topic {id} was deleted or recopied."));
        let topic = image.topic_by_id(*id).ok_or_else(deleted)?;
        let Some(adopted) = &topic.adopted else { return invalid(format!("Topic '{}' is no mirror.", topic.name)) };
        // A partition can stop between the check and this command.
        if let Some((number, stop)) = adopted.stopped.first_key_value()
            && topic.is_mirror()
            && promotion == Promotion::Checked
        {
            return conflict(format!("Partition {}-{number} has stopped: {stop}.", topic.name));
        }
    }
    let topics = topics.into_iter().map(|id| (id, TopicUpdate::Promote(promotion)));
    Ok(update(image, topics, |known, update| known.promotion.is_none().then_some(update)))
}

/// Groups the items of the partitions that exist.
fn by_topic<T>(image: &Image, items: Vec<(TopicPartition, T)>) -> BTreeMap<TopicId, BTreeMap<i32, T>> {
    let mut topics = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (at, item) in items {
        if image.topic_by_id(at.topic).is_some_and(|topic| topic.assignment(at.partition).is_some()) {
            topics.entry(at.topic).or_default().insert(at.partition, item);
        }
    }
    topics
}

/// Returns one change with the updates that `news` finds for adopted topics, or none.
fn update<T>(
    image: &Image,
    items: impl IntoIterator<Item = (TopicId, T)>,
    news: impl Fn(&Adopted, T) -> Option<TopicUpdate>,
) -> Vec<Change> {
    let of_topic = |(id, item)| Some((id, news(image.topic_by_id(id)?.adopted.as_ref()?, item)?));
    let updates: Vec<_> = items.into_iter().filter_map(of_topic).collect();
    Vec::from_iter((!updates.is_empty()).then_some(Change::Adoption(AdoptionChange::Update(updates))))
}
