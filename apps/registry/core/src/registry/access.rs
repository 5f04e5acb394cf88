//! The permissions on subjects.

use millrace_types::acl::Operation;

/// Tells whether a user may perform an operation on a subject, or on a context such as `:.eu:`. `None` is the whole
/// registry.
pub type Access<'a> = &'a dyn Fn(Operation, Option<&str>) -> bool;

/// Returns `T` for the subjects `T-key` and `T-value`, in any context.
#[must_use]
pub fn topic_of(subject: &str) -> Option<&str> {
    let (_, subject) = super::names::split(subject);
    subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key")).filter(|topic| !topic.is_empty())
}
