//! Notes in the settings of a queue who has configured its dead letters. They are written with that user's permissions.
//!
//! The note has the user's name, and the groups that the user's token listed at that time. Later tokens do not update
//! the stored groups.

use millrace_metadata::config::{DEAD_LETTER_KEYS, DEAD_LETTER_TOPIC, DEAD_LETTER_USER};
use millrace_metadata::membership::Feature;
use millrace_metadata::{ConfigOperation, ConfigOperationKind, ConfigResource, ItemError, Outcome, ResourceChange};
use millrace_types::ErrorCode;

use crate::api::Context;
use crate::apps::queues::dead_letters::NO_GROUPS;

/// Makes the client the user of a group's dead letters if it changes one of their keys (queues Q2). A client that may
/// do everything can name another user, so that a restore keeps the old one.
pub(in crate::api) fn sign_settings(cx: &Context<'_>, mut change: ResourceChange) -> Outcome<ResourceChange> {
    let names_user = cx.viewer().is_none() && change.operation.names(DEAD_LETTER_USER.name);
    let is_of_dead_letters = matches!(change.resource, ConfigResource::Group(_))
        && change.operation.names_any(|key| key.starts_with(DEAD_LETTER_KEYS));
    if is_of_dead_letters && !names_user {
        let Some(principal) = stored_principal(cx) else {
            let text = "An ACL names a group, and brokers of earlier releases cannot check dead letters against it. \
                        Run `millrace cluster finalize` first, or log in without groups.";
            let refusal = ItemError::new(ErrorCode::PolicyViolation, text);
            return ends_dead_letters(&change.operation).then_some(change).ok_or(refusal);
        };
        let user = Some(format!("{principal}@{}", cx.connection.origin.client_host));
        match &mut change.operation {
            ConfigOperation::Replace(values) => {
                values.retain(|(key, _)| key != DEAD_LETTER_USER.name);
                values.push((DEAD_LETTER_USER.name.to_owned(), user));
            }
            ConfigOperation::Incremental(operations) => {
                operations.retain(|(key, ..)| key != DEAD_LETTER_USER.name);
                operations.push((DEAD_LETTER_USER.name.to_owned(), ConfigOperationKind::Set, user));
            }
        }
    }
    Ok(change)
}

/// Whether `operation` only deletes keys, and the dead-letter topic is among them. That needs no user.
fn ends_dead_letters(operation: &ConfigOperation) -> bool {
    let ConfigOperation::Incremental(operations) = operation else { return false };
    operations.iter().all(|(_, kind, _)| matches!(kind, ConfigOperationKind::Delete))
        && operations.iter().any(|(key, ..)| key == DEAD_LETTER_TOPIC.name)
}

/// Returns the client's principal as a text for later checks. Earlier releases cannot read groups, so these are left out
/// until the cluster is finalized. There is no such text if that could hide an ACL of a group.
fn stored_principal(cx: &Context<'_>) -> Option<String> {
    let image = cx.image();
    let principal = &cx.connection.principal;
    if image.membership().supports(Feature::AclGroups) {
        let is_ambiguous = cx.viewer().is_some() && image.may_lack_groups(principal);
        let mark = if is_ambiguous { NO_GROUPS } else { "" };
        return Some(format!("{mark}{}", principal.to_text()));
    }
    let needs_groups =
        principal.groups().next().is_some() && image.security().acls().has_groups() && cx.viewer().is_some();
    (!needs_groups).then(|| principal.to_string())
}
