//! Plans the restore of a topic from its folder in the remote store, and the copies that fill such a folder.

use millrace_types::{ErrorCode, TopicId};

use crate::command::{Command, CreateTopics, DeleteTopics, NewTopic, RestoreTopic, TopicRef};
use crate::config::{REMOTE_STORAGE_ENABLE, derived, list};
use crate::entry::{Change, TopicRecord};
use crate::image::Image;
use crate::membership::Feature;
use crate::outcome::{CommandResult, CreatedTopic, ItemError, Outcome};
use crate::plan::CommandPlan;
use crate::plan::create_topics::Draft;
use crate::plan::limits::Limits;
use crate::tiering::{Folder, TieringChange, TieringRecord, TopicCopy, Undo, cluster_folder, topic_of_folder};
use crate::topic_ids::TopicIds;

/// The last generation whose leader epochs fit into 31 bits (rule R15).
pub(in crate::plan) const MAX_GENERATION: u32 = 2_047;
/// The most undos that run or have failed, and the most copies of any kind.
const MAX_UNDOS: usize = 100;
const MAX_COPIES: usize = 100_000;

pub(in crate::plan) fn plan(image: &Image, ids: &mut TopicIds, request: RestoreTopic) -> CommandPlan {
    let RestoreTopic { topic, path, generation, validate_only } = request;
    if path.is_empty() && generation == 0 {
        return crate::plan::create_topics::plan(image, ids, CreateTopics { topics: vec![topic], validate_only }, None);
    }
    let name = topic.name.clone();
    let mut changes = Vec::new();
    let copy = image.tiering().copies.get(&name).filter(|copy| copy.folder == path);
    let undo = copy.and_then(TopicCopy::running_undo);
    let outcome = draft(image, ids, topic, undo).and_then(|(deletion, mut record, mut created)| {
        let id = check_restored_folder(image, &path, generation)?;
        record.id = id;
        created.id = id;
        // The topic is new here, so every later folder gets a greater id than 1.
        let folder =
            Some(Box::new(Folder { id: 1, path, is_restored: true, source: copy.map(|copy| copy.source.clone()) }));
        let tiering = TieringRecord { folder, gone_folder: 0, first_generation: generation };
        changes = deletion;
        changes.extend([Change::CreateTopic(record), Change::Tiering(TieringChange::SetTopic(id, tiering))]);
        let is_done = copy.is_some_and(|copy| copy.undo.is_none());
        changes.extend(is_done.then(|| Change::Tiering(TieringChange::SetCopy(name.clone(), None))));
        Ok(created)
    });
    let result = CommandResult::CreatedTopics(vec![(name, outcome)]);
    if validate_only { CommandPlan::validated(image, &changes, result) } else { CommandPlan::new(changes, result) }
}

/// Returns the deletion of the topic that an `undo` replaces, and the creation of `topic`. It is tiered unless it says
/// otherwise. A team can order an undo, so that must keep the limits, at its beginning and at its end.
fn draft(
    image: &Image,
    ids: &mut TopicIds,
    mut topic: NewTopic,
    undo: Option<&Undo>,
) -> Outcome<(Vec<Change>, TopicRecord, CreatedTopic)> {
    crate::plan::tiering::check_new_folder(&topic.name, image)?;
    let marked = topic.configs.iter().find(|(key, _)| key == derived::ENTRY).and_then(|(_, keys)| keys.as_deref());
    let is_set = !list(marked.unwrap_or_default()).contains(&REMOTE_STORAGE_ENABLE.name);
    let is_tiered = topic
        .configs
        .extract_if(.., |(key, _)| key == REMOTE_STORAGE_ENABLE.name)
        .all(|(_, value)| value.as_deref() != Some("false"));
    if is_tiered || !image.membership().supports(Feature::Undo) {
        topic.configs.push((REMOTE_STORAGE_ENABLE.name.to_owned(), Some("true".to_owned())));
    } else if is_set {
        topic.configs.push((REMOTE_STORAGE_ENABLE.name.to_owned(), Some("false".to_owned())));
    }
    let old = image.topic(&topic.name).filter(|old| undo.is_some_and(|undo| undo.replaces == Some(old.id)));
    let mut image = image.clone();
    let mut deletion = Vec::new();
    if old.is_some() {
        let topics = vec![TopicRef::Name(topic.name.clone())];
        let planned = crate::plan::plan(&image, ids, Command::DeleteTopics(DeleteTopics { topics }));
        let refuse = |cause: String| {
            ItemError::new(ErrorCode::PolicyViolation, format!("Topic '{}' cannot be replaced. {cause}", topic.name))
        };
        let outcome = match planned.result {
            CommandResult::DeletedTopics(all) => all.into_iter().try_for_each(|(_, outcome)| outcome.map(drop)),
            CommandResult::Failed(error) => Err(error),
            _ => Ok(()),
        };
        outcome.map_err(|error| refuse(error.message))?;
        if let Some(entry) = planned.entry {
            crate::apply(&mut image, &entry).map_err(|error| refuse(error.to_string()))?;
            deletion = entry.changes;
        }
    }
    let (record, created) = Draft::of_copies(&image).create(ids, topic)?;
    match old {
        Some(old) => Limits::new(&image).replace(old, &record)?,
        None if undo.is_some() => Limits::new(&image).create(&record)?,
        None => {}
    }
    Ok((deletion, record, created))
}

/// Gives `copy` a new folder. Another unfinished copy of a command for the same name is given up.
pub(in crate::plan) fn begin_copy(
    image: &Image,
    ids: &mut TopicIds,
    name: String,
    mut copy: TopicCopy,
) -> Outcome<Vec<TieringChange>> {
    let tiering = image.tiering();
    let mut changes = Vec::new();
    let refuse = |text: String| Err(ItemError::new(ErrorCode::PolicyViolation, text));
    match tiering.copies.get(&name) {
        Some(old) if (&old.source, old.generation, &old.undo) == (&copy.source, copy.generation, &copy.undo) => {
            return Ok(changes);
        }
        Some(old) if old.running_undo().is_some() => {
            return refuse(format!("Topic '{name}' is being restored from {}.", old.source.point));
        }
        Some(old) if old.undo.is_none() => changes.push(TieringChange::SetPurge(old.folder.clone(), None)),
        None if tiering.copies.len() >= MAX_COPIES => {
            return refuse(format!("{MAX_COPIES} topics are being restored."));
        }
        _ => {}
    }
    if let Some(undo) = &copy.undo {
        let mut begun = image.clone();
        std::sync::Arc::make_mut(&mut begun.tiering).copies.insert(name.clone(), copy.clone());
        draft(&begun, ids, undo.topic.clone(), Some(undo))?;
        let mut undos = tiering.copies.iter().filter(|(_, other)| other.undo.is_some());
        if undos.clone().count() >= MAX_UNDOS {
            let Some((failed, _)) = undos.find(|(_, other)| other.running_undo().is_none()) else {
                return refuse(format!("{MAX_UNDOS} topics are being restored. Wait for one of them."));
            };
            changes.push(TieringChange::SetCopy(failed.clone(), None));
        }
        if undo.is_numbered {
            let used = tiering.generation.max(image.membership().store_generation(&name));
            copy.generation = copy.generation.max(used + 1);
            changes.push(TieringChange::SetRestored(copy.generation, tiering.is_restoring));
        }
    }
    copy.folder =
        format!("{}{}-1/", cluster_folder(image.cluster_id()), crate::plan::create_topics::fresh_id(image, ids));
    check_restored_folder(image, &copy.folder, copy.generation)?;
    changes.push(TieringChange::SetCopy(name, Some(Box::new(copy))));
    Ok(changes)
}

/// Ends the undo into `folder`. A failed one stays, so that any broker can tell its cause.
pub(in crate::plan) fn end_undo(image: &Image, folder: &str, failure: Option<String>) -> Vec<TieringChange> {
    let found = image.tiering().copies.iter().find(|(_, copy)| copy.folder == folder);
    let Some(((name, copy), undo)) = found.zip(found.and_then(|(_, copy)| copy.running_undo())) else {
        return Vec::new();
    };
    let is_unused = !image.topic(name).is_some_and(|topic| topic.tiering.has(folder));
    let purge = is_unused.then(|| TieringChange::SetPurge(folder.to_owned(), None));
    let failed =
        failure.is_some().then(|| Box::new(TopicCopy { undo: Some(Undo { failure, ..undo.clone() }), ..copy.clone() }));
    purge.into_iter().chain([TieringChange::SetCopy(name.clone(), failed)]).collect()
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
