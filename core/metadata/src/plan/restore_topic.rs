//! Plans the restore of a topic from its folder in the remote store.

use millrace_types::{ErrorCode, TopicId};

use super::CommandPlan;
use super::create_topics::Draft;
use crate::command::RestoreTopic;
use crate::config::REMOTE_STORAGE_ENABLE;
use crate::entry::Change;
use crate::image::Image;
use crate::outcome::{CommandResult, ItemError, Outcome};
use crate::tiering::{Folder, TieringChange, TieringRecord, topic_of_folder};
use crate::topic_ids::TopicIds;

/// The last generation whose leader epochs fit into 31 bits (rule R15).
pub(super) const MAX_GENERATION: u32 = 2_047;

pub(super) fn plan(image: &Image, ids: &mut TopicIds, request: RestoreTopic) -> CommandPlan {
    let RestoreTopic { mut topic, path, generation, validate_only } = request;
    let (name, mut changes) = (topic.name.clone(), Vec::new());
    topic.configs.push((REMOTE_STORAGE_ENABLE.name.to_owned(), Some("true".to_owned())));
    let outcome = Draft::of_copies(image).create(ids, topic).and_then(|(mut record, mut created)| {
        let id = check_restored_folder(image, &path, generation)?;
        (record.id, created.id) = (id, id);
        // The topic is new here, so every later folder gets a greater id than 1.
        let folder = Some(Box::new(Folder { id: 1, path, is_restored: true }));
        let tiering = TieringRecord { folder, gone_folder: 0, first_generation: generation };
        if !validate_only {
            changes = vec![Change::CreateTopic(record), Change::Tiering(TieringChange::SetTopic(id, tiering))];
        }
        Ok(created)
    });
    CommandPlan::new(changes, CommandResult::CreatedTopics(vec![(name, outcome)]))
}

/// Returns the id of the folder's topic. A purge will delete all below `path`, so no other name may pass.
fn check_restored_folder(image: &Image, path: &str, generation: u32) -> Outcome<TopicId> {
    let refuse = |text: String| Err(ItemError::new(ErrorCode::InvalidRequest, text));
    let Some(id) = topic_of_folder(path) else {
        return refuse("A topic's folder has the form <cluster id>/<topic id>-<number>/.".to_owned());
    };
    if let Some(owner) = image.topic_by_id(id).or_else(|| image.topic_by_public_id(id)) {
        return refuse(format!("The folder {path} belongs to the topic '{}' of this cluster.", owner.name));
    }
    if image.tiering().purges.keys().any(|purged| topic_of_folder(purged) == Some(id)) {
        return refuse(format!("This cluster has deleted the topic of the folder {path}, and purges its objects."));
    }
    if !(1..=MAX_GENERATION).contains(&generation) {
        return refuse(format!("The generation of a restored topic must be from 1 to {MAX_GENERATION}."));
    }
    Ok(id)
}
