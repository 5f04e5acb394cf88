//! The schemas of records: finds the one that a record names, chooses one for new records, and validates that choice.

use std::sync::Arc;

use millrace_types::schema::{Part, SchemaId, SchemaUse, Strategy};

use super::asking::Asking;
use super::catalog::{StoredSchema, no_schema};
use super::error::{Code, RegistryError};
use super::model::{Id, Selector};
use super::names::{self, split};
use super::request::{DeletedFilter, SchemaSelector};
use super::{contract, read};
use crate::format::{Encoder, Schema};

/// The schema for new keys or values. The default is the latest version of the topic's subject.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Choice {
    /// Another subject.
    pub subject: Option<String>,
    /// Another version.
    pub version: Option<i32>,
    /// An id, in place of a subject and a version.
    pub id: Option<Id>,
    /// The message of a Protobuf schema, if it is not the first one.
    pub message: Option<String>,
}

/// Whether a version of `stored` is in a subject that meets `is_meant`, in whichever context.
fn is_in(cx: &Asking<'_>, stored: &StoredSchema, is_meant: impl Fn(&str) -> bool) -> bool {
    cx.catalog
        .version_keys(&stored.key, DeletedFilter::With)
        .any(|(subject, _)| is_meant(subject) || is_meant(split(subject).1))
}

/// Returns the schema that a query names, if the user may read it.
pub(super) fn find<'a>(cx: &Asking<'a>, wanted: &SchemaSelector) -> Result<&'a StoredSchema, RegistryError> {
    let (SchemaSelector::Id(id, _) | SchemaSelector::InRecord(id, ..)) = wanted;
    let mut all = cx.catalog.named(*id);
    let mut prefer = |is_better: &dyn Fn(&StoredSchema) -> bool| {
        if all.iter().any(|stored| is_better(stored)) {
            all.retain(|stored| is_better(stored));
        }
    };
    match wanted {
        _ if matches!(id, SchemaId::Guid(_)) => prefer(&|stored| cx.may_read_any([&stored.key])),
        SchemaSelector::Id(_, subject) => {
            let subject = cx.unalias(subject);
            let has_subject = |stored: &StoredSchema| is_in(cx, stored, |name| name == subject);
            prefer(&has_subject);
            all.retain(|stored| has_subject(stored) || stored.key.context == split(&subject).0);
        }
        SchemaSelector::InRecord(_, topic, part) => {
            let (own, prefix) = (cx.unalias(&part.subject(topic)), format!("{topic}-"));
            prefer(&|stored| is_in(cx, stored, |name| name == own));
            prefer(&|stored| {
                is_in(cx, stored, |name| name.strip_prefix(&prefix).is_some_and(|record| !record.contains('-')))
            });
            if all.iter().any(|stored| stored.guid != all[0].guid) && all.iter().any(|it| cx.may_read_any([&it.key])) {
                return Code::SubjectNotFound.refuse(format!(
                    "Several contexts have a schema {id}, and no subject tells which one the topic uses."
                ));
            }
        }
    }
    all.first().copied().filter(|stored| cx.may_read_any([&stored.key])).map_or_else(|| no_schema(id), Ok)
}

/// Returns the id and the parsed form of a schema, to decode records.
pub(super) fn lend(cx: &Asking<'_>, wanted: &SchemaSelector) -> Result<(Id, Arc<Schema>), RegistryError> {
    let stored = find(cx, wanted)?;
    Ok((stored.key.id, cx.parser()?.lend(cx.catalog, stored)?))
}

pub(super) fn encoder(cx: &Asking<'_>, topic: &str, part: Part, choice: &Choice) -> Result<Encoder, RegistryError> {
    let subject = names::subject(&choice.subject.clone().unwrap_or_else(|| part.subject(topic)))?;
    let stored = match (choice.id, choice.version) {
        (Some(id), None) if choice.subject.is_none() => {
            find(cx, &SchemaSelector::InRecord(SchemaId::Number(id), topic.to_owned(), part))?
        }
        (Some(_), _) => return Code::InvalidSchema.refuse("Name a schema by its 'id', or by 'subject' and 'version'."),
        (None, version) => {
            let at = version.map_or(Ok(Selector::Latest), |number| Selector::parse(&number.to_string()))?;
            read::version(cx, &subject, at, DeletedFilter::Without)?.1
        }
    };
    contract::require_no_write_rules(stored.definition.rule_set.as_ref())?;
    Ok(Encoder::new(cx.parser()?.lend(cx.catalog, stored)?, stored.key.id, choice.message.as_deref())?)
}

/// Returns the reason why a topic with validation refuses a schema, if it does.
pub(super) fn objection(
    cx: &Asking<'_>,
    SchemaUse { id, part, strategy, topic }: &SchemaUse,
) -> Result<Option<String>, RegistryError> {
    let prefix = if *strategy == Strategy::TopicRecord { format!("{topic}-") } else { String::new() };
    for stored in cx.catalog.named(*id) {
        let subjects = if *strategy == Strategy::Topic {
            vec![part.subject(topic)]
        } else {
            let schema = cx.parser()?.get(cx.catalog, stored);
            schema.iter().flat_map(|schema| schema.record_names()).map(|name| format!("{prefix}{name}")).collect()
        };
        let subjects: std::collections::BTreeSet<String> = subjects.iter().map(|subject| cx.unalias(subject)).collect();
        // Another context must not be a way around the compatibility and the mode of the default one's subject.
        let stands_in = |name: &str| subjects.contains(name) && !cx.catalog.subjects.contains_key(name);
        let mut version_keys = cx.catalog.version_keys(&stored.key, DeletedFilter::Without);
        if version_keys.any(|(subject, _)| subjects.contains(subject) || stands_in(split(subject).1)) {
            return Ok(None);
        }
    }
    // The producer may have no right to learn the name of the record.
    let subject =
        if *strategy == Strategy::Topic { part.subject(topic) } else { format!("{prefix}<name of its record>") };
    Ok(Some(format!("the schema {id} of the {} is not registered under the subject {subject}", part.name())))
}
