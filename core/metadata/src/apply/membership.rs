//! Applies changes of membership to an image.

use std::sync::Arc;

use millrace_types::BrokerId;

use crate::image::Image;
use crate::membership::{Ended, EndedOperation, Feature, Membership, MembershipChange, OperationKind, Removed};

/// How many removed brokers are remembered, so that their data directories can be refused. A broker that has dropped
/// off this list could join again as an empty broker.
const MAX_REMOVED: usize = 1_024;

/// The number of ended operations that operators can look up.
const MAX_ENDED: usize = 32;

/// Applies one change.
///
/// # Errors
/// Describes why the change contradicts the image.
pub(super) fn apply(image: &mut Image, change: &MembershipChange) -> Result<(), String> {
    let membership = Arc::make_mut(&mut image.membership);
    match change {
        MembershipChange::SetFeature(level) => {
            // An upgrade restarts every broker, so a cluster in which none has restarted is new. Journals depend on this
            // rule. `FollowSize` covers the new clusters that it misses.
            let is_new = image.epoch == 0 || image.starts.values().all(|start| *start == 1);
            let is_first_level = membership.feature_level == 0;
            membership.feature_level = *level;
            membership.follows_size |= is_new && is_first_level && membership.supports(Feature::ReplicationBySize);
        }
        MembershipChange::FollowSize => membership.follows_size = true,
        MembershipChange::Found(founders) => membership.founders = Some(founders.clone()),
        MembershipChange::Open => membership.founders = None,
        MembershipChange::AdmitBroker(id, admission) => {
            membership.highest_id = membership.highest_id.max(Some(*id));
            membership.admitted.insert(*id, admission.clone());
        }
        MembershipChange::ForgetAdmission(id) => drop(membership.admitted.remove(id)),
        MembershipChange::RemoveBroker(id) => return remove(image, *id),
        MembershipChange::BeginOperation(operation) => {
            membership.last_operation = membership.last_operation.max(operation.number);
            membership.operations.insert(operation.number, operation.clone());
        }
        MembershipChange::EndOperation(number, ended) => {
            return end(membership, *number, *ended).ok_or_else(|| format!("operation {number} is not in progress"));
        }
        MembershipChange::ReserveProducerIds => membership.producer_id_ranges += 1,
        MembershipChange::SetSwitches(values) => membership.switches.clone_from(values),
        MembershipChange::AddSchemaIds(ranges) => membership.schema_ids.add(ranges),
        MembershipChange::Restore(restored) => membership.clone_from(restored),
    }
    Ok(())
}

/// Removes a broker, but keeps its counter of process starts.
///
/// Producer ids are derived from that counter. A later broker with the same id continues the count, so it never repeats
/// a producer id.
fn remove(image: &mut Image, id: BrokerId) -> Result<(), String> {
    let broker = Arc::make_mut(&mut image.brokers).remove(&id);
    let broker = broker.ok_or_else(|| format!("broker {id} cannot be removed: it is not registered"))?;
    if image.configs.brokers.contains_key(&id) {
        Arc::make_mut(&mut image.configs).brokers.remove(&id);
        image.resolve();
    }
    let membership = Arc::make_mut(&mut image.membership);
    membership.highest_id = membership.highest_id.max(Some(id));
    // The entry that removes a broker ends its operation first.
    let was_lost = membership.ended.last().is_some_and(|EndedOperation { operation, ended }| {
        *ended == Ended::Done
            && image.starts.get(&id).is_some_and(|&start| operation.kind == OperationKind::Heal { broker: id, start })
    });
    push_bounded(&mut membership.removed, Removed { broker: id, directory: broker.directory, was_lost }, MAX_REMOVED);
    Ok(())
}

fn end(membership: &mut Membership, number: u64, ended: Ended) -> Option<()> {
    let operation = membership.operations.remove(&number)?;
    push_bounded(&mut membership.ended, EndedOperation { operation, ended }, MAX_ENDED);
    Some(())
}

/// Ends the drain of `broker`, if there is one. A drain keeps partition leaders off a broker until it restarts, so this
/// is called after a restart.
pub(super) fn end_drain(image: &mut Image, broker: BrokerId) {
    let drain = image.membership.operation_of(broker).filter(|one| one.kind == OperationKind::Drain { broker });
    if let Some(number) = drain.map(|operation| operation.number) {
        end(Arc::make_mut(&mut image.membership), number, Ended::Done);
    }
}

/// Adds one to the finished partition moves of the operation `number`, if that operation is still in progress.
pub(super) fn note_finished_move(image: &mut Image, number: u64) {
    if let Some(operation) = Arc::make_mut(&mut image.membership).operations.get_mut(&number) {
        operation.moved += 1;
    }
}

pub(super) fn push_bounded<T>(list: &mut Vec<T>, item: T, max: usize) {
    list.push(item);
    list.drain(..list.len().saturating_sub(max));
}
