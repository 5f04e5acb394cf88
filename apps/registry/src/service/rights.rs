//! Applies the ACLs of topics to subjects and contexts (`docs/guides/schemas.md`).
//!
//! A subject such as `orders-eu` is ambiguous: it could name the record type `eu` in the topic `orders`, or a topic
//! `orders-eu`. So an ACL for exactly `orders` covers it only if the record's name begins with a capital letter, and no
//! topic and no ACL has the whole subject as its name.
//!
//! A subject in the context `.red` that fits no other rule has the ACLs that a topic named `red.` would have. This
//! applies only if some ACL lets a user write or create a topic of that name, as the team's ACL for the prefix `red.`
//! does. An ACL for all topics (`*`) does not count. The team may also change the settings of its context, as long as
//! every subject in the context is governed by the team's ACLs. The settings of other contexts are governed by the ACLs
//! of `_schemas`.
//!
//! To register a schema with references, a user must be allowed to read the referenced schemas. From then on, anybody
//! who may read the new version may also read its references. This holds even after the permission on a referenced
//! subject is revoked, since records cannot be decoded without it.

use millrace_metadata::{Image, SCHEMAS};
use millrace_pools::Owner;
use millrace_schemas::registry::{split, topic_of};
use millrace_services::caller::Caller;
use millrace_types::acl::{Operation, ResourceType};

/// The topic whose ACLs apply to `subject`. Except for `T-key` and `T-value`, an ACL must name it, so that
/// `allow.everyone.if.no.acl.found` does not open the subjects that `_schemas` protects.
fn topic<'a>(image: &Image, subject: &'a str) -> Option<&'a str> {
    topic_of(subject).or_else(|| {
        let acls = image.security().acls();
        let name = split(subject).1;
        // The name of a record has no dash, so the topic of `TopicRecordNameStrategy` ends at the last one.
        let topic = name.rsplit_once('-').map(|(topic, _)| topic);
        match acls.topic_prefix(name) {
            Some(length) => topic.filter(|topic| topic.len() >= length).or(Some(name)),
            None => topic.filter(|topic| acls.names_topic(topic) && !may_be_topic(image, name)),
        }
    })
}

/// Whether the subject `name` may be named after a whole topic, like `a-b`, and not after a topic and a record.
fn may_be_topic(image: &Image, name: &str) -> bool {
    let is_record = name.rsplit(['-', '.']).next().is_some_and(|last| last.starts_with(char::is_uppercase));
    !is_record || image.security().acls().names_topic(name) || image.topic(name).is_some()
}

/// The topic whose ACLs apply to the context of `subject`, if that has an owner: `red.` for `:.red:`.
fn context_topic(image: &Image, subject: &str) -> Option<String> {
    // The settings of `:.__GLOBAL:` apply to all contexts.
    let context = Some(split(subject).0).filter(|context| !context.is_empty() && !context.starts_with("__"))?;
    Some(format!("{context}.")).filter(|name| image.resource_owner(ResourceType::Topic, name).is_some())
}

/// Returns the topic on which the caller lacks `operation` for a subject or a context, if it does.
pub(super) fn lacking(caller: &Caller, operation: Operation, subject: Option<&str>) -> Option<String> {
    let image = caller.node.directory.image();
    let subject = subject.unwrap_or_default();
    let may = |topic: &str| caller.may(operation, ResourceType::Topic, topic);
    if topic_of(subject).is_none() && may(SCHEMAS) {
        return None;
    }
    if let Some(topic) = topic(&image, subject) {
        let whole = Some(split(subject).1).filter(|name| topic_of(subject).is_none() && may_be_topic(&image, name));
        return std::iter::once(topic).chain(whole).find(|topic| !may(topic)).map(str::to_owned);
    }
    let is_context = !subject.is_empty() && split(subject).1.is_empty();
    match context_topic(&image, subject) {
        Some(topic) if may(&topic) => None,
        Some(topic) if is_context => Some(topic),
        // A query may have found the subject in a context whose name the caller does not know.
        _ => Some(SCHEMAS.to_owned()),
    }
}

/// The owner to which the memory of a subject or a context is charged.
pub(super) fn owner(image: &Image, subject: &str) -> Owner {
    let name = topic(image, subject).map(str::to_owned).or_else(|| context_topic(image, subject));
    let name = name.as_deref().unwrap_or(SCHEMAS);
    image.resource_owner(ResourceType::Topic, name).unwrap_or_else(|| Owner::Topic(name.into()))
}
