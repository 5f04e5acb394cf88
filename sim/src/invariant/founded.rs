//! Invariant I24: the brokers of a run may found several clusters, but at most one of them ever opens, that is, begins
//! to serve clients. A cluster has no topics before it opens.

use millrace_metadata::Image;

use super::violation;
use crate::observed::Violation;

/// Checks the metadata `image` of any broker. `open` is the id of the cluster that already serves clients, if any.
///
/// # Errors
/// A second cluster is open, or a cluster has topics although it is not open yet.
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
