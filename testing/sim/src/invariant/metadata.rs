//! An acknowledged creation or deletion of a topic is never lost.

use super::violation;
use crate::observed::{Churned, Violation};

/// Checks the existence of topic `name` against its acknowledged creation or deletion.
///
/// # Errors
/// A created topic is missing, or a deleted topic exists.
pub fn check(topic: Option<&Churned>, name: &str, exists: bool) -> Result<(), Violation> {
    match topic {
        Some(topic) if topic.created && !exists => {
            violation("metadata", format!("the topic {name} was created, but is missing"))
        }
        Some(topic) if topic.deleted && exists => {
            violation("metadata", format!("the topic {name} was deleted, but still exists"))
        }
        _ => Ok(()),
    }
}
