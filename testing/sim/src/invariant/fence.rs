//! Invariant I18: after a broker restarts, messages from its earlier incarnations reach no replica.

use std::collections::BTreeMap;

use millrace_raft::ReplicaInstance;
use millrace_types::BrokerId;

/// Checks the sender `from` of a message that has reached a replica on broker `at`. `reachable` lists the processes
/// with which broker `at` currently has a session.
///
/// # Errors
/// The sender is not in `reachable`.
pub fn check(
    from: &ReplicaInstance,
    at: BrokerId,
    reachable: &BTreeMap<BrokerId, ReplicaInstance>,
) -> Result<(), String> {
    match reachable.get(&from.key.broker) {
        Some(known) if known == from => Ok(()),
        _ => Err(format!("a message from {from:?} reached broker {at}, whose sessions are with {reachable:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_raft::ReplicaKey;
    use millrace_types::DirectoryId;

    #[test]
    fn a_message_from_an_earlier_incarnation_is_a_violation() {
        let key = ReplicaKey { broker: BrokerId(2), directory: DirectoryId::from_u128(1) };
        let now = ReplicaInstance { key, incarnation: 4 };
        let reachable = BTreeMap::from([(BrokerId(2), now)]);
        assert_eq!(check(&now, BrokerId(1), &reachable), Ok(()));
        assert!(check(&ReplicaInstance { incarnation: 3, ..now }, BrokerId(1), &reachable).is_err());
        assert!(check(&now, BrokerId(1), &BTreeMap::new()).is_err());
    }
}
