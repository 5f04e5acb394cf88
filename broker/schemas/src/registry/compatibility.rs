//! Compares a schema with the versions of a subject, by the subject's compatibility level.

use super::catalog::Version;
use super::context::Context;
use super::model::Level;
use super::request::Deleted;
use crate::format::Schema;

/// The most violations that are reported.
const VIOLATIONS_MAX: usize = 20;

/// Returns the reasons why `new` cannot follow the version `only`, or else cannot be the subject's next version.
pub(super) fn violations(
    cx: &mut Context<'_>,
    subject: &str,
    new: &Schema,
    only: Option<(i32, Version)>,
) -> Vec<String> {
    let (backward, forward, depth) = match cx.catalog.level(Some(subject)) {
        Level::None => (false, false, 0),
        Level::Backward => (true, false, 1),
        Level::BackwardTransitive => (true, false, usize::MAX),
        Level::Forward => (false, true, 1),
        Level::ForwardTransitive => (false, true, usize::MAX),
        Level::Full => (true, true, 1),
        Level::FullTransitive => (true, true, usize::MAX),
    };
    let versions = only.map_or_else(|| cx.catalog.versions(subject, Deleted::Without), |one| vec![one]);
    let mut found = Vec::new();
    for (number, version) in versions.into_iter().rev().take(depth) {
        let Ok(stored) = cx.catalog.schema(version.id) else { continue };
        match cx.parsed.get(cx.catalog, stored) {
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
        return vec!["the reasons need the permission to read the subject".to_owned()];
    }
    found
}
