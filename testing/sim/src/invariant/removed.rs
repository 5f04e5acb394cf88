//! Invariant I26: a removed broker is not registered, votes nowhere, and has no operation in progress. The `consistent`
//! invariant (I16) checks that no partition is assigned to it.

use millrace_metadata::Image;
use millrace_raft::ReplicaKey;
use millrace_types::TopicPartition;

use super::violation;
use crate::ghost::Ghosts;
use crate::observed::Violation;

/// Checks the newest metadata `image`, and the newest configuration that `ghosts` records for each partition.
///
/// # Errors
/// A removed broker is still registered, votes in the metadata log or in a partition, or has an operation.
pub fn check(image: &Image, ghosts: &Ghosts) -> Result<(), Violation> {
    for removed in &image.membership().removed {
        let key = ReplicaKey { broker: removed.broker, directory: removed.directory };
        if let Some(duty) = duty(image, ghosts, key) {
            return violation("removed", format!("{key} is removed at epoch {}, but {duty}", image.epoch()));
        }
    }
    Ok(())
}

fn duty(image: &Image, ghosts: &Ghosts, key: ReplicaKey) -> Option<String> {
    let registered = image.broker(key.broker).map(|broker| broker.directory);
    if registered == Some(key.directory) {
        return Some("is registered".to_owned());
    }
    if image.acceptors().iter().any(|acceptor| acceptor.directory == key.directory) {
        return Some("is an acceptor".to_owned());
    }
    if let Some(operation) = image.membership().operation_of(key.broker).filter(|_| registered.is_none()) {
        return Some(format!("is the subject of {operation:?}"));
    }
    let exists = |partition: &TopicPartition| image.topic_by_id(partition.topic).is_some();
    ghosts.iter().filter(|(partition, _)| exists(partition)).find_map(|(partition, ghost)| {
        let members = ghost.newest.as_ref().filter(|members| members.voter(key).is_some())?;
        Some(format!("votes in {partition}: {members:?}"))
    })
}
