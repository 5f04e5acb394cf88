//! Changes the metadata.

use std::sync::Arc;

use millrace_metadata::adoption::AdoptionCommand;
use millrace_metadata::{Command, CommandResult, Image, ItemError, Topic};
use millrace_types::{ErrorCode, Timestamp};

use crate::error::{Error, Result, some_of};
use crate::host::LocalCluster;

/// The most topics, ACLs or quotas in one command, so that its entry stays below 1 MiB.
pub(super) const ITEMS_PER_COMMAND: usize = 500;

/// Runs a command. [`Error::Refused`] names the refused items; the others have taken effect.
pub(crate) async fn propose(here: &dyn LocalCluster, command: AdoptionCommand) -> Result<()> {
    match here.submit(Command::Adoption(command)).await {
        CommandResult::Failed(error) => Err(error.into()),
        CommandResult::Adoption(refused) if !refused.is_empty() => {
            Err(Error::Refused(refused.iter().map(|(item, error)| format!("{item}: {}", error.message)).collect()))
        }
        _ => Ok(()),
    }
}

/// Like [`propose`], but does nothing while the cluster lacks the command's feature.
pub(crate) async fn propose_if_supported(here: &dyn LocalCluster, command: AdoptionCommand) -> Result<()> {
    let is_supported = command.extra_feature().is_none_or(|feature| here.image().membership().supports(feature));
    if is_supported { propose(here, command).await } else { Ok(()) }
}

/// Returns metadata with all findings and promotions so far. A command without changes is a read barrier (rule M9).
pub(crate) async fn fresh_image(here: &dyn LocalCluster) -> Result<Arc<Image>> {
    propose(here, AdoptionCommand::Level(Vec::new())).await.map(|()| here.image())
}

/// Gives the next read of the source a later epoch than all reads so far.
///
/// Any entry does that. The least one that brokers of all releases know raises the time at which a mirror was level: to
/// `level_at` if the caller knows such a time, and by at least a millisecond.
pub(crate) async fn raise_epoch(
    here: &dyn LocalCluster,
    mirrors: &[Arc<Topic>],
    level_at: Option<Timestamp>,
) -> Result<()> {
    let note = |topic: &Arc<Topic>| {
        Some((topic.id, topic.adopted.as_ref()?.level_at.saturating_add(1).max(level_at.unwrap_or(0))))
    };
    propose(here, AdoptionCommand::Level(mirrors.iter().take(1).filter_map(note).collect())).await
}

/// Runs `commands` in order. A refused item does not hold back later commands.
///
/// The commands of an outdated reading succeed without effect. So `differing` then names the items that are still due.
pub(super) async fn propose_all(
    here: &dyn LocalCluster,
    commands: Vec<AdoptionCommand>,
    differing: impl FnOnce() -> Vec<String>,
) -> Result<()> {
    let mut refused = Vec::new();
    for command in commands {
        match propose(here, command).await {
            Err(Error::Refused(items)) => refused.extend(items),
            result => result?,
        }
    }
    if !refused.is_empty() {
        return Err(Error::Refused(refused));
    }
    let differing = differing();
    let text = format!("the source's changes have not arrived yet: {}", some_of(&differing));
    if differing.is_empty() { Ok(()) } else { Err(ItemError::new(ErrorCode::RequestTimedOut, text).into()) }
}
