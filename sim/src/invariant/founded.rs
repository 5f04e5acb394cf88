//! Invariant I24: the brokers of a run open at most one cluster, and a cluster has no topics before it is open.

use millrace_metadata::Image;

use super::violation;
use crate::observed::Violation;

/// Checks an image of any broker. `open` is the id of the cluster that has opened, if one has.
///
/// # Errors
/// A second cluster is open, or a closed one has served a client.
pub fn check(open: Option<&str>, image: &Image) -> Result<(), Violation> {
    let id = image.cluster_id();
    match open {
        _ if !image.membership().is_open() && image.topic_count() > 0 => {
            violation("founded", format!("the cluster {id} has topics, but is not open"))
        }
        Some(first) if image.membership().is_open() && first != id => {
            violation("founded", format!("the clusters {first} and {id} are both open"))
        }
        _ => Ok(()),
    }
}
