//! Invariant I26: a removed broker is named nowhere. I16 covers assignments and targets.

use millrace_metadata::Image;
use millrace_raft::ReplicaKey;
use millrace_types::TopicPartition;

use super::violation;
use crate::ghost::Ghosts;
use crate::observed::Violation;

/// Checks the newest image, and the newest configuration of each of its partitions.
///
/// # Errors
/// A registration, an acceptor, an operation or a partition's voters name a removed broker.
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
