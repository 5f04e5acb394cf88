//! The changes of the metadata on which an application must act.

use millrace_metadata::config::CONDITIONAL_APPEND_ENABLE;
use millrace_metadata::log::Log;
use millrace_metadata::{Command, ConfigResource, Image, ItemError, ResourceChange, Topic};
use millrace_mutation::mutation;
use millrace_types::ErrorCode;

/// Whether the step from `before` to `after` may change how logs are kept, although no topic's settings have changed.
/// Adopted topics keep their tombstones while there is a link (rule E15).
pub(super) fn may_change_logs(before: &Image, after: &Image) -> bool {
    before.link().is_some() != after.link().is_some()
}

/// Whether that step does so for the logs of `topic`.
pub(super) fn changes_logs_of(topic: &Topic, before: &Image, after: &Image) -> bool {
    topic.policy.is_adopted && may_change_logs(before, after)
}

/// Whether the brokers must confirm `command`, because it may switch conditions on keys on (rule C1).
pub(super) fn needs_confirmation(command: &Command) -> bool {
    let names_key = |change: &ResourceChange| change.operation.names(CONDITIONAL_APPEND_ENABLE.name);
    matches!(command, Command::SetConfigs(set) if !set.validate_only && set.resources.iter().any(names_key))
}

/// Returns an error while a replica's broker could lead the topic without checking its conditions.
#[mutation(ConfirmConditionsEarly => None)]
pub(super) fn unconfirmed(log: &Log, image: &Image, epoch: u64, resource: &ConfigResource) -> Option<ItemError> {
    let ConfigResource::Topic(name) = resource else { return None };
    let topic = image.topic(name).filter(|topic| topic.settings.conditional_bytes.is_some())?;
    let slow = topic.partitions.iter().flat_map(|one| &one.replicas).find(|broker| log.peer_lacks(**broker, epoch))?;
    let text = format!(
        "The change is stored, but broker {slow} has not confirmed it and may ignore conditions. Repeat the command \
         until it succeeds, or stop that broker."
    );
    Some(ItemError::new(ErrorCode::RequestTimedOut, text))
}
