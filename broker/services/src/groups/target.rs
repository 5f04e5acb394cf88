//! The rules of a reset of offsets. `millrace group reset-offsets` applies them too, since it also serves Kafka.

pub(super) const MEMBERS: &str = "stop them first, since they would overwrite the offsets";

/// Returns the reason why the offsets of `group` cannot be reset while it has so many members.
#[must_use]
pub fn obstacle(group: &str, members: usize) -> Option<String> {
    match members {
        0 => None,
        1 => Some(format!("{group} has a member; stop it first, since it would overwrite the offsets")),
        count => Some(format!("{group} has {count} members; {MEMBERS}")),
    }
}
