//! Plans changes of users, ACLs and quotas, with the error codes of Kafka's controller.
//!
//! Kafka does not limit their number or size. Millrace does, because every broker holds them in memory and writes them
//! into each snapshot. No error message repeats a client's text, so a result is never much larger than its command.
//!
//! A metadata entry that deletes ACLs lists each of them, so applying it needs no search. A broker may normally forward
//! a command for another broker to propose (M11). It never forwards a deletion of ACLs, because the answer, which lists
//! the deleted ACLs, may not fit into a message between brokers.
//!
//! Users, ACLs and quotas are changed by metadata entries of the kind `Security`. A broker of a release that does not
//! know this kind stops at such an entry, since skipping it could lose a DENY. So during an upgrade from that release,
//! requests for such changes get UNSUPPORTED_VERSION until the upgrade is finalized.
//!
//! Unlike Kafka, one request may change a user's credential for both SCRAM mechanisms. Both changes happen, or neither.
//!
//! Each changed credential, ACL or quota is logged as an audit event. After a timeout the outcome is unknown, so the
//! event begins with "may have". If the client disconnects first, only the permission check is logged.
//!
//! Each broker's memory and each snapshot of the metadata hold all ACLs, credentials and quotas, so their number is
//! limited. A request above a limit gets one of these errors:
//!
//! - POLICY_VIOLATION: more ACLs, credentials or quotas than the fixed limits allow, or more than 10,000 items in a
//!   request.
//! - INVALID_REQUEST: a request that deletes more than 10,000 ACLs or examines more than 2,000,000, or a text above
//!   1,024 bytes. A request also gets this error if its change of the metadata is larger than the fixed limits allow.
//!   If the metadata log has several acceptors (voters), one change has room for about 6,000 short ACLs.
//! - UNACCEPTABLE_CREDENTIAL: a user name above 255 bytes, or a salt above 256.

pub(super) mod acls;
pub(super) mod quotas;
mod users;

use millrace_mutation::mutation;
use millrace_types::ErrorCode;

use super::CommandPlan;
use crate::entry::Change;
use crate::image::Image;
use crate::membership::Feature;
use crate::outcome::{CommandResult, ItemError, Outcome};
use crate::security::{MAX_ITEMS, SecurityChange, SecurityCommand, SecurityResult};
use crate::topic_ids::TopicIds;

/// The longest resource name, principal, host, or name of a quota entity, in bytes.
const MAX_TEXT_LEN: usize = 1_024;

pub(super) fn plan(image: &Image, ids: &TopicIds, command: SecurityCommand) -> CommandPlan {
    if !all_can_read(image) {
        let text = "Users, ACLs and quotas need a finalized upgrade. Upgrade all brokers, then run `millrace cluster \
                    finalize`.";
        return CommandPlan::refused(ErrorCode::UnsupportedVersion, text);
    }
    if items(&command) > MAX_ITEMS {
        let text = format!("A request can have at most {MAX_ITEMS} items; split the request.");
        return CommandPlan::refused(ErrorCode::PolicyViolation, &text);
    }
    let security = image.security();
    let (changes, result) = match command {
        SecurityCommand::CreateAcls(created) => acls::create(image, created),
        SecurityCommand::DeleteAcls(filters) => acls::delete(security.acls(), filters),
        SecurityCommand::AlterUsers(changed) => users::alter(security, ids, &changed),
        SecurityCommand::DeleteUnlistedUser(name) => users::delete_unlisted(image, &name),
        SecurityCommand::AlterQuotas { entities, validate_only } => quotas::alter(image, entities, validate_only),
        SecurityCommand::CreateInitialUsers(initial) => match initial.check() {
            Ok(()) => users::create_initial(security, ids, initial),
            Err(error) => return CommandPlan::refused(error.code, &error.message),
        },
    };
    CommandPlan::new(changes.into_iter().map(Change::Security).collect(), CommandResult::Security(result))
}

/// The changes to log, and the result of the command.
pub(super) type Plan = (Vec<SecurityChange>, SecurityResult);

/// Whether every broker can read a change of security. Until the upgrade is finalized, a broker may run release 0.1.0,
/// which would stop at such an entry (membership U5).
#[mutation(SecurityBeforeFinalize => true)]
fn all_can_read(image: &Image) -> bool {
    image.membership().supports(Feature::Security)
}

fn items(command: &SecurityCommand) -> usize {
    match command {
        SecurityCommand::CreateAcls(acls) => acls.len(),
        SecurityCommand::DeleteAcls(filters) => filters.len(),
        SecurityCommand::AlterUsers(users) => users.len(),
        SecurityCommand::AlterQuotas { entities, .. } => entities.len(),
        SecurityCommand::CreateInitialUsers(initial) => initial.users.len(),
        SecurityCommand::DeleteUnlistedUser(_) => 1,
    }
}

/// Returns the change for `items`, or `None` if there are no items.
pub(super) fn change<T>(
    items: impl IntoIterator<Item = T>,
    kind: fn(Vec<T>) -> SecurityChange,
) -> Option<SecurityChange> {
    let items: Vec<T> = items.into_iter().collect();
    (!items.is_empty()).then(|| kind(items))
}

fn invalid<T>(text: impl Into<String>) -> Outcome<T> {
    Err(ItemError::new(ErrorCode::InvalidRequest, text))
}

fn over_limit<T>(text: String) -> Outcome<T> {
    Err(ItemError::new(ErrorCode::PolicyViolation, text))
}
