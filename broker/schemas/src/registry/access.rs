//! The ACLs of topics, applied to subjects.

use millrace_types::acl::Operation;

/// Tells whether a user may perform an operation on a topic. `None` is the registry's own topic.
pub type Access<'a> = &'a dyn Fn(Operation, Option<&str>) -> bool;

/// Returns the topic whose ACLs apply to a subject: `T` for `T-key` and `T-value`, in any context. Any other subject
/// may describe the records of any topic, so it has the ACLs of the registry's own topic.
#[must_use]
pub fn topic_of(subject: &str) -> Option<&str> {
    let (_, subject) = super::names::split(subject);
    subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")).filter(|topic| !topic.is_empty())
}
