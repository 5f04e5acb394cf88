//! What the plans for brokers and for operations share: their success, and the removal of a broker.

use millrace_mutation::mutation;
use millrace_types::BrokerId;

use super::CommandPlan;
use crate::entry::Change;
use crate::image::Image;
use crate::membership::{Ended, MembershipChange, MembershipResult, OperationKind};
use crate::outcome::CommandResult;

/// A command that succeeds with these changes.
pub(super) fn done(changes: impl IntoIterator<Item = MembershipChange>) -> CommandPlan {
    let changes = changes.into_iter().map(Change::Membership).collect();
    CommandPlan::new(changes, CommandResult::Membership(MembershipResult::Done))
}

/// Returns the changes that remove a broker and end the operations that involve it. The caller must have checked with
/// `duty_of` that the broker is on no partition and is not an acceptor.
pub(super) fn removal(image: &Image, id: BrokerId) -> impl Iterator<Item = MembershipChange> {
    let ended = image.membership().operations.values().filter_map(move |operation| match operation.kind {
        OperationKind::Replace { new, .. } if new == id => Some((operation.number, Ended::Cancelled)),
        kind => (kind.subject() == Some(id)).then_some((operation.number, Ended::Done)),
    });
    ended.map(|(number, how)| MembershipChange::EndOperation(number, how)).chain([MembershipChange::RemoveBroker(id)])
}

/// Describes why the broker cannot be removed yet: it is assigned to a partition, or is an acceptor. Returns `None` if
/// it can be removed (I26).
#[mutation(RemoveNamed => None)]
pub(super) fn duty_of(image: &Image, id: BrokerId) -> Option<String> {
    let partition = image.topics().find_map(|topic| {
        let number = topic.partitions.iter().position(|assignment| assignment.involved().any(|host| host == id))?;
        Some(format!("it holds partition {}-{number}", topic.name))
    });
    let is_acceptor = image.acceptors().iter().any(|acceptor| acceptor.broker == id);
    partition.or_else(|| is_acceptor.then(|| "it is an acceptor of the metadata log".to_owned()))
}
