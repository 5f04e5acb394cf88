//! Compares a schema with the versions of a subject, by the subject's compatibility level.

use serde_json::Value;

use super::asking::Asking;
use super::catalog::Version;
use super::error::RegistryError;
use super::model::Level;
use super::request::DeletedFilter;
use super::{contract, settings};
use crate::format::Schema;

/// The most violations that are reported.
const VIOLATIONS_MAX: usize = 20;

/// Returns the reasons why `new` cannot follow the version `only`, or else cannot be the subject's next version.
pub(super) fn violations(
    cx: &Asking<'_>,
    subject: &str,
    new: &Schema,
    metadata: Option<&Value>,
    only: Option<(i32, Version)>,
) -> Result<Vec<String>, RegistryError> {
    let settings = settings::in_scope(cx.catalog, Some(subject));
    let (backward, forward, depth) = match settings::level_in(&settings) {
        Level::None => (false, false, 0),
        Level::Backward => (true, false, 1),
        Level::BackwardTransitive => (true, false, usize::MAX),
        Level::Forward => (false, true, 1),
        Level::ForwardTransitive => (false, true, usize::MAX),
        Level::Full => (true, true, 1),
        Level::FullTransitive => (true, true, usize::MAX),
    };
    let versions = only.map_or_else(|| cx.catalog.versions(subject, DeletedFilter::Without), |one| vec![one]);
    let mut found = Vec::new();
    // Only the versions with the same value of this property must be compatible.
    let group = |metadata| contract::property(metadata, settings.get("compatibilityGroup")?.as_str()?);
    let versions =
        versions.into_iter().rev().filter_map(|(number, it)| Some((number, cx.catalog.schema(subject, it.id).ok()?)));
    for (number, stored) in
        versions.filter(|(_, it)| group(it.definition.metadata.as_ref()) == group(metadata)).take(depth)
    {
        match cx.parser()?.get(cx.catalog, stored) {
            _ if stored.definition.format() != Ok(new.format()) => {
                found.push(format!("version {number} is not of the type {}", new.format()));
            }
            Err(error) => found.push(format!("version {number} cannot be compared: {error}")),
            Ok(old) => {
                if backward {
                    let reasons = new.can_read(&old).into_iter();
                    found.extend(reasons.map(|why| format!("the new schema cannot read version {number}: {why}")));
                }
                if forward {
                    let reasons = old.can_read(new).into_iter();
                    found.extend(reasons.map(|why| format!("version {number} cannot read the new schema: {why}")));
                }
            }
        }
        if !found.is_empty() {
            break;
        }
    }
    found.truncate(VIOLATIONS_MAX);
    if !found.is_empty() && !cx.may_read(subject) {
        return Ok(vec!["the reasons need the permission to read the subject".to_owned()]);
    }
    Ok(found)
}
