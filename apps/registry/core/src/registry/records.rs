//! The schemas of records: finds the one that a record names, chooses one for new records, and validates that choice.
//!
//! Without a named schema, the topic's subject name strategy chooses the subject. The command line needs
//! DESCRIBE_CONFIGS on the topic to see that strategy. The first of these cases that fits applies:
//!
//! 1. If the strategy is `RecordNameStrategy` or `TopicRecordNameStrategy`, and you name a Protobuf message with
//!    `--value-message NAME`, Millrace uses the subject of that message.
//! 2. With `TopicRecordNameStrategy`, if only one subject of the form `TOPIC-RECORD` exists for the topic, Millrace
//!    uses that subject.
//! 3. Millrace uses `TOPIC-value` if that subject exists. Otherwise you must name the subject.
//!
//! The `value` of a record to encode may also be a string that contains JSON text, such as `"{\"id\": 42}"`. Millrace
//! parses that text, unless the schema describes strings: then the string itself is the value. If a JSON Schema
//! describes only values other than strings, the text must be valid JSON, even if the schema has no `type`.
//!
//! For the subject name strategies, a record's name is the name of its Avro type, the name of any message in its
//! Protobuf schema, or the `title` of its JSON Schema.
//!
//! A record may also name its schema by a GUID, in the record header `__value_schema_id` or `__key_schema_id`.
//!
//! Millrace gives a new schema an id that no context has had. But if you have copied the topic `_schemas` from another
//! registry, one id can name different schemas in different contexts. Millrace resolves such an id as follows:
//!
//! - A request for a schema by its id uses the context that its parameter `subject` names. If the parameter is a
//!   subject without a context, the request uses the context in which a subject of that name has the id. If there is
//!   none, it uses the default context.
//! - To decode a record, Millrace uses the context in which a subject of the record's topic, such as `orders-value`,
//!   has a version with the id. If there are several such contexts, the record is not decoded.
//! - Validation accepts an id from another context only if the default context has no subject of the required name,
//!   such as `orders-value`.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_types::schema::{Part, SchemaId, SchemaUse, Strategy};

use super::asking::Asking;
use super::catalog::{Catalog, StoredSchema, no_schema};
use super::error::{Code, RegistryError};
use super::model::{Id, Selector};
use super::names::{self, split};
use super::request::{DeletedFilter, SchemaSelector};
use super::{contract, read, topic_of};
use crate::format::{Encoder, Format, Schema, SchemaError};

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
    /// The strategy that the topic has set.
    pub strategy: Option<Strategy>,
    /// See [`Encoder::with_avro_json`].
    pub is_avro_json: bool,
}

impl Choice {
    /// Whether the topic's strategy decides the subject.
    #[must_use]
    pub const fn follows_topic(&self) -> bool {
        self.id.is_none() && self.subject.is_none()
    }

    /// Returns the chosen subject. `readable` lists those that have a version, and that the user may read.
    ///
    /// # Errors
    /// The topic names subjects after records, and not exactly one of them fits.
    pub fn subject_among<'a>(
        &self,
        topic: &str,
        part: Part,
        readable: impl Iterator<Item = &'a str>,
    ) -> Result<String, RegistryError> {
        let plain = part.subject(topic);
        let Some(strategy) = self.strategy.filter(|it| *it != Strategy::Topic && self.follows_topic()) else {
            return Ok(self.subject.clone().unwrap_or(plain));
        };
        let suffix = self.message.as_ref().map(|name| format!(".{}", name.trim_start_matches('.')));
        let fits = |record: &str| match &suffix {
            // The subject may be that of a topic with a longer name.
            _ if record.contains('-') => false,
            Some(suffix) => format!(".{record}").ends_with(suffix.as_str()),
            // Nothing ties the subjects of the other strategy to a topic.
            None => strategy == Strategy::TopicRecord,
        };
        let all: BTreeSet<&str> = readable.map(|subject| split(subject).1).collect();
        let fitting = all.iter().copied().filter(|name| record_of(name, topic, strategy).is_some_and(fits));
        let some: Vec<&str> = fitting.take(12).collect();
        match some[..] {
            [only] => Ok(only.to_owned()),
            // Its schema passes the validation if it is also registered under the name of its record.
            _ if all.contains(plain.as_str()) => Ok(plain),
            _ => Code::SubjectNotFound.refuse(format!(
                "The topic has confluent.{}.subject.name.strategy={}, so name the subject of the record{}{}.",
                part.name(),
                Strategy::NAMES[strategy as usize].rsplit('.').next().unwrap_or_default(),
                if some.is_empty() { "" } else { ": " },
                some.join(" or ")
            )),
        }
    }

    /// Returns the encoder for the schema `id`. A subject that the strategy has found also names the message.
    ///
    /// # Errors
    /// The schema has no such message.
    pub fn encoder(&self, schema: Arc<Schema>, id: Id, subject: &str) -> Result<Encoder, SchemaError> {
        let names_message = self.follows_topic() && topic_of(subject).is_none() && schema.format() == Format::Protobuf;
        let implied = subject.rsplit('-').next().filter(|name| names_message && schema.record_names().contains(name));
        Ok(Encoder::new(schema, id, self.message.as_deref().or(implied))?.with_avro_json(self.is_avro_json))
    }
}

/// The name of the record, if `strategy` can have derived `subject` from one.
fn record_of<'a>(subject: &'a str, topic: &str, strategy: Strategy) -> Option<&'a str> {
    let name = Some(split(subject).1).filter(|_| topic_of(subject).is_none())?;
    match strategy {
        Strategy::Topic => None,
        Strategy::Record => Some(name),
        Strategy::TopicRecord => name.strip_prefix(topic)?.strip_prefix('-'),
    }
}

/// The subjects with a version that is not deleted.
fn live_subjects(catalog: &Catalog) -> impl Iterator<Item = &str> {
    let live = catalog.subjects.iter().filter(|(_, versions)| versions.values().any(|one| !one.is_deleted));
    live.map(|(name, _)| name.as_str())
}

/// Whether [`objection`] is sure to refuse every schema.
pub(super) fn lacks_subject(cx: &Asking<'_>, topic: &str, part: Part, strategy: Strategy) -> bool {
    if strategy == Strategy::Topic {
        let own = cx.unalias(&part.subject(topic));
        if cx.catalog.subjects.contains_key(&own) {
            return cx.catalog.versions(&own, DeletedFilter::Without).is_empty();
        }
        return !live_subjects(cx.catalog).any(|name| split(name).1 == own);
    }
    let aliases = cx.catalog.settings.iter().filter(|(_, all)| all.contains_key("alias"));
    let mut all = live_subjects(cx.catalog).chain(aliases.filter_map(|(name, _)| name.as_deref()));
    !all.any(|name| record_of(name, topic, strategy).is_some())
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
            let own = cx.unalias(&part.subject(topic));
            let prefix = format!("{topic}-");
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
    let readable = live_subjects(cx.catalog).filter(|name| cx.may_read(name));
    let subject = names::subject(&choice.subject_among(topic, part, readable)?)?;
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
    Ok(choice.encoder(cx.parser()?.lend(cx.catalog, stored)?, stored.key.id, &subject)?)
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
        let subjects: BTreeSet<String> = subjects.iter().map(|subject| cx.unalias(subject)).collect();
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
