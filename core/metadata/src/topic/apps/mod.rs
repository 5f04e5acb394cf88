//! The applications whose rules apply to the records of a topic, and their questions about it.

mod adoption;
mod backup;

use super::Topic;

/// Tells which applications have a say when clients write to a topic or read it. All fields are false for a plain
/// topic, whose requests therefore skip the rules of all applications.
///
/// The image derives the policy whenever the topic or one of these facts changes, so that no request has to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TopicPolicy {
    /// The topic was created as a mirror. It may have been promoted since.
    pub is_adopted: bool,
    /// An unfinished undo has put the topic in the place of another one, in which consumers may have positions.
    pub is_replacing: bool,
    /// The records may have conditions on their keys (`conditional.append.enable`).
    pub has_conditions: bool,
    /// The timestamp of a record is the time at which it is due (`delivery.mode`).
    pub is_scheduled: bool,
    /// The schema registry keeps its state in the topic.
    pub is_of_registry: bool,
    /// Whether the schemas of the keys, and those of the values, must be registered.
    pub validates_schemas: [bool; 2],
}

impl Topic {
    /// Whether readers may need the records that a later one with the same key has replaced. A key-value store needs
    /// only the last value of each key.
    pub(crate) const fn needs_history(&self) -> bool {
        !self.policy.has_conditions
    }
}
