//! Registers a schema: chooses its id and its version, or checks those of an import.

use millrace_types::acl::Operation;
use serde_json::{Value, json};

use super::catalog::Stored;
use super::compatibility::violations;
use super::context::{Canonical, Context, Found};
use super::error::{Code, RegistryError};
use super::model::{Definition, Id, Mode};
use super::parsed::{self, Strictness};
use super::record::{Key, Record, SchemaValue};
use super::request::{Deleted, Draft};
use crate::format::Schema;

/// The most versions of a subject, soft-deleted ones included. It bounds the work of a transitive check.
const VERSIONS_MAX: usize = 1_000;

pub(super) fn plan(cx: &mut Context<'_>, subject: &str, draft: &Draft) -> Result<(Vec<Record>, Value), RegistryError> {
    let (wanted_id, wanted_version) = (draft.id.filter(|id| *id > 0), draft.version.filter(|number| *number > 0));
    let mut definition = cx.define(draft)?;
    let is_wanted = |number, id| wanted_id.unwrap_or(id) == id && wanted_version.unwrap_or(number) == number;
    let schema = match cx.find(subject, &definition, Deleted::Without)? {
        Found::Version(number, id) if is_wanted(number, id) => return Ok((Vec::new(), answer(id, number))),
        Found::Version(..) => cx.parse(&definition, Strictness::Stored)?,
        Found::New(schema) => *schema,
    };
    cx.require_read_references(&definition)?;
    cx.require_writable(Some(subject))?;
    schema.text().clone_into(&mut definition.schema);
    let next = next_version(cx, subject)?;
    let (id, version) = match (cx.catalog.mode(Some(subject)), wanted_id) {
        (Mode::Import, Some(id)) => {
            let version = wanted_version.unwrap_or(next);
            check_import(cx, (subject, version), id, &definition, &schema)?;
            (id, version)
        }
        (Mode::Import, None) => {
            return Code::NotPermitted.refuse(format!("Subject '{subject}' is in import mode, which needs an 'id'."));
        }
        (_, Some(_)) => {
            return Code::NotPermitted.refuse(format!("Subject '{subject}' is not in import mode: remove the 'id'."));
        }
        (_, None) if wanted_version.is_some_and(|wanted| wanted != next) => {
            return Code::InvalidSchema.refuse(format!("The next version of subject '{subject}' is {next}."));
        }
        (_, None) => {
            check_new(cx, subject, &definition)?;
            (choose_id(cx, &definition, &schema)?, next)
        }
    };
    // All records of an id have the same text, so compaction cannot change it.
    let definition = cx.catalog.schemas.get(&id).map_or(definition, |stored| Definition::clone(&stored.definition));
    let key = Key::Schema { subject: subject.to_owned(), version };
    let value = SchemaValue { subject: subject.to_owned(), version, id, definition, deleted: false };
    Ok((vec![cx.catalog.put(&key, &value)], answer(id, version)))
}

fn answer(id: Id, version: i32) -> Value {
    json!({"id": id, "version": version})
}

fn next_version(cx: &Context<'_>, subject: &str) -> Result<i32, RegistryError> {
    cx.require_room()?;
    let versions = cx.catalog.versions(subject, Deleted::With);
    match versions.last().map_or(0, |(number, _)| *number).checked_add(1) {
        Some(next) if versions.len() < VERSIONS_MAX => Ok(next),
        _ => Code::NotPermitted.refuse(format!(
            "Subject '{subject}' has reached the limit of {VERSIONS_MAX} versions. Delete some permanently."
        )),
    }
}

fn check_new(cx: &mut Context<'_>, subject: &str, definition: &Definition) -> Result<(), RegistryError> {
    for reference in &definition.references {
        if cx.catalog.version(&(reference.subject.clone(), reference.version)).is_none_or(|found| found.is_deleted) {
            return parsed::no_reference(&reference.subject, reference.version);
        }
    }
    // This also proves that the text that is stored for a descriptor can be parsed.
    let schema = cx.parse(definition, Strictness::New)?;
    let reasons = violations(cx, subject, &schema, None).join("; ");
    if reasons.is_empty() {
        return Ok(());
    }
    Code::Incompatible.refuse(format!(
        "Schema being registered is incompatible with an earlier schema for subject '{subject}': {reasons}"
    ))
}

/// Whether a new version may take `id`. It would show the stored text, whose comments the canonical form lacks.
fn may_share(cx: &mut Context<'_>, id: Id, definition: &Definition, canonical: &Canonical<'_>) -> bool {
    let has_text = |stored: &Stored| stored.definition.schema == definition.schema;
    cx.is_same(id, definition, canonical)
        && (cx.catalog.schemas.get(&id).is_some_and(has_text) || cx.may_read_any([id]))
}

/// Returns an id that the schema may share with another subject, or else one that no schema has ever had.
fn choose_id(cx: &mut Context<'_>, definition: &Definition, schema: &Schema) -> Result<Id, RegistryError> {
    let (catalog, canonical) = (cx.catalog, Canonical::of(schema));
    let known = catalog.schemas.keys().copied().find(|id| may_share(cx, *id, definition, &canonical));
    let id = known.or_else(|| catalog.highest_id().checked_add(1));
    id.map_or_else(|| Code::NotPermitted.refuse(format!("The registry has used the last id, {}.", Id::MAX)), Ok)
}

fn check_import(
    cx: &mut Context<'_>,
    (subject, version): (&str, i32),
    id: Id,
    definition: &Definition,
    schema: &Schema,
) -> Result<(), RegistryError> {
    cx.require(Operation::Write, None)?;
    let is_free = if cx.catalog.schemas.contains_key(&id) {
        may_share(cx, id, definition, &Canonical::of(schema))
    } else {
        cx.catalog.retired.get(&id).is_none_or(|digest| *digest == definition.digest())
    };
    if !is_free {
        return Code::NotPermitted.refuse(format!("Overwrite new schema with id {id} is not permitted."));
    }
    if cx.catalog.version(&(subject.to_owned(), version)).is_some_and(|taken| taken.id != id) {
        return Code::NotPermitted.refuse(format!("Version {version} of subject '{subject}' has another schema."));
    }
    Ok(())
}
