//! Plans the commands of adoption: the link, the mirrors and their progress.

mod carrier;
mod link;
mod mirrors;
mod own_settings;
mod progress;
mod security;

use millrace_types::ErrorCode;

pub use self::carrier::{CopiedSettings, OmittedSetting, SettingsCopier};
pub use self::link::{check_end, check_link};
use crate::adoption::{AdoptionChange, AdoptionCommand, Reading};
use crate::entry::Change;
use crate::image::Image;
use crate::membership::Feature;
use crate::outcome::{CommandResult, ItemError, Outcome};
use crate::plan::CommandPlan;
use crate::plan::kinds::Request;
use crate::security::MAX_ITEMS;
use crate::topic::Topic;
use crate::topic_ids::TopicIds;

/// A broker of an earlier release would stop at the first entry of adoption.
const NOT_FINALIZED: &str = "Adoption needs a finalized upgrade: run `millrace cluster finalize`.";

/// The items of a command that were refused, each with its name.
type RefusedItems = Vec<(String, ItemError)>;

pub(in crate::plan) fn plan(image: &Image, ids: &mut TopicIds, command: AdoptionCommand) -> CommandPlan {
    let mut refused = RefusedItems::new();
    let changes = match command {
        _ if command.extra_feature().is_some_and(|feature| !image.membership().supports(feature)) => {
            Err(ItemError::new(ErrorCode::UnsupportedVersion, NOT_FINALIZED))
        }
        AdoptionCommand::Link(link) => link::set(image, link),
        AdoptionCommand::End { keep_mirrors } => link::end(image, keep_mirrors),
        AdoptionCommand::Mirror(reading, topics) => {
            copy(image, &reading, topics.len(), || mirrors::follow(image, ids, &reading, &topics, &mut refused))
        }
        AdoptionCommand::Acls { reading, add, remove } => {
            copy(image, &reading, add.len() + remove.len(), || security::copy_acls(image, add, remove, &mut refused))
        }
        AdoptionCommand::Quotas(reading, quotas) => {
            copy(image, &reading, quotas.len(), || security::copy_quotas(image, quotas, &mut refused))
        }
        AdoptionCommand::Recopy { reading, replaces, topic } => {
            check_source(image, &reading).and_then(|()| mirrors::recopy(image, ids, &reading, replaces, &topic))
        }
        AdoptionCommand::Copied(topics) => Ok(progress::copied(image, topics)),
        AdoptionCommand::Level(topics) => Ok(progress::level(image, topics)),
        AdoptionCommand::Stop(partitions) => Ok(progress::stop(image, partitions)),
        AdoptionCommand::Fence(topics) => Ok(progress::fence(image, topics)),
        AdoptionCommand::Promote(topics, promotion) => progress::promote(image, topics, promotion),
        AdoptionCommand::Carry { topics, kind, read } => progress::carry(image, topics, kind, read),
        AdoptionCommand::Returned(partitions) => Ok(progress::returned(image, partitions)),
        AdoptionCommand::Claim(topics, owner, now) => progress::claim(image, topics, owner, now),
        AdoptionCommand::Release(topics, owner) => Ok(progress::release(image, topics, owner)),
        AdoptionCommand::Gaps(partitions) => Ok(progress::gaps(image, partitions)),
        AdoptionCommand::Stray(partitions) => Ok(progress::stray(image, partitions)),
        AdoptionCommand::OffsetsAt(cluster_id, at) => Ok(progress::offsets_at(image, &cluster_id, at)),
        AdoptionCommand::Stage(topics, stage) => Ok(progress::stage(image, topics, stage)),
        AdoptionCommand::RaiseImportFloor => {
            Ok(vec![Change::Adoption(AdoptionChange::SetImportFloor(image.epoch() + 1))])
        }
    };
    match changes {
        Ok(changes) => CommandPlan::new(changes, CommandResult::Adoption(refused)),
        Err(error) => CommandPlan::refused(error.code, &error.message),
    }
}

/// Only the source changes a mirror (rule E7).
pub(in crate::plan) fn check_request(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    match request {
        _ if !topic.is_mirror() => Ok(()),
        Request::Delete | Request::Inherit { .. } => Ok(()),
        Request::Configure(overrides) => own_settings::check_own_keys(image, topic, overrides),
        _ => Err(image.mirror_refusal(topic)),
    }
}

pub(super) fn check_broker_key(key: &str, image: &Image) -> Outcome<()> {
    if key.starts_with("adopt.") && !image.membership().supports(Feature::Adoption) {
        return invalid(NOT_FINALIZED.to_owned());
    }
    Ok(())
}

fn check_source(image: &Image, reading: &Reading) -> Outcome<()> {
    match image.link() {
        Some(link) if link.cluster_id == reading.cluster_id => Ok(()),
        _ => conflict(format!("This cluster has no link to the cluster {}.", reading.cluster_id)),
    }
}

/// Plans the changes that a read of the source asks for, unless the read is outdated.
fn copy(image: &Image, reading: &Reading, items: usize, plan: impl FnOnce() -> Vec<Change>) -> Outcome<Vec<Change>> {
    check_source(image, reading)?;
    if items > MAX_ITEMS {
        return invalid(format!("A command can have at most {MAX_ITEMS} items."));
    }
    let mut changes = if reading.epoch < image.adoption.read_epoch { Vec::new() } else { plan() };
    if !changes.is_empty() {
        changes.push(Change::Adoption(AdoptionChange::SetReadEpoch(reading.epoch)));
    }
    Ok(changes)
}

fn invalid<T>(text: String) -> Outcome<T> {
    Err(ItemError::new(ErrorCode::InvalidRequest, text))
}

fn conflict<T>(text: String) -> Outcome<T> {
    Err(ItemError::new(ErrorCode::PolicyViolation, text))
}
