//! Checks the topic keys of tiered storage (KIP-405, KIP-950), and plans the reports about the store.

use millrace_types::{BrokerId, ErrorCode};

use super::edit::{Configs, invalid};
use super::{CommandPlan, apps};
use crate::config::{
    CLEANUP_POLICY, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, REMOTE_LOG_COPY_DISABLE, REMOTE_SEGMENT_MS,
    RETENTION_BYTES, RETENTION_MS, SAME_AS_RETENTION, TopicKey, derived, is_tiered,
};
use crate::entry::Change;
use crate::image::Image;
use crate::membership::Feature;
use crate::name::holds_state;
use crate::outcome::{CommandResult, ItemError, Outcome};
use crate::tiering::{MAX_PURGES, StoreReport, TieringChange};
use crate::topic_ids::TopicIds;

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

/// Names the `brokers` without a store, the `consequence` and the remedy. `None` if there are none.
pub(super) fn lack(brokers: &[BrokerId], consequence: &str) -> Option<String> {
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

pub(super) fn report(image: &Image, ids: &mut TopicIds, report: StoreReport) -> CommandPlan {
    let tiering = image.tiering();
    let change = match report {
        StoreReport::Marked(id) => {
            (tiering.is_used() && tiering.store_id.is_none()).then_some(TieringChange::SetStore(id))
        }
        StoreReport::Emptied(path, at) => {
            tiering.purges.contains_key(&path).then_some(TieringChange::SetPurge(path, Some(at)))
        }
        StoreReport::Purged(path) => {
            tiering.purges.get(&path).is_some_and(Option::is_some).then_some(TieringChange::EndPurge(path))
        }
        other => return apps::report_store(image, ids, other),
    };
    reported(change)
}

pub(super) fn reported(changes: impl IntoIterator<Item = TieringChange>) -> CommandPlan {
    CommandPlan::new(changes.into_iter().map(Change::Tiering).collect(), CommandResult::StoreReported)
}
