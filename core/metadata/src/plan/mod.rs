//! Validates a command against an image. Returns the entry to log, and the result to send once that entry is durable.
//!
//! The rules and error messages are those of Kafka's controller, because tools depend on the message text. Each item of
//! a command is accepted or refused on its own. The accepted items become one entry, so a command takes one epoch.

mod acceptors;
mod apps;
mod brokers;
mod client_metrics;
mod create_partitions;
mod create_topics;
mod delete_topics;
mod edit;
mod group_config;
mod internal_config;
mod internal_topic;
pub mod kinds;
mod limits;
mod manual;
mod membership;
mod operations;
mod reassignments;
mod recent_keys;
mod security;
mod set_configs;
mod switches;
mod tiering;
mod topic_config;

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::ErrorCode;

pub use self::apps::adoption::{CopiedSettings, OmittedSetting, SettingsCopier, check_end, check_link};
pub(crate) use self::apps::own_topic_with_key;
pub use self::apps::queues::stakes;
pub use self::brokers::outdated_brokers;
pub use self::edit::preview_settings;
pub(crate) use self::internal_config::configs as internal_configs;
pub(crate) use self::switches::add_switches;
use crate::application::Missing;
use crate::command::Command;
use crate::entry::{Change, Entry};
use crate::image::Image;
use crate::membership::MembershipCommand;
use crate::outcome::{CommandResult, ItemError};
use crate::topic_ids::TopicIds;

/// The maximum number of partitions that one command may create. As in Kafka, more are a policy violation.
pub(crate) const MAX_PARTITIONS_PER_COMMAND: usize = 10_000;

/// The outcome of checking a command against an image: the entry to log and the result to return.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandPlan {
    /// The entry to log; `None` when nothing changes.
    pub entry: Option<Entry>,
    /// The result to answer once the entry is durable.
    pub result: CommandResult,
}

impl CommandPlan {
    fn new(changes: Vec<Change>, result: CommandResult) -> Self {
        let entry = (!changes.is_empty()).then(|| Entry::new(changes));
        Self { entry, result }
    }

    /// A command that only asks whether it could make `changes`. It gets the same refusal as one that makes them.
    fn validated(image: &Image, changes: &[Change], result: CommandResult) -> Self {
        Self::refuse_missing_application(image, changes).unwrap_or(Self { entry: None, result })
    }

    /// Returns the refusal of `changes`, if one of them needs an application that this build lacks.
    fn refuse_missing_application(image: &Image, changes: &[Change]) -> Option<Self> {
        let missing = Missing(image.local().config.missing());
        let cause = changes.iter().find_map(|change| missing.check_change(image, change).err())?;
        Some(Self::refused(ErrorCode::PolicyViolation, &format!("The broker refuses this: {cause}.")))
    }

    /// A command that was refused as a whole.
    fn refused(code: ErrorCode, message: &str) -> Self {
        Self { entry: None, result: CommandResult::Failed(ItemError::new(code, message)) }
    }
}

/// Validates `command` against `image`, and returns the entry to log and the command's result. New topics get their ids
/// from `ids`. Planning is deterministic, and applying the returned entry to `image` never fails.
#[must_use]
pub fn plan(image: &Image, ids: &mut TopicIds, command: Command) -> CommandPlan {
    let planned = plan_command(image, ids, command);
    let refusal =
        planned.entry.as_ref().and_then(|entry| CommandPlan::refuse_missing_application(image, &entry.changes));
    refusal.unwrap_or(planned)
}

fn plan_command(image: &Image, ids: &mut TopicIds, command: Command) -> CommandPlan {
    match command {
        _ if !image.membership().is_open() && !helps_to_open(&command) => CommandPlan::refused(
            ErrorCode::BrokerNotAvailable,
            "The cluster is new, and waits for its founders to join.",
        ),
        Command::CreateTopics(request) => create_topics::plan(image, ids, request, Some(limits::Limits::new(image))),
        Command::CreateTopicsInReserve(request) => {
            create_topics::plan(image, ids, request, Some(limits::Limits::with_reserve(image)))
        }
        Command::DeleteTopics(request) => delete_topics::plan(image, request),
        Command::CreatePartitions(request) => create_partitions::plan(image, request),
        Command::SetConfigs(request) => set_configs::plan(image, request),
        Command::RegisterBroker(broker) => switches::follow(image, brokers::register(image, &broker)),
        Command::Membership(command) => switches::follow(image, brokers::plan(image, command)),
        Command::Security(command) => switches::follow(image, security::plan(image, ids, command)),
        Command::RestoreTopic(request) => apps::backup::restore_topic::plan(image, ids, request),
        Command::ReportStore(report) => tiering::report(image, ids, report),
        Command::Adoption(command) => apps::adoption::plan(image, ids, command),
        Command::AlterReassignments(request) => reassignments::alter(image, &request),
        Command::FinishReassignment(request) => reassignments::finish(image, &request),
        Command::SetAcceptors { acceptors } => acceptors::plan(image, acceptors),
        Command::Force(_) => CommandPlan::refused(ErrorCode::InvalidRequest, "No entry can force the metadata log."),
        Command::EnsureInternalTopic { name } => {
            apps::above_lost_cluster(image, internal_topic::plan(image, ids, &name))
        }
    }
}

/// Whether the command is allowed in a new cluster that still waits for its founding brokers. Such a cluster may yet be
/// abandoned, so it must not store anything that a client relies on (membership J8).
fn helps_to_open(command: &Command) -> bool {
    use MembershipCommand::{Admit, ForgetAdmission, Open};
    matches!(
        command,
        Command::RegisterBroker(_)
            | Command::SetAcceptors { .. }
            | Command::Membership(Admit(_) | ForgetAdmission(..) | Open)
    )
}

/// The items that appear more than once.
fn duplicates<'a, T: Ord + ?Sized + 'a>(items: impl IntoIterator<Item = &'a T>) -> BTreeSet<&'a T> {
    let mut seen: BTreeMap<&T, usize> = BTreeMap::new();
    for item in items {
        *seen.entry(item).or_default() += 1;
    }
    seen.into_iter().filter_map(|(item, count)| (count > 1).then_some(item)).collect()
}

#[cfg(test)]
mod tests;
