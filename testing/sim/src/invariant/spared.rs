//! Invariant I57: no broker deletes the data of a topic that the cluster has not deleted.

use millrace_metadata::Image;
use millrace_types::TopicId;

/// Checks that a broker with the metadata `own` may delete the data of `topic`. `newest` is the latest state that any
/// broker was seen to have.
///
/// # Errors
/// The topic exists.
pub fn check(newest: &Image, own: &Image, topic: TopicId) -> Result<(), String> {
    let is_comparable = own.epoch() == 0 || (own.cluster_id() == newest.cluster_id() && own.epoch() <= newest.epoch());
    match newest.topic_by_id(topic).filter(|_| is_comparable) {
        Some(live) => Err(format!("deleted at epoch {}, but {} exists at {}", own.epoch(), live.name, newest.epoch())),
        None => Ok(()),
    }
}
