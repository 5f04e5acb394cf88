//! Invariant I16: topic names and ids correspond one to one, and every partition has a replica. Assignments and
//! reassignment targets name only registered brokers.

use millrace_metadata::Image;

use super::violation;
use crate::observed::Violation;

/// Checks one state of the metadata.
///
/// # Errors
/// The first contradiction in the image.
pub fn check(image: &Image) -> Result<(), Violation> {
    image.check().or_else(|why| violation("consistent", format!("at epoch {}: {why}", image.epoch())))
}
