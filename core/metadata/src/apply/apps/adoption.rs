//! Applies the changes of adoption, and lists those of a snapshot.

use std::sync::Arc;

use crate::adoption::{Adopted, AdoptionChange};
use crate::apply::{ApplyError, find};
use crate::image::Image;
use crate::topic::Topic;

pub(in crate::apply) fn apply(image: &mut Image, change: &AdoptionChange) -> Result<(), ApplyError> {
    match change {
        AdoptionChange::SetLink(link) => {
            let adoption = Arc::make_mut(&mut image.adoption);
            adoption.link = Some(link.clone());
            adoption.read_epoch = image.epoch + 1;
        }
        AdoptionChange::EndLink => {
            let imported_ids = image.adoption.imported_ids;
            image.adoption = Arc::default();
            Arc::make_mut(&mut image.adoption).imported_ids = imported_ids;
            Arc::make_mut(&mut image.security).remove_marks();
        }
        AdoptionChange::SetReadEpoch(epoch) => Arc::make_mut(&mut image.adoption).read_epoch = *epoch,
        AdoptionChange::SetOffsetsAt(at) => Arc::make_mut(&mut image.adoption).offsets_at = Some(*at),
        AdoptionChange::SetImportFloor(epoch) => Arc::make_mut(&mut image.adoption).import_floor = Some(*epoch),
        AdoptionChange::SetImportedIds(ids) => Arc::make_mut(&mut image.adoption).imported_ids = *ids,
        AdoptionChange::Retire(name) => {
            Arc::make_mut(&mut image.adoption).retired.insert(name.as_str().into());
        }
        AdoptionChange::Adopt(id, adopted) => {
            let topic = Topic { adopted: Some(Arc::new(adopted.clone())), ..find(image, *id)? };
            Arc::make_mut(&mut image.adoption).retired.remove(&topic.name);
            Arc::make_mut(&mut image.by_source_id).extend(adopted.source_id.map(|source_id| (source_id, *id)));
            image.put(topic);
        }
        AdoptionChange::Update(updates) => {
            for (id, update) in updates {
                let mut topic = find(image, *id)?;
                Arc::make_mut(topic.adopted.as_mut().ok_or(ApplyError::NotAdopted(*id))?).update(update);
                image.put(topic);
            }
        }
    }
    Ok(())
}

/// Follows the deletion of a topic. The source still has a promoted topic, so the link must remember its name.
pub(super) fn forget(image: &mut Image, topic: &Topic) {
    let Some(adopted) = &topic.adopted else { return };
    Arc::make_mut(&mut image.by_source_id).remove(&topic.public_id());
    if adopted.promotion.is_some() && image.link_of(topic).is_some() {
        Arc::make_mut(&mut image.adoption).retired.insert(Arc::clone(&topic.name));
    }
}

/// The changes that restore the state of adoption, after the topics.
pub(crate) fn snapshot(image: &Image) -> impl Iterator<Item = AdoptionChange> {
    let adoption = &image.adoption;
    let adopt = |topic: &Arc<Topic>| Some(AdoptionChange::Adopt(topic.id, Adopted::clone(topic.adopted.as_ref()?)));
    let link = adoption.link.iter().cloned();
    let link = link.flat_map(|link| [AdoptionChange::SetLink(link), AdoptionChange::SetReadEpoch(adoption.read_epoch)]);
    let retired = adoption.retired.iter().map(|name| AdoptionChange::Retire(name.to_string()));
    image
        .unsorted_topics()
        .filter_map(adopt)
        .chain(link)
        .chain(retired)
        .chain(image.imported_ids().map(AdoptionChange::SetImportedIds))
        .chain(adoption.offsets_at.map(AdoptionChange::SetOffsetsAt))
        .chain(adoption.import_floor.map(AdoptionChange::SetImportFloor))
}
