//! Checks the topic keys of tiered storage (KIP-405, KIP-950), and plans the reports about the store.

use millrace_mutation::mutation;
use millrace_types::shell::fill;
use millrace_types::{BrokerId, ErrorCode};

use super::CommandPlan;
use super::apps::backup::restore_topic::{self, MAX_GENERATION};
use super::edit::{Configs, invalid};
use crate::broker::Broker;
use crate::config::{
    CLEANUP_POLICY, CONDITIONAL_APPEND_ENABLE, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, REMOTE_BACKUP_ALL_ENABLE,
    REMOTE_LOG_COPY_DISABLE, REMOTE_SEGMENT_MS, RETENTION_BYTES, RETENTION_MS, SAME_AS_RETENTION, TopicKey, derived,
    is_tiered,
};
use crate::entry::Change;
use crate::image::Image;
use crate::membership::{Feature, OperationKind};
use crate::name::{SCHEMAS, holds_state};
use crate::outcome::{CommandResult, ItemError, Outcome};
use crate::tiering::{Folder, MAX_PURGES, StoreReport, TieringChange, TieringRecord};
use crate::topic::Topic;
use crate::topic_ids::TopicIds;

/// The most topics that get or lose their folder in one entry.
const FOLDERS_PER_ENTRY: usize = 1_000;
/// The most topics for which a refusal has a command.
const NAMED_TOPICS: usize = 3;

/// Checks the new, normalized overrides of the topic `name`, which may exist already.
pub(super) fn check(name: &str, new: &Configs, image: &Image) -> Outcome<()> {
    if (is_tiered(new) || new.contains_key(REMOTE_SEGMENT_MS.name))
        && !image.membership().supports(Feature::TieredStorage)
    {
        return Err(invalid("Tiered storage needs a finalized upgrade: run `millrace cluster finalize`."));
    }
    let tiered = image.topic(name).filter(|topic| topic.tiering.folder.is_some());
    if !is_tiered(new) {
        return Ok(());
    }
    if tiered.is_none() {
        check_new_folder(name, image)?;
        check_purges(name, image)?;
    }
    if !new.contains_key(CLEANUP_POLICY.name) && image.defaults().topic.compact {
        return Err(invalid("A tiered topic does not inherit compaction from the broker. Set its cleanup.policy."));
    }
    let copies = !REMOTE_LOG_COPY_DISABLE.is_true_in(new);
    check_local_retention(RETENTION_BYTES, LOCAL_RETENTION_BYTES, copies, new, image)?;
    check_local_retention(RETENTION_MS, LOCAL_RETENTION_MS, copies, new, image)
}

pub(super) fn check_new_folder(name: &str, image: &Image) -> Outcome<()> {
    if holds_state(name) {
        return Err(invalid(&format!("The internal topic '{name}' must keep remote.storage.enable=false.")));
    }
    if !image.local().config.has_store() {
        return Err(invalid(
            "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log \
             storage. Start all brokers with the same remote.store.url.",
        ));
    }
    lack(&image.brokers_without_store(), &format!("so topic '{name}' cannot be tiered or restored"))
        .map_or(Ok(()), |text| Err(invalid(&format!("{text}."))))
}

/// Refuses an operation that would let brokers without a store lead partitions whose records are uploaded. A drain or a
/// heal passes, as does the removal of a lost broker, since they keep partitions available.
pub(super) fn check_operation(image: &Image, kind: OperationKind) -> Outcome<()> {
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
    let text = lack(&lacking, "so restore points and tiering would leave the moved partitions out");
    text.filter(|_| image.wants_uploads()).map_or(Ok(()), |text| {
        Err(ItemError::new(ErrorCode::PolicyViolation, format!("{text}. {}", end_of_uploads(image))))
    })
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

/// Names the `brokers` without a store, the `consequence` and the remedy. `None` if there are none.
fn lack(brokers: &[BrokerId], consequence: &str) -> Option<String> {
    let list = brokers.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let subject = match brokers {
        [] => return None,
        [_] => format!("Broker {list} has"),
        _ => format!("Brokers {list} have"),
    };
    Some(format!(
        "{subject} no remote.store.url, {consequence}. Stop all brokers, copy the present store to a place that they \
         share, and start them with its remote.store.url. A single broker's store is the folder 'remote' in its data \
         directory"
    ))
}

/// A restore passes, since the deletions that it undoes may have caused the purges.
fn check_purges(name: &str, image: &Image) -> Outcome<()> {
    if image.tiering().purges.len() >= MAX_PURGES && !image.tiering().copies.contains_key(name) {
        let text = format!(
            "{MAX_PURGES} folders of the remote store wait for their purge. Check the store, or lower \
             remote.sweep.interval.ms."
        );
        return Err(ItemError::new(ErrorCode::PolicyViolation, text));
    }
    Ok(())
}

/// Compares the limit `key` with its local counterpart.
fn check_local_retention(
    key: TopicKey<i64>,
    local_key: TopicKey<i64>,
    copies: bool,
    new: &Configs,
    image: &Image,
) -> Outcome<()> {
    let layers = image.layers();
    let total = layers.of_topic(new, key).max(-1);
    let local = layers.of_topic(new, local_key);
    let reason = match local {
        _ if local == SAME_AS_RETENTION || local == total => return Ok(()),
        -1 => format!("Value must not be -1 as {key} value is set as {total}."),
        _ if (0..local).contains(&total) => format!("Value must not be more than {key} property value: {total}"),
        _ if copies => return Ok(()),
        _ => format!(
            "When `remote.log.copy.disable` is set to true, the `{local_key}` and `{key}` must be set to the identical \
             value because there will be no more logs copied to the remote storage."
        ),
    };
    Err(invalid(&format!("Invalid value {local} for configuration {local_key}: {reason}")))
}

/// Whether the overrides have keys of tiered storage, and differ in no others.
pub(super) fn is_only_change(old: &Configs, new: &Configs) -> bool {
    let is_other = |(key, _): &(&String, &String)| !key.starts_with("remote.") && key.as_str() != derived::ENTRY;
    !old.iter().chain(new).all(|pair| is_other(&pair)) && old.iter().filter(is_other).eq(new.iter().filter(is_other))
}

/// Lets the topics that give tokens and ids begin in the generation of the cluster's restore. The lost cluster may have
/// had them after its last restore point, and their numbers must not repeat (rule B21). Nor must the tokens of a
/// deleted store.
#[mutation(RepeatNumbersOfLostTopic => planned)]
pub(super) fn above_lost_cluster(image: &Image, mut planned: CommandPlan) -> CommandPlan {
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

pub(super) fn report(image: &Image, ids: &mut TopicIds, report: StoreReport) -> CommandPlan {
    let tiering = image.tiering();
    let change = match report {
        StoreReport::Restored(_) if !image.membership().supports(Feature::RestorePoints) => {
            let text = "A restore needs a finalized upgrade: run `millrace cluster finalize`.";
            return CommandPlan::refused(ErrorCode::UnsupportedVersion, text);
        }
        StoreReport::BackUpAll(_) | StoreReport::CopyBegins(..) if !image.membership().supports(Feature::Undo) => {
            let text = "This needs a finalized upgrade: run `millrace cluster finalize`.";
            return CommandPlan::refused(ErrorCode::UnsupportedVersion, text);
        }
        StoreReport::BackUpAll(is_on) if is_on != tiering.backs_up_all => Some(TieringChange::SetBackUpAll(is_on)),
        StoreReport::BackUpAll(_) => {
            let due = image.topics().filter(|topic| tiering.is_folder_due(topic));
            let followed = due.take(FOLDERS_PER_ENTRY).map(|topic| TieringChange::FollowBackUpAll(topic.id));
            return reported(followed.chain(image.stranded_topics().take(FOLDERS_PER_ENTRY).flat_map(give_up_folder)));
        }
        StoreReport::CopyBegins(name, copy) => {
            let planned = restore_topic::begin_copy(image, ids, name, *copy);
            return planned.map_or_else(|error| CommandPlan::new(Vec::new(), CommandResult::Failed(error)), reported);
        }
        StoreReport::UndoEnded(folder, failure) => return reported(restore_topic::end_undo(image, &folder, failure)),
        StoreReport::Restored(generation) if generation > MAX_GENERATION => {
            return CommandPlan::refused(
                ErrorCode::InvalidRequest,
                "The store has used up the generations of restores.",
            );
        }
        StoreReport::Restored(generation) => {
            Some(TieringChange::SetRestored(generation.max(tiering.generation).max(1), true))
        }
        StoreReport::RestoreEnded if tiering.is_restoring => {
            let unfinished = tiering.copies.iter().filter(|(_, copy)| copy.undo.is_none());
            let ends = unfinished.flat_map(|(name, copy)| {
                [TieringChange::SetPurge(copy.folder.clone(), None), TieringChange::SetCopy(name.clone(), None)]
            });
            return reported(ends.chain([TieringChange::SetRestored(tiering.generation, false)]));
        }
        StoreReport::Marked(id) if tiering.is_used() && tiering.store_id.is_none() => Some(TieringChange::SetStore(id)),
        StoreReport::Emptied(path, at) if tiering.purges.contains_key(&path) => {
            Some(TieringChange::SetPurge(path, Some(at)))
        }
        StoreReport::Purged(path) if tiering.purges.get(&path).is_some_and(Option::is_some) => {
            Some(TieringChange::EndPurge(path))
        }
        _ => None,
    };
    reported(change)
}

/// Turns the folder of a restored topic into an ordinary one, which ends because backups are off.
fn give_up_folder(topic: &Topic) -> [TieringChange; 2] {
    let folder = topic.tiering.folder.clone().map(|folder| Box::new(Folder { is_restored: false, ..*folder }));
    let record =
        TieringRecord { folder, gone_folder: topic.tiering.gone_folder, first_generation: topic.first_generation };
    [TieringChange::SetTopic(topic.id, record), TieringChange::FollowBackUpAll(topic.id)]
}

fn reported(changes: impl IntoIterator<Item = TieringChange>) -> CommandPlan {
    CommandPlan::new(changes.into_iter().map(Change::Tiering).collect(), CommandResult::StoreReported)
}
