//! Invariant I24: the brokers of a run may found several clusters, but at most one of them ever opens, that is, begins
//! to serve clients. A cluster has no topics before it opens, and three founders open it with three acceptors.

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

/// Checks the entry that leads from the image `before` to `image`, if it opens the cluster.
///
/// # Errors
/// Three or more founders depend on one acceptor.
pub fn check_opening(before: &Image, image: &Image) -> Result<(), Violation> {
    let founders = before.membership().founders.as_ref().map_or(0, Vec::len);
    let opens = image.membership().is_open() && before.epoch() + 1 == image.epoch();
    if opens && founders >= 3 && image.acceptors().len() < 3 {
        return violation("founded", format!("{founders} founders open with the acceptors {:?}", image.acceptors()));
    }
    Ok(())
}
