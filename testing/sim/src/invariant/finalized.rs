//! An upgrade is finalized, which enables the features of this release, only when all brokers run this release
//! (membership rule U4).
//!
//! At level 0 the metadata log holds no membership state, because release 0.1.0 could not read it (rule U5).

use millrace_metadata::Image;
use millrace_metadata::membership::{Feature, Membership};

use super::violation;
use crate::observed::Violation;

/// Checks one state of the metadata.
///
/// # Errors
/// The metadata has membership state at level 0, or a broker is below the finalized feature level.
pub fn check(image: &Image) -> Result<(), Violation> {
    let membership = image.membership();
    let epoch = image.epoch();
    if !membership.supports(Feature::DynamicMembership) && *membership != Membership::default() {
        return violation("finalized", format!("epoch {epoch} is not finalized, but has {membership:?}"));
    }
    match image.brokers().values().find(|broker| broker.feature_level < membership.feature_level) {
        Some(old) => violation("finalized", format!("epoch {epoch} is finalized, but broker {} is outdated", old.id)),
        None => Ok(()),
    }
}
