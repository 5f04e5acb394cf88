//! The changes that an application needs confirmed by brokers: those that switch conditions on keys on (rule C1).

use millrace_metadata::config::CONDITIONAL_APPEND_ENABLE;
use millrace_metadata::log::Log;
use millrace_metadata::{Command, ConfigResource, Image, ItemError, ResourceChange};
use millrace_mutation::mutation;
use millrace_types::ErrorCode;

/// Whether `command` names `conditional.append.enable`.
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
