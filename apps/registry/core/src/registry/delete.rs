//! Deletes versions and subjects. A soft deletion hides a version, and a permanent one also removes its schema.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::asking::Asking;
use super::catalog::{Catalog, Version};
use super::error::{Code, RegistryError};
use super::model::{Id, SchemaKey, Selector, VersionKey};
use super::record::{DeleteSubjectValue, Key, Record, RetiredValue};
use super::request::DeletedFilter;

type PlannedDeletion = Result<(Vec<Record>, Value), RegistryError>;

pub(super) fn plan(cx: &Asking<'_>, subject: &str, version: Option<Selector>, is_permanent: bool) -> PlannedDeletion {
    cx.require_writable(Some(subject))?;
    match version {
        Some(at) => one_version(cx.catalog, subject, at, is_permanent),
        None => whole_subject(cx.catalog, subject, is_permanent),
    }
}

fn one_version(catalog: &Catalog, subject: &str, at: Selector, is_permanent: bool) -> PlannedDeletion {
    let among = if at == Selector::Latest && !is_permanent { DeletedFilter::Without } else { DeletedFilter::With };
    let (number, version) = catalog.select(subject, at, among)?;
    let name = format!("Subject '{subject}' Version {number}");
    if version.is_deleted && !is_permanent {
        return Code::VersionSoftDeleted.refuse(format!("{name} was soft deleted. Set permanent=true to remove it."));
    }
    if !version.is_deleted && is_permanent {
        return Code::VersionNotSoftDeleted.refuse(format!("{name} was not deleted first. Omit permanent=true."));
    }
    check_unreferenced(catalog, subject, &[(number, version)], is_permanent)?;
    if is_permanent {
        return Ok((remove(catalog, subject, &[(number, version)]), json!(number)));
    }
    let value = catalog.schema(subject, version.id)?.value((subject.to_owned(), number), true);
    let mut records = vec![catalog.put(&Key::Schema { subject: subject.to_owned(), version: number }, &value)];
    if catalog.versions(subject, DeletedFilter::Without).len() == 1 {
        records.extend(remove_settings(catalog, subject));
    }
    Ok((records, json!(number)))
}

fn whole_subject(catalog: &Catalog, subject: &str, is_permanent: bool) -> PlannedDeletion {
    let all = catalog.subject(subject, DeletedFilter::With)?;
    let live = catalog.versions(subject, DeletedFilter::Without);
    let name = format!("Subject '{subject}'");
    if live.is_empty() && !is_permanent {
        return Code::SubjectSoftDeleted.refuse(format!("{name} was soft deleted. Set permanent=true to remove it."));
    }
    if !live.is_empty() && is_permanent {
        return Code::SubjectNotSoftDeleted.refuse(format!("{name} was not deleted first. Omit permanent=true."));
    }
    let doomed = if is_permanent { &all } else { &live };
    check_unreferenced(catalog, subject, doomed, is_permanent)?;
    let numbers = doomed.iter().map(|(number, _)| *number).collect();
    if is_permanent {
        return Ok((remove(catalog, subject, doomed), numbers));
    }
    // The record replaces an earlier one with its key, so it must cover the versions that are deleted already.
    let value = DeleteSubjectValue { subject: subject.to_owned(), version: all.last().map_or(0, |(last, _)| *last) };
    let mut records = vec![catalog.put(&Key::DeleteSubject { subject: subject.to_owned() }, &value)];
    records.extend(remove_settings(catalog, subject));
    Ok((records, numbers))
}

/// A soft-deleted schema still decodes records, so its references may be hidden but not removed.
fn check_unreferenced(
    catalog: &Catalog,
    subject: &str,
    doomed: &[(i32, Version)],
    is_permanent: bool,
) -> Result<(), RegistryError> {
    let among = if is_permanent { DeletedFilter::With } else { DeletedFilter::Without };
    let is_doomed = |(name, number): &VersionKey| name == subject && doomed.iter().any(|one| one.0 == *number);
    for (number, _) in doomed {
        let mut referrers = catalog.referrers(&(subject.to_owned(), *number));
        if let Some(SchemaKey { id, .. }) = referrers.find(|id| !catalog.version_keys(id, among).all(is_doomed)) {
            let message = format!(
                "One or more references exist to version {number} of subject '{subject}'. Schema {id} has one; its \
                 owner or an administrator can delete it."
            );
            return Code::ReferenceExists.refuse(message);
        }
    }
    Ok(())
}

/// Returns the tombstones of versions. A record for each id that loses its last version comes first.
fn remove(catalog: &Catalog, subject: &str, doomed: &[(i32, Version)]) -> Vec<Record> {
    let numbers: BTreeSet<i32> = doomed.iter().map(|(number, _)| *number).collect();
    let ids: BTreeSet<Id> = doomed.iter().map(|(_, version)| version.id).collect();
    let mut records = Vec::new();
    for stored in ids.into_iter().filter_map(|id| catalog.schema(subject, id).ok()) {
        if catalog
            .version_keys(&stored.key, DeletedFilter::With)
            .all(|(name, number)| name == subject && numbers.contains(number))
        {
            records.push(retirement(catalog, &stored.key, stored.definition.digest()));
        }
    }
    for version in &numbers {
        records.extend(catalog.tombstones(&Key::Schema { subject: subject.to_owned(), version: *version }));
    }
    if catalog.versions(subject, DeletedFilter::With).len() == doomed.len() {
        records.extend(catalog.tombstones(&Key::DeleteSubject { subject: subject.to_owned() }));
    }
    records
}

/// Returns the record that keeps an id from naming another schema.
pub(super) fn retirement(catalog: &Catalog, key: &SchemaKey, digest: u64) -> Record {
    catalog.put(&Key::of_retired(key), &RetiredValue { digest })
}

fn remove_settings(catalog: &Catalog, subject: &str) -> Vec<Record> {
    let subject = Some(subject.to_owned());
    [catalog.tombstones(&Key::Config { subject: subject.clone() }), catalog.tombstones(&Key::Mode { subject })].concat()
}
