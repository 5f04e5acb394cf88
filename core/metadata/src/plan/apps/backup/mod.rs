//! The plans of backups, restores and undos.

pub(in crate::plan) mod restore_topic;

use millrace_mutation::mutation;
use millrace_types::shell::fill;
use millrace_types::{BrokerId, ErrorCode};

use self::restore_topic::MAX_GENERATION;
use crate::broker::Broker;
use crate::config::{CONDITIONAL_APPEND_ENABLE, REMOTE_BACKUP_ALL_ENABLE};
use crate::entry::Change;
use crate::image::Image;
use crate::membership::{Feature, OperationKind};
use crate::name::apps::SCHEMAS;
use crate::outcome::{CommandResult, ItemError, Outcome};
use crate::plan::CommandPlan;
use crate::plan::tiering::{lack, reported};
use crate::tiering::{Folder, StoreReport, TieringChange, TieringRecord};
use crate::topic::Topic;
use crate::topic_ids::TopicIds;

/// The most topics that get or lose their folder in one entry.
const FOLDERS_PER_ENTRY: usize = 1_000;
/// The most topics for which a refusal has a command.
const NAMED_TOPICS: usize = 3;

/// Plans a report about backups, a restore or an undo.
pub(in crate::plan) fn report_store(image: &Image, ids: &mut TopicIds, report: StoreReport) -> CommandPlan {
    let tiering = image.tiering();
    match report {
        StoreReport::Restored(_) if !image.membership().supports(Feature::RestorePoints) => {
            let text = "A restore needs a finalized upgrade: run `millrace cluster finalize`.";
            CommandPlan::refused(ErrorCode::UnsupportedVersion, text)
        }
        StoreReport::BackUpAll(_) | StoreReport::CopyBegins(..) if !image.membership().supports(Feature::Undo) => {
            let text = "This needs a finalized upgrade: run `millrace cluster finalize`.";
            CommandPlan::refused(ErrorCode::UnsupportedVersion, text)
        }
        StoreReport::BackUpAll(is_on) if is_on != tiering.backs_up_all => {
            reported([TieringChange::SetBackUpAll(is_on)])
        }
        StoreReport::BackUpAll(_) => {
            let due = image.topics().filter(|topic| tiering.is_folder_due(topic));
            let followed = due.take(FOLDERS_PER_ENTRY).map(|topic| TieringChange::FollowBackUpAll(topic.id));
            reported(followed.chain(image.stranded_topics().take(FOLDERS_PER_ENTRY).flat_map(give_up_folder)))
        }
        StoreReport::CopyBegins(name, copy) => match restore_topic::begin_copy(image, ids, name, *copy) {
            Ok(changes) => reported(changes),
            Err(error) => CommandPlan::new(Vec::new(), CommandResult::Failed(error)),
        },
        StoreReport::UndoEnded(folder, failure) => reported(restore_topic::end_undo(image, &folder, failure)),
        StoreReport::Restored(generation) if generation > MAX_GENERATION => {
            CommandPlan::refused(ErrorCode::InvalidRequest, "The store has used up the generations of restores.")
        }
        StoreReport::Restored(generation) => {
            reported([TieringChange::SetRestored(generation.max(tiering.generation).max(1), true)])
        }
        StoreReport::RestoreEnded if tiering.is_restoring => {
            let unfinished = tiering.copies.iter().filter(|(_, copy)| copy.undo.is_none());
            let ends = unfinished.flat_map(|(name, copy)| {
                [TieringChange::SetPurge(copy.folder.clone(), None), TieringChange::SetCopy(name.clone(), None)]
            });
            reported(ends.chain([TieringChange::SetRestored(tiering.generation, false)]))
        }
        _ => reported([]),
    }
}

/// Turns the folder of a restored topic into an ordinary one, which ends because backups are off.
fn give_up_folder(topic: &Topic) -> [TieringChange; 2] {
    let folder = topic.tiering.folder.clone().map(|folder| Box::new(Folder { is_restored: false, ..*folder }));
    let record =
        TieringRecord { folder, gone_folder: topic.tiering.gone_folder, first_generation: topic.first_generation };
    [TieringChange::SetTopic(topic.id, record), TieringChange::FollowBackUpAll(topic.id)]
}

/// Keeps the name of a topic free while an undo copies it.
pub(super) fn check_new_name(image: &Image, name: &str) -> Outcome<()> {
    if image.tiering().copies.get(name).is_some_and(|copy| copy.running_undo().is_some()) {
        return Err(ItemError::new(ErrorCode::TopicAlreadyExists, format!("Topic '{name}' is being restored.")));
    }
    Ok(())
}

/// Lets the topics that give tokens and ids begin in the generation of the cluster's restore. The lost cluster may have
/// had them after its last restore point, and their numbers must not repeat (rule B21). Nor must the tokens of a
/// deleted store.
#[mutation(RepeatNumbersOfLostTopic => planned)]
pub(in crate::plan) fn above_lost_cluster(image: &Image, mut planned: CommandPlan) -> CommandPlan {
    let restored = image.tiering().generation;
    if let Some(entry) = &mut planned.entry {
        let numbered = entry.changes.iter().filter_map(|change| match change {
            Change::CreateTopic(topic) if topic.name == SCHEMAS => Some((topic.id, restored)),
            Change::CreateTopic(topic) => {
                // A topic with the name of a deleted store may get its conditions only later.
                let of_name = image.membership().store_generation(&topic.name).min(MAX_GENERATION);
                let is_numbered = of_name > 0 || CONDITIONAL_APPEND_ENABLE.is_true_in(&topic.overrides);
                is_numbered.then_some((topic.id, of_name.max(restored)))
            }
            _ => None,
        });
        let raised: Vec<_> = numbered
            .filter(|(_, generation)| *generation > 0)
            .map(|(id, generation)| Change::Tiering(TieringChange::SetGeneration(id, generation)))
            .collect();
        entry.changes.extend(raised);
    }
    planned
}

/// Refuses an operation that would let brokers without a store lead partitions whose records are uploaded. A drain or a
/// heal passes, as does the removal of a lost broker, since they keep partitions available.
pub(in crate::plan) fn check_operation(image: &Image, kind: OperationKind) -> Outcome<()> {
    let mut lacking = image.brokers_without_store();
    let gives_away = |id: BrokerId| {
        let has_store = |broker: &Broker| broker.holds_data() && !broker.policy.contains_key(Broker::NO_STORE);
        image.broker(id).is_some_and(has_store) && !image.is_unreachable(id)
    };
    match kind {
        OperationKind::Rebalance { .. } => {}
        OperationKind::Decommission { broker, .. } if gives_away(broker) => {}
        OperationKind::Replace { old, new } if gives_away(old) => lacking.retain(|id| *id == new),
        _ => return Ok(()),
    }
    match lack(&lacking, "so restore points and tiering would leave the moved partitions out") {
        Some(text) if image.wants_uploads() => {
            Err(ItemError::new(ErrorCode::PolicyViolation, format!("{text}. {}", end_of_uploads(image))))
        }
        _ => Ok(()),
    }
}

/// Tells how the cluster can do without its store. A restore point tiers the key-value stores and the schemas by itself,
/// so the operator may not know of any tiered topic.
fn end_of_uploads(image: &Image) -> String {
    if let Some(topic) = image.topic_that_needs_store() {
        return format!("Topic '{}' needs the store.", topic.name);
    }
    let off = "`millrace cluster config --set remote.backup.all.enable=false`";
    let alter =
        "`millrace topic alter TOPIC --set remote.storage.enable=false --set remote.log.delete.on.disable=true`";
    let mut tiered = image.topics().filter(|topic| topic.is_tiered());
    let mut steps = Vec::from_iter(image.layers().get(REMOTE_BACKUP_ALL_ENABLE).then(|| off.to_owned()));
    steps.extend(tiered.by_ref().take(NAMED_TOPICS).map(|topic| fill(alter, &[("TOPIC", &topic.name)])));
    steps.extend(tiered.next().map(|_| "the same for the other tiered topics".to_owned()));
    format!("Or end the backups, which keeps all records on the disks: {}.", steps.join(", and "))
}
