//! Answers queries, with the JSON of Confluent's responses.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::catalog::{Place, no_schema};
use super::compatibility::violations;
use super::context::{Context, Found};
use super::error::{Code, RegistryError};
use super::model::{Id, Selector};
use super::parsed::Strictness;
use super::request::{Deleted, Draft, Query};
use super::settings;
use crate::format::Format;

type Answer = Result<Value, RegistryError>;

/// With `as_descriptor`, a Protobuf schema is a descriptor in Base64 instead of text.
pub(super) fn answer(cx: &mut Context<'_>, query: &Query, as_descriptor: bool) -> Answer {
    match query {
        Query::Subjects(prefix, deleted) => {
            let all = cx.catalog.subjects.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(prefix));
            let chosen = all.filter(|(_, versions)| deleted.admits(versions.values().all(|one| one.is_deleted)));
            Ok(chosen.map(|(name, _)| name.as_str()).filter(|name| cx.may_read(name)).collect())
        }
        Query::Versions(subject, deleted) => {
            cx.require_read(subject)?;
            cx.catalog.subject(subject, if *deleted == Deleted::Only { Deleted::With } else { *deleted })?;
            Ok(cx.catalog.versions(subject, *deleted).into_iter().map(|(number, _)| number).collect())
        }
        Query::Version(subject, at, deleted) => {
            match at {
                Selector::Latest => cx.require_read(subject)?,
                Selector::Number(number) => cx.require_read_version(&(subject.clone(), *number))?,
            }
            let (number, version) = cx.catalog.select(subject, *at, *deleted)?;
            Ok(placed(schema(cx, version.id, as_descriptor)?, subject, number, version.id))
        }
        Query::ReferencedBy(subject, at) => {
            cx.require_read(subject)?;
            let among = if *at == Selector::Latest { Deleted::Without } else { Deleted::With };
            let place = (subject.clone(), cx.catalog.select(subject, *at, among)?.0);
            let live =
                cx.catalog.referrers(&place).filter(|id| cx.catalog.places(*id, Deleted::Without).next().is_some());
            Ok(live.filter(|id| cx.may_read_any([*id])).collect())
        }
        Query::Schema(id) if cx.may_read_any([*id]) => schema(cx, *id, as_descriptor),
        Query::Schema(id) => no_schema(*id),
        Query::SubjectsOf(id, deleted) => {
            let subjects: BTreeSet<String> = places(cx, *id, *deleted)?.into_iter().map(|place| place.0).collect();
            Ok(json!(subjects))
        }
        Query::VersionsOf(id, deleted) => {
            let places = places(cx, *id, *deleted)?.into_iter();
            Ok(places.map(|(subject, version)| json!({"subject": subject, "version": version})).collect())
        }
        Query::Lookup(subject, draft, deleted) => lookup(cx, subject, draft, *deleted, as_descriptor),
        Query::Compatibility(subject, at, draft) => compatibility(cx, subject, *at, draft),
        Query::Level(subject, or_global) => settings::level(cx, subject.as_deref(), *or_global),
        Query::Mode(subject, or_global) => settings::mode(cx, subject.as_deref(), *or_global),
    }
}

fn schema(cx: &mut Context<'_>, id: Id, as_descriptor: bool) -> Answer {
    let stored = cx.catalog.schema(id)?;
    let mut answer = json!(*stored.definition);
    if as_descriptor && stored.definition.format() == Ok(Format::Protobuf) {
        answer["schema"] = json!(cx.parsed.get(cx.catalog, stored)?.serialized());
    }
    Ok(answer)
}

fn placed(mut schema: Value, subject: &str, version: i32, id: Id) -> Value {
    (schema["subject"], schema["version"], schema["id"]) = (subject.into(), version.into(), id.into());
    schema
}

fn places(cx: &Context<'_>, id: Id, deleted: Deleted) -> Result<Vec<Place>, RegistryError> {
    if !cx.may_read_any([id]) {
        return no_schema(id);
    }
    Ok(cx.catalog.places(id, deleted).filter(|place| cx.may_read(&place.0)).cloned().collect())
}

fn lookup(cx: &mut Context<'_>, subject: &str, draft: &Draft, deleted: Deleted, as_descriptor: bool) -> Answer {
    cx.require_read_or_write(subject)?;
    cx.catalog.subject(subject, deleted)?;
    let definition = cx.define(draft)?;
    let Found::Version(number, id) = cx.find(subject, &definition, deleted)? else {
        cx.require_read_references(&definition)?;
        return Code::SchemaNotFound.refuse(format!("Schema not found under subject '{subject}'."));
    };
    // The stored text may have comments that the user's text lacks.
    let shown = if cx.may_read(subject) { schema(cx, id, as_descriptor)? } else { json!(definition) };
    Ok(placed(shown, subject, number, id))
}

fn compatibility(cx: &mut Context<'_>, subject: &str, at: Option<Selector>, draft: &Draft) -> Answer {
    cx.require_read_or_write(subject)?;
    let only = match at {
        Some(Selector::Latest) => cx.catalog.versions(subject, Deleted::Without).pop(),
        Some(at) => Some(cx.catalog.select(subject, at, Deleted::Without)?),
        None => None,
    };
    let definition = cx.define(draft)?;
    cx.require_read_references(&definition)?;
    let schema = cx.parse(&definition, Strictness::New)?;
    let messages = violations(cx, subject, &schema, only);
    Ok(json!({"is_compatible": messages.is_empty(), "messages": messages}))
}
