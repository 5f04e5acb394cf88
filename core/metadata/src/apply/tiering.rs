//! Gives topics their folders, and turns the folders that they give up into purges (rules B2, B15).

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{FolderId, TopicId};

use super::{ApplyError, find};
use crate::config::{TopicSettings, is_tiered};
use crate::image::Image;
use crate::membership::Feature;
use crate::name::holds_state;
use crate::tiering::{Folder, MAX_PURGES, Tiering, TieringChange, TopicTiering, cluster_folder};
use crate::topic::Topic;

pub(super) fn apply(image: &mut Image, change: &TieringChange) -> Result<(), ApplyError> {
    match change {
        TieringChange::SetTopic(id, record) => {
            let mut topic = find(image, *id)?;
            let count = &mut Arc::make_mut(&mut image.tiering).topics;
            *count =
                (*count + usize::from(record.folder.is_some())).saturating_sub(topic.tiering.folder.is_some().into());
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
            tiering.generation = *generation;
            tiering.is_restoring = *is_restoring;
        }
        TieringChange::SetPurge(path, emptied_at) => {
            Arc::make_mut(&mut image.tiering).purges.insert(path.clone(), *emptied_at);
        }
        TieringChange::SetFirstStore(id) => Arc::make_mut(&mut image.tiering).first_store_id = Some(*id),
        TieringChange::SetBackUpAll(is_on) => {
            if *is_on {
                forget_unused_store(image);
            }
            Arc::make_mut(&mut image.tiering).backs_up_all = *is_on;
        }
        TieringChange::FollowBackUpAll(id) => {
            let mut topic = find(image, *id)?;
            topic.settings = TopicSettings::resolve(&topic.overrides, &image.layers());
            follow_overrides(image, &mut topic);
            image.put(topic);
        }
        TieringChange::SetCopy(name, copy) => {
            let copies = &mut Arc::make_mut(&mut image.tiering).copies;
            copies.remove(name);
            copies.extend(copy.as_deref().map(|copy| (name.clone(), copy.clone())));
            image.refresh_policy(name);
        }
        TieringChange::EndPurge(path) => {
            Arc::make_mut(&mut image.tiering).purges.remove(path);
        }
    }
    Ok(())
}

impl Tiering {
    /// Whether `topic` must get a folder, or give its folder up.
    #[must_use]
    pub fn is_folder_due(&self, topic: &Topic) -> bool {
        let is_tiered = is_tiered(&topic.overrides);
        let is_backed_up = self.backs_up_all && !holds_state(&topic.name);
        // Compaction waits for uploads, so a store that nobody has reached must give no folder.
        let may_begin = self.store_id.is_some() && self.purges.len() < MAX_PURGES;
        // The replicas of a restored topic may still need its folder.
        let is_needless = |folder: &Folder| !is_tiered && !is_backed_up && !folder.is_restored;
        topic.tiering.folder.as_deref().map_or(is_tiered || (is_backed_up && may_begin), is_needless)
    }
}

/// Creates or gives up the folder of a topic as its overrides require, and completes its settings.
pub(super) fn follow_overrides(image: &mut Image, topic: &mut Topic) {
    let was_tiered = image.topic_by_id(topic.id).is_some_and(|old| is_tiered(&old.overrides));
    let is_ended = (was_tiered && !is_tiered(&topic.overrides)) || image.tiering.is_folder_due(topic);
    if let Some(folder) = topic.tiering.folder.take_if(|_| is_ended) {
        topic.tiering.gone_folder = folder.id;
        purge(image, &folder);
    }
    if image.tiering.is_folder_due(topic) {
        // One entry can hold several commands, and so several folders of one topic.
        let id = image.epoch.max(topic.tiering.gone_folder) + 1;
        let path = path(image, topic.id, id);
        topic.tiering.folder = Some(Box::new(Folder { id, path, is_restored: false, source: None }));
        forget_unused_store(image);
        Arc::make_mut(&mut image.tiering).topics += 1;
    }
    topic.settings.add_tiering(&topic.overrides, &topic.tiering, &image.layers());
}

/// No record depends on the store while no topic is tiered, so the operator may have chosen another.
fn forget_unused_store(image: &mut Image) {
    let keeps_points = image.membership().supports(Feature::Undo);
    if image.tiering.topics == 0 && !image.tiering.backs_up_all {
        let tiering = Arc::make_mut(&mut image.tiering);
        let id = tiering.store_id.take();
        if keeps_points {
            tiering.first_store_id = tiering.first_store_id.or(id);
        }
    }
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
