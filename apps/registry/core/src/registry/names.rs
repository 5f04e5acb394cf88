//! Subjects and their contexts. Each context has ids of its own, and its subjects begin with `:.NAME:`.

use super::error::{Code, RegistryError};

/// The most bytes of a subject, and of a context. The longest topic name fits, with `-value`.
const SUBJECT_MAX: usize = 255;

/// The context whose settings and mode lie below those of all others.
pub(super) const GLOBAL: &str = ":.__GLOBAL:";

/// Divides a subject into its context, which is empty for the default one, and its name there.
#[must_use]
pub fn split(subject: &str) -> (&str, &str) {
    subject.strip_prefix(":.").map_or(("", subject), |rest| rest.split_once(':').unwrap_or((rest, "")))
}

/// Returns the subject that `name` stands for within `context`. A name that has a context keeps it.
#[must_use]
pub fn qualify(name: &str, context: &str) -> String {
    match if name.starts_with(":.") { split(name) } else { (context, name) } {
        ("", name) => name.to_owned(),
        (context, name) => format!(":.{context}:{name}"),
    }
}

/// Validates the name of a subject or, like `:.eu:`, of a whole context. `None` is the default context.
///
/// # Errors
/// The name is too long, or has control characters.
pub fn scope(text: &str) -> Result<Option<String>, RegistryError> {
    let (context, name) = split(text);
    if name.len().max(context.len()) > SUBJECT_MAX || text.contains(char::is_control) || name.starts_with(":.") {
        return invalid();
    }
    Ok(Some(qualify(text, "")).filter(|name| !name.is_empty()))
}

/// Validates a subject, and removes the prefix `:.:` of the default context.
///
/// # Errors
/// The subject is empty or too long, or has control characters.
pub fn subject(text: &str) -> Result<String, RegistryError> {
    scope(text)?.filter(|subject| !split(subject).1.is_empty()).map_or_else(invalid, Ok)
}

fn invalid<T>() -> Result<T, RegistryError> {
    Code::InvalidSubject.refuse(format!("A subject has 1 to {SUBJECT_MAX} bytes, and no control characters."))
}

/// Whether `subject` begins with `prefix` in the prefix's context. `:*:` stands for all contexts.
pub(super) fn has_prefix(subject: &str, prefix: &str) -> bool {
    let (context, name) = split(subject);
    let (wanted, start) = prefix.strip_prefix(":*:").map_or_else(|| split(prefix), |start| (context, start));
    context == wanted && name.starts_with(start)
}

/// Whether `scope` is `subject`, or its context.
pub(super) fn is_within(subject: &str, scope: Option<&str>) -> bool {
    let (context, name) = split(scope.unwrap_or_default());
    split(subject).0 == context && (name.is_empty() || split(subject).1 == name)
}
