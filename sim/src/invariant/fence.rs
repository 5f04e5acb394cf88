//! I18: after a broker restarts, messages from its earlier incarnations reach no replica (rule R8).

use std::collections::BTreeMap;

use millrace_raft::ReplicaInstance;
use millrace_types::BrokerId;

/// Checks a message from `from` to a replica on broker `at`. That broker has sessions with the `reachable` processes.
///
/// # Errors
/// The sender is not one of these processes.
pub fn check(from: &ReplicaInstance, at: BrokerId, heard: &BTreeMap<BrokerId, ReplicaInstance>) -> Result<(), String> {
    match heard.get(&from.key.broker) {
        Some(known) if known == from => Ok(()),
        _ => Err(format!("{from:?} speaks to {at}, which hears {heard:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_raft::ReplicaKey;
    use millrace_types::DirectoryId;

    #[test]
    fn an_earlier_process_is_found() {
        let key = ReplicaKey { broker: BrokerId(2), directory: DirectoryId::from_u128(1) };
        let now = ReplicaInstance { key, incarnation: 4 };
        let heard = BTreeMap::from([(BrokerId(2), now)]);
        assert_eq!(check(&now, BrokerId(1), &heard), Ok(()));
        assert!(check(&ReplicaInstance { incarnation: 3, ..now }, BrokerId(1), &heard).is_err());
        assert!(check(&now, BrokerId(1), &BTreeMap::new()).is_err());
    }
}
