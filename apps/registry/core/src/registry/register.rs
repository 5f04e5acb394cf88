//! Registers a schema: chooses its id and its version, or checks those of an import.
//!
//! A schema normally has the same id under all subjects, and the registry keeps only the text with which it was first
//! registered. That text may contain private comments, which anybody who shares the id could read. So there is one
//! exception: a user who may not read the stored text, and registers the same schema in another spelling, gets a new
//! id.
//!
//! The version numbers of a subject can be used again after a permanent deletion.

use millrace_types::acl::Operation;
use serde_json::{Value, json};
use uuid::Uuid;

use super::asking::Asking;
use super::catalog::StoredSchema;
use super::compatibility::violations;
use super::error::{Code, RegistryError};
use super::model::{Definition, Id, Mode, SchemaKey};
use super::names::split;
use super::record::{Key, Record, SchemaValue, StatedGuid};
use super::request::{DeletedFilter, Draft};
use super::sameness::SchemaLookup;
use super::{contract, parsed, read, settings};

/// The most versions of a subject, soft-deleted ones included. It bounds the work of a transitive check.
const VERSIONS_MAX: usize = 1_000;

pub(super) fn plan(cx: &Asking<'_>, subject: &str, draft: &Draft) -> Result<(Vec<Record>, Value), RegistryError> {
    let is_import = cx.catalog.mode(Some(subject)) == Mode::Import;
    let stated = || contract::stated_version(draft.metadata.as_ref());
    let wanted_id = draft.id.filter(|id| *id > 0);
    let wanted_version = draft.version.filter(|it| *it > 0).or_else(stated);
    let mut sought = SchemaLookup::new(cx, subject, draft)?;
    if let Some((number, stored)) = find_registered(cx, subject, &mut sought, is_import)?
        && wanted_id.is_none_or(|id| id == stored.key.id)
        && wanted_version.is_none_or(|wanted| wanted == number)
    {
        return Ok((Vec::new(), answer(draft, &sought.definition, Some(stored), stored.key.id, number)?));
    }
    sought.definition.schema = sought.parsed()?.schema.text().to_owned();
    cx.require_read_references(subject, &sought.definition)?;
    cx.require_writable(Some(subject))?;
    let next = next_version(cx, subject)?;
    let (id, version) = match (is_import, wanted_id) {
        (true, Some(id)) => {
            let version = wanted_version.unwrap_or(next);
            check_import(cx, subject, version, id, &mut sought)?;
            (id, version)
        }
        (true, None) => {
            return Code::NotPermitted.refuse(format!("Subject '{subject}' is in import mode, which needs an 'id'."));
        }
        (false, Some(_)) => {
            return Code::NotPermitted.refuse(format!("Subject '{subject}' is not in import mode: remove the 'id'."));
        }
        (false, None) if wanted_version.is_some_and(|wanted| wanted != next) => {
            return Code::InvalidSchema.refuse(format!("The next version of subject '{subject}' is {next}."));
        }
        (false, None) => {
            contract::number(&mut sought.definition, next);
            check_new(cx, subject, &mut sought)?;
            let id = sought.find_schema()?.map(|known| known.key.id).or_else(|| cx.catalog.highest_id().checked_add(1));
            let last = || Code::NotPermitted.refuse(format!("The registry has used the last id, {}.", Id::MAX));
            (id.map_or_else(last, Ok)?, next)
        }
    };
    let known = cx.catalog.schema(subject, id).ok();
    let subject = subject.to_owned();
    let key = Key::Schema { subject: subject.clone(), version };
    let answer = answer(draft, &sought.definition, known, id, version)?;
    // All records of an id have the same text, so compaction cannot change it.
    let value = match known {
        Some(stored) => stored.value((subject, version), false),
        None => SchemaValue {
            subject,
            version,
            id,
            definition: sought.definition,
            stated: StatedGuid::default(),
            deleted: false,
        },
    };
    Ok((vec![cx.catalog.put(&key, &value)], answer))
}

/// Returns the version that makes a new one needless. Completes the schema as a new version, unless it is imported.
fn find_registered<'a>(
    cx: &Asking<'a>,
    subject: &str,
    sought: &mut SchemaLookup<'a>,
    is_import: bool,
) -> Result<Option<(i32, &'a StoredSchema)>, RegistryError> {
    if is_import {
        return sought.find_version(DeletedFilter::Without);
    }
    // An older version without rules must not pass for their removal.
    let is_removal = cx.latest(subject).is_some_and(|latest| contract::removes(&sought.definition, &latest.definition));
    // The producer of a version from before the rules goes on, unless the settings put rules on all.
    if !is_removal
        && !contract::is_imposed(&settings::in_scope(cx.catalog, Some(subject)))
        && let Some(found) = sought.find_version(DeletedFilter::Without)?
    {
        return Ok(Some(found));
    }
    sought.inherit();
    let is_latest = |stored: &StoredSchema| cx.latest(subject).is_some_and(|latest| latest.key == stored.key);
    Ok(sought.find_version(DeletedFilter::Without)?.filter(|(_, stored)| !is_removal || is_latest(stored)))
}

/// A serializer takes the rules that it must run from this answer, so it then has the whole schema, with the user's text.
fn answer(
    draft: &Draft,
    own: &Definition,
    known: Option<&StoredSchema>,
    id: Id,
    version: i32,
) -> Result<Value, RegistryError> {
    let stored = known.map_or(own, |stored| &stored.definition);
    read::require_readable(stored, id)?;
    let whole = Definition { metadata: stored.metadata.clone(), rule_set: stored.rule_set.clone(), ..own.clone() };
    let mut answer = if whole.metadata.is_some() || whole.rule_set.is_some() { json!(whole) } else { json!({}) };
    answer["id"] = id.into();
    answer["version"] = version.into();
    if draft.wants_guid {
        let guid: Uuid = known.map_or_else(|| contract::guid(own), |stored| stored.guid);
        answer["guid"] = json!(guid);
    }
    Ok(answer)
}

fn next_version(cx: &Asking<'_>, subject: &str) -> Result<i32, RegistryError> {
    cx.require_capacity()?;
    let versions = cx.catalog.versions(subject, DeletedFilter::With);
    match versions.last().map_or(0, |(number, _)| *number).checked_add(1) {
        Some(next) if versions.len() < VERSIONS_MAX => Ok(next),
        _ => Code::NotPermitted.refuse(format!(
            "Subject '{subject}' has reached the limit of {VERSIONS_MAX} versions. Delete some permanently."
        )),
    }
}

fn check_new(cx: &Asking<'_>, subject: &str, sought: &mut SchemaLookup<'_>) -> Result<(), RegistryError> {
    // A client that shortens `/config/.` would change the settings of all subjects instead of this one's.
    if matches!(split(subject).1, "." | "..") && cx.catalog.versions(subject, DeletedFilter::With).is_empty() {
        return Code::InvalidSubject
            .refuse(format!("HTTP clients remove '.' and '..' from a path. Choose another name than '{subject}'."));
    }
    for version_key in sought.definition.references.iter().map(|reference| reference.version_key(split(subject).0)) {
        if cx.catalog.version(&version_key).is_none_or(|found| found.is_deleted) {
            return parsed::no_reference(&version_key);
        }
    }
    let metadata = sought.definition.metadata.clone();
    let drafted = sought.parsed()?;
    drafted.flaw.clone().map_or(Ok(()), Err)?;
    let reasons = violations(cx, subject, &drafted.schema, metadata.as_ref(), None)?.join("; ");
    if reasons.is_empty() {
        return Ok(());
    }
    Code::Incompatible.refuse(format!(
        "Schema being registered is incompatible with an earlier schema for subject '{subject}': {reasons}"
    ))
}

fn check_import<'a>(
    cx: &Asking<'a>,
    subject: &str,
    version: i32,
    id: Id,
    sought: &mut SchemaLookup<'a>,
) -> Result<(), RegistryError> {
    cx.require(Operation::Write, None)?;
    let key = SchemaKey::of(subject, id);
    let is_free = match cx.catalog.get(&key) {
        Some(stored) => sought.is(stored)?,
        None => cx.catalog.may_import(&key, sought.definition.digest()),
    };
    if !is_free {
        return Code::NotPermitted.refuse(format!("Overwrite new schema with id {id} is not permitted."));
    }
    if cx.catalog.version(&(subject.to_owned(), version)).is_some_and(|taken| taken.id != id) {
        return Code::NotPermitted.refuse(format!("Version {version} of subject '{subject}' has another schema."));
    }
    Ok(())
}
