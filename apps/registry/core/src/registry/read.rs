//! Answers queries, with the JSON of Confluent's responses.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};

use millrace_types::acl::Operation;
use serde_json::{Value, json};

use super::asking::Asking;
use super::catalog::{StoredSchema, no_schema};
use super::compatibility::violations;
use super::error::{Code, RegistryError};
use super::model::{Definition, Id, Selector, VersionKey};
use super::names::{has_prefix, split};
use super::request::{DeletedFilter, Draft, Listing, Query, ResponseOptions, SchemaSelector, TextFormat};
use super::sameness::SchemaLookup;
use super::{contract, records, settings};
use crate::format::{Format, Strictness};

type Answer = Result<Value, RegistryError>;

/// The most versions in a list of schemas, as in Confluent's registry, and the most bytes of them.
const LISTED_MAX: usize = 1_000;
const LISTED_BYTES_MAX: usize = 32 << 20;

pub(super) fn answer(cx: &Asking<'_>, query: &Query, options: ResponseOptions) -> Answer {
    // A client that has not named the context could not find the references.
    let options_for = |asked: &str, found: &str| ResponseOptions {
        is_qualified: options.is_qualified || split(asked).0 != found,
        ..options
    };
    match query {
        Query::Contexts => {
            let others = cx.catalog.qualified_subjects().filter(|name| cx.may_read(name)).map(|name| split(name).0);
            Ok(others.chain([""]).collect::<BTreeSet<_>>().iter().map(|context| format!(".{context}")).collect())
        }
        Query::Schemas(listing) => list(cx, listing, options),
        Query::Subjects(prefix, deleted) => {
            let all = cx.catalog.subjects.iter().filter(|(name, _)| has_prefix(name, prefix));
            let chosen = all.filter(|(_, versions)| deleted.admits(versions.values().all(|one| one.is_deleted)));
            Ok(chosen.map(|(name, _)| name.as_str()).filter(|name| cx.may_read(name)).collect())
        }
        Query::Versions(subject, deleted) => {
            let subject = &cx.unalias(subject);
            cx.require_read(subject)?;
            cx.catalog
                .subject(subject, if *deleted == DeletedFilter::Only { DeletedFilter::With } else { *deleted })?;
            Ok(cx.catalog.versions(subject, *deleted).into_iter().map(|(number, _)| number).collect())
        }
        Query::Version(asked, at, deleted) => {
            let (version_key, stored) = version(cx, asked, *at, *deleted)?;
            Ok(placed(schema(cx, stored, options_for(asked, &stored.key.context))?, version_key, stored))
        }
        Query::WithMetadata(subject, properties, deleted) => {
            with_metadata(cx, &cx.unalias(subject), properties, *deleted, options)
        }
        Query::ReferencedBy(subject, at) => referenced_by(cx, subject, *at),
        Query::Schema(wanted) => {
            let stored = records::find(cx, wanted)?;
            let SchemaSelector::Id(_, asked) = wanted else {
                // The records of a schema with encrypted metadata can be decoded all the same.
                let mut found = shown(stored, &stored.definition, ResponseOptions { is_qualified: true, ..options });
                found["id"] = stored.key.id.into();
                return Ok(found);
            };
            schema(cx, stored, options_for(asked, &stored.key.context))
        }
        Query::IdsOf(guid) => {
            let all = cx.catalog.named(*guid).into_iter().filter(|stored| cx.may_read_any([&stored.key]));
            let all: Vec<Value> =
                all.map(|it| json!({"context": format!(".{}", it.key.context), "id": it.key.id})).collect();
            if all.is_empty() { no_schema(guid) } else { Ok(all.into()) }
        }
        Query::SubjectsOf(wanted, deleted) => Ok(json!(
            version_keys(cx, wanted, *deleted)?.into_iter().map(|version_key| &version_key.0).collect::<BTreeSet<_>>()
        )),
        Query::VersionsOf(wanted, deleted) => {
            let version_keys = version_keys(cx, wanted, *deleted)?.into_iter();
            Ok(version_keys.map(|(subject, version)| json!({"subject": subject, "version": version})).collect())
        }
        Query::Lookup(subject, draft, deleted) => lookup(cx, &cx.seek(subject), draft, *deleted, options),
        Query::Compatibility(subject, at, draft) => compatibility(cx, &cx.unalias(subject), *at, draft),
        Query::Level(subject, or_global) => settings::get(cx, subject.as_deref(), *or_global),
        Query::Mode(subject, or_global) => settings::mode(cx, subject.as_deref(), *or_global),
    }
}

fn referenced_by(cx: &Asking<'_>, subject: &str, at: Selector) -> Answer {
    let subject = cx.unalias(subject);
    cx.require_read(&subject)?;
    let among = if at == Selector::Latest { DeletedFilter::Without } else { DeletedFilter::With };
    let (number, _) = cx.catalog.select(&subject, at, among)?;
    // The owner must learn which ids block a deletion.
    let sees_all = (cx.access)(Operation::Delete, Some(&subject));
    let referrers = cx.catalog.referrers(&(subject, number));
    let live = referrers.filter(|key| cx.catalog.version_keys(key, DeletedFilter::Without).next().is_some());
    Ok(live.filter(|key| sees_all || cx.may_read_any([*key])).map(|key| key.id).collect())
}

pub(super) fn version<'a>(
    cx: &Asking<'a>,
    subject: &str,
    at: Selector,
    deleted: DeletedFilter,
) -> Result<(VersionKey, &'a StoredSchema), RegistryError> {
    let subject = cx.seek(subject);
    match at {
        Selector::Latest => cx.require_read(&subject)?,
        Selector::Number(number) => cx.require_read_version(&(subject.clone(), number))?,
    }
    let (number, version) = cx.catalog.select(&subject, at, deleted)?;
    let stored = cx.catalog.schema(&subject, version.id)?;
    Ok(((subject, number), stored))
}

/// Refuses a schema whose rules would run with wrong values.
pub(super) fn require_readable(definition: &Definition, id: Id) -> Result<(), RegistryError> {
    if !contract::is_encrypted(definition) {
        return Ok(());
    }
    let remedy = "Register it again with its 'metadata' in plain text.";
    Code::NotPermitted
        .refuse(format!("Schema {id} has sensitive metadata that its former registry has encrypted. {remedy}"))
}

fn shown(stored: &StoredSchema, definition: &Definition, options: ResponseOptions) -> Value {
    let mut answer = json!(definition);
    if options.with_guid || stored.states_guid {
        answer["guid"] = json!(stored.guid);
    }
    for (at, reference) in definition.references.iter().enumerate().filter(|_| options.is_qualified) {
        answer["references"][at]["subject"] = reference.version_key(&stored.key.context).0.into();
    }
    answer
}

fn schema(cx: &Asking<'_>, stored: &StoredSchema, options: ResponseOptions) -> Answer {
    require_readable(&stored.definition, stored.key.id)?;
    let mut answer = shown(stored, &stored.definition, options);
    match (options.spelling, stored.definition.format()) {
        (TextFormat::Descriptor, Ok(Format::Protobuf)) => {
            let described = || stored.described.lock().unwrap_or_else(PoisonError::into_inner);
            let kept = described().upgrade();
            let schema = kept.map_or_else(|| cx.parser()?.get(cx.catalog, stored), Ok)?;
            let Some(descriptor) = schema.serialized() else {
                let cause = "has flaws, and its descriptor would lack its confluent.*_meta options";
                return Code::InvalidSchema.refuse(format!("Schema {} {cause}. Its text is available.", stored.key.id));
            };
            answer["schema"] = descriptor.into();
            *described() = Arc::downgrade(&schema);
        }
        (TextFormat::Resolved, Ok(Format::Avro)) if !stored.definition.references.is_empty() => {
            answer["schema"] = cx.parser()?.get(cx.catalog, stored)?.inlined()?.into();
        }
        _ => {}
    }
    Ok(answer)
}

fn placed(mut schema: Value, version_key: VersionKey, stored: &StoredSchema) -> Value {
    let (subject, version) = version_key;
    schema["subject"] = subject.into();
    schema["version"] = version.into();
    schema["id"] = stored.key.id.into();
    schema
}

fn version_keys<'a>(
    cx: &Asking<'a>,
    wanted: &SchemaSelector,
    deleted: DeletedFilter,
) -> Result<Vec<&'a VersionKey>, RegistryError> {
    Ok(cx
        .catalog
        .version_keys(&records::find(cx, wanted)?.key, deleted)
        .filter(|version_key| cx.may_read(&version_key.0))
        .collect())
}

fn list(cx: &Asking<'_>, listing: &Listing, options: ResponseOptions) -> Answer {
    let subjects = cx.catalog.subjects.keys().filter(|name| has_prefix(name, &listing.prefix) && cx.may_read(name));
    let versions = subjects.flat_map(|subject| {
        let all = cx.catalog.versions(subject, listing.deleted);
        let first = if listing.is_latest_only { all.len().saturating_sub(1) } else { 0 };
        all.into_iter()
            .skip(first)
            .filter_map(move |(number, it)| Some((subject, number, cx.catalog.schema(subject, it.id).ok()?)))
    });
    let has_rule = |stored: &StoredSchema, kind: &String| {
        contract::rules(stored.definition.rule_set.as_ref()).any(|rule| rule["type"] == **kind)
    };
    let chosen = versions.filter(|(.., stored)| listing.rule_type.as_ref().is_none_or(|kind| has_rule(stored, kind)));
    let chosen: Vec<_> = chosen.skip(listing.window.0).take(listing.window.1.min(LISTED_MAX)).collect();
    if chosen.iter().map(|(.., stored)| stored.definition.size()).sum::<usize>() > LISTED_BYTES_MAX {
        return Code::TooLarge
            .refuse(format!("The list has more than {} MiB: set a lower 'limit'.", LISTED_BYTES_MAX >> 20));
    }
    chosen.iter().try_for_each(|(.., stored)| require_readable(&stored.definition, stored.key.id))?;
    let row = |(subject, number, stored): (&String, i32, &StoredSchema)| {
        placed(shown(stored, &stored.definition, options), (subject.clone(), number), stored)
    };
    Ok(chosen.into_iter().map(row).collect())
}

fn with_metadata(
    cx: &Asking<'_>,
    subject: &str,
    properties: &[(String, String)],
    deleted: DeletedFilter,
    options: ResponseOptions,
) -> Answer {
    cx.require_read(subject)?;
    for (number, version) in cx.catalog.subject(subject, deleted)?.into_iter().rev() {
        let stored = cx.catalog.schema(subject, version.id)?;
        if properties
            .iter()
            .all(|(name, value)| contract::property(stored.definition.metadata.as_ref(), name) == Some(value))
        {
            return Ok(placed(schema(cx, stored, options)?, (subject.to_owned(), number), stored));
        }
    }
    Code::SchemaNotFound.refuse(format!("No version of subject '{subject}' has this metadata."))
}

fn lookup(cx: &Asking<'_>, subject: &str, draft: &Draft, deleted: DeletedFilter, options: ResponseOptions) -> Answer {
    cx.require_read_or_write(subject)?;
    cx.catalog.subject(subject, deleted)?;
    let mut sought = SchemaLookup::new(cx, subject, draft)?;
    let mut found = sought.find_version(deleted)?;
    if found.is_none() {
        sought.inherit();
        found = sought.find_version(deleted)?;
    }
    let Some((number, stored)) = found else {
        sought.parsed()?;
        cx.require_read_references(subject, &sought.definition)?;
        return Code::SchemaNotFound.refuse(format!("Schema not found under subject '{subject}'."));
    };
    require_readable(&stored.definition, stored.key.id)?;
    // The stored text may have comments that the user's text lacks.
    let shown =
        if cx.may_read(subject) { schema(cx, stored, options)? } else { shown(stored, &sought.definition, options) };
    Ok(placed(shown, (subject.to_owned(), number), stored))
}

fn compatibility(cx: &Asking<'_>, subject: &str, at: Option<Selector>, draft: &Draft) -> Answer {
    cx.require_read_or_write(subject)?;
    let only = match at {
        Some(Selector::Latest) => cx.catalog.versions(subject, DeletedFilter::Without).pop(),
        Some(at) => Some(cx.catalog.select(subject, at, DeletedFilter::Without)?),
        None => None,
    };
    let mut sought = SchemaLookup::new(cx, subject, draft)?;
    sought.inherit();
    cx.require_read_references(subject, &sought.definition)?;
    let schema = cx.parse(subject, &sought.definition, Strictness::New)?;
    let messages = violations(cx, subject, &schema, sought.definition.metadata.as_ref(), only)?;
    Ok(json!({"is_compatible": messages.is_empty(), "messages": messages}))
}
