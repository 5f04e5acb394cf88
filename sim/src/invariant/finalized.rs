//! Membership U4 and U5: a cluster is finalized only when all its brokers run this release. Until then the log has no
//! state of membership, which the previous release could not read.

use millrace_metadata::Image;
use millrace_metadata::membership::Membership;

use super::violation;
use crate::observed::Violation;

/// Checks one image.
///
/// # Errors
/// The image has a feature that one of its brokers does not support.
pub fn check(image: &Image) -> Result<(), Violation> {
    let (membership, epoch) = (image.membership(), image.epoch());
    if !membership.is_finalized() && *membership != Membership::default() {
        return violation("finalized", format!("epoch {epoch} is not finalized, but has {membership:?}"));
    }
    match image.brokers().values().find(|broker| broker.feature_level < membership.feature_level) {
        Some(old) => violation("finalized", format!("epoch {epoch} is finalized, but broker {} is outdated", old.id)),
        None => Ok(()),
    }
}
