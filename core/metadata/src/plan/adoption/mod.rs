//! Plans the commands of adoption: the link here, and in the other files the mirrors and their progress.

mod carrier;
mod mirrors;
mod own_settings;
mod progress;

use millrace_types::ErrorCode;

pub use self::carrier::{CopiedSettings, OmittedSetting, SettingsCopier};
pub(super) use self::own_settings::check_own_keys;
use super::{CommandPlan, security};
use crate::adoption::{AdoptionChange, AdoptionCommand, Link, Reading};
use crate::entry::Change;
use crate::image::Image;
use crate::membership::Feature;
use crate::outcome::{CommandResult, ItemError, Outcome};
use crate::security::MAX_ITEMS;
use crate::topic_ids::TopicIds;

/// The longest name, address or cluster id of a link, in bytes.
const MAX_TEXT_LEN: usize = 300;
const MAX_PATTERN_LEN: usize = 16 << 10;

/// A broker of an earlier release would stop at the first entry of adoption.
pub(super) const NOT_FINALIZED: &str = "Adoption needs a finalized upgrade: run `millrace cluster finalize`.";

/// The items of a command that were refused, each with its name.
pub(super) type RefusedItems = Vec<(String, ItemError)>;

pub(super) fn plan(image: &Image, ids: &mut TopicIds, command: AdoptionCommand) -> CommandPlan {
    let mut refused = RefusedItems::new();
    let changes = match command {
        _ if command.extra_feature().is_some_and(|feature| !image.membership().supports(feature)) => {
            Err(ItemError::new(ErrorCode::UnsupportedVersion, NOT_FINALIZED))
        }
        AdoptionCommand::Link(link) => set_link(image, link),
        AdoptionCommand::End { keep_mirrors } => end(image, keep_mirrors),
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
        AdoptionCommand::Returned(partitions) => Ok(progress::returned(image, partitions)),
        AdoptionCommand::Claim(topics, owner, now) => progress::claim(image, topics, owner, now),
        AdoptionCommand::Release(topics, owner) => Ok(progress::release(image, topics, owner)),
        AdoptionCommand::Gaps(partitions) => Ok(progress::gaps(image, partitions)),
        AdoptionCommand::Stray(partitions) => Ok(progress::stray(image, partitions)),
        AdoptionCommand::OffsetsAt(cluster_id, at) => Ok(progress::offsets_at(image, &cluster_id, at)),
    };
    match changes {
        Ok(changes) => CommandPlan::new(changes, CommandResult::Adoption(refused)),
        Err(error) => CommandPlan::refused(error.code, &error.message),
    }
}

/// Checks that the cluster can have this link (rule E1). The caller checks the syntax of the pattern.
///
/// # Errors
/// Names the first obstacle.
pub fn check_link(image: &Image, link: &Link) -> Outcome<()> {
    let Link { name, addresses, pattern, exclude, cluster_id } = link;
    let is_text = |text: &String| (1..=MAX_TEXT_LEN).contains(&text.len()) && !text.contains(char::is_control);
    let feature = if exclude.is_empty() { Feature::Adoption } else { Feature::LinkExclusions };
    if !image.membership().supports(feature) {
        Err(ItemError::new(ErrorCode::UnsupportedVersion, NOT_FINALIZED))
    } else if !addresses.iter().chain([name, cluster_id]).all(is_text) {
        invalid(format!("A link's name, addresses and cluster id must each have 1 to {MAX_TEXT_LEN} printable bytes."))
    } else if !(1..=Link::MAX_ADDRESSES).contains(&addresses.len()) {
        invalid(format!("A link needs 1 to {} addresses.", Link::MAX_ADDRESSES))
    } else if pattern.len().max(exclude.len()) > MAX_PATTERN_LEN {
        invalid(format!("The pattern of topics must not be longer than {MAX_PATTERN_LEN} bytes."))
    } else if cluster_id == image.cluster_id() {
        invalid(format!("The source has this cluster's own id, {cluster_id}. A cluster cannot adopt itself."))
    } else if let Some(other) = image.link().filter(|other| other.cluster_id != *cluster_id) {
        conflict(format!(
            "The link '{}' follows another cluster, {}. Run `millrace adopt end` first.",
            other.name, other.cluster_id
        ))
    } else {
        Ok(())
    }
}

fn set_link(image: &Image, link: Link) -> Outcome<Vec<Change>> {
    check_link(image, &link)?;
    Ok(Vec::from_iter((image.link() != Some(&link)).then_some(Change::Adoption(AdoptionChange::SetLink(link)))))
}

fn end(image: &Image, keep_mirrors: bool) -> Outcome<Vec<Change>> {
    check_end(image, keep_mirrors)?;
    Ok(Vec::from_iter(image.link().map(|_| Change::Adoption(AdoptionChange::EndLink))))
}

/// Checks that the link may end.
///
/// # Errors
/// It has mirrors that are not to be kept.
pub fn check_end(image: &Image, keep_mirrors: bool) -> Outcome<()> {
    let mut mirrors = image.topics().filter(|topic| image.feeds(topic));
    match mirrors.next() {
        Some(first) if !keep_mirrors => conflict(format!(
            "The link still has {} mirror(s), such as '{}'. Promote them, or add --keep-mirrors.",
            1 + mirrors.count(),
            first.name
        )),
        _ => Ok(()),
    }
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
