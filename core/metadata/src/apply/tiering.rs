//! Gives topics their folders, and turns the folders that they give up into purges (rules B2, B15).

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{FolderId, TopicId};

use super::{ApplyError, find};
use crate::config::{TopicSettings, is_tiered};
use crate::image::Image;
use crate::tiering::{Folder, TieringChange, TopicTiering, cluster_folder};
use crate::topic::Topic;

pub(super) fn apply(image: &mut Image, change: &TieringChange) -> Result<(), ApplyError> {
    match change {
        TieringChange::SetTopic(id, record) => {
            let mut topic = find(image, *id)?;
            topic.tiering = TopicTiering { folder: record.folder.clone(), gone_folder: record.gone_folder };
            topic.first_generation = record.first_generation;
            topic.settings = TopicSettings::with_tiering(&topic.overrides, &topic.tiering, &image.layers());
            image.put(topic);
        }
        TieringChange::SetGeneration(id, generation) => {
            let mut topic = find(image, *id)?;
            topic.first_generation = *generation;
            image.put(topic);
        }
        TieringChange::SetStore(id) => Arc::make_mut(&mut image.tiering).store_id = Some(*id),
        TieringChange::SetRestored(generation, is_restoring) => {
            let tiering = Arc::make_mut(&mut image.tiering);
            (tiering.generation, tiering.is_restoring) = (*generation, *is_restoring);
        }
        TieringChange::SetPurge(path, emptied_at) => {
            Arc::make_mut(&mut image.tiering).purges.insert(path.clone(), *emptied_at);
        }
        TieringChange::EndPurge(path) => {
            Arc::make_mut(&mut image.tiering).purges.remove(path);
        }
    }
    Ok(())
}

/// Creates or gives up the folder of a topic as its overrides require, and completes its settings.
pub(super) fn follow_overrides(image: &mut Image, topic: &mut Topic) {
    let own = &mut topic.tiering;
    if !is_tiered(&topic.overrides) {
        if let Some(folder) = own.folder.take() {
            own.gone_folder = folder.id;
            purge(image, &folder);
        }
    } else if own.folder.is_none() {
        // One entry can hold several commands, and so several folders of one topic.
        let id = image.epoch.max(own.gone_folder) + 1;
        own.folder = Some(Box::new(Folder { id, path: path(image, topic.id, id), is_restored: false }));
        let tiering = Arc::make_mut(&mut image.tiering);
        // No record depends on the store while no topic is tiered, so the operator may have chosen another.
        if tiering.topics == 0 {
            tiering.store_id = None;
        }
        tiering.topics += 1;
    }
    topic.settings.add_tiering(&topic.overrides, own, &image.layers());
}

#[mutation(ReuseFolder => format!("{}{topic}-1/", cluster_folder(&image.cluster_id)))]
fn path(image: &Image, topic: TopicId, folder: FolderId) -> String {
    format!("{}{topic}-{folder}/", cluster_folder(&image.cluster_id))
}

pub(super) fn purge(image: &mut Image, folder: &Folder) {
    let tiering = Arc::make_mut(&mut image.tiering);
    tiering.topics = tiering.topics.saturating_sub(1);
    tiering.purges.insert(folder.path.clone(), None);
}
