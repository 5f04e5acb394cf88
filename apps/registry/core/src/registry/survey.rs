//! Names the things in another registry's log that this registry does not serve.

use std::collections::BTreeSet;

use super::asking::Asking;
use super::catalog::StoredSchema;
use super::error::RegistryError;
use super::request::DeletedFilter;
use super::{contract, settings};

/// The text that one call parses.
const SLICE_BYTES: usize = 256 << 10;

/// Returns the settings that have no effect here.
pub(super) fn of_settings(cx: &Asking<'_>) -> Vec<String> {
    let all = cx.catalog.settings.values().flatten().filter(|(name, value)| !settings::is_honoured(name, value));
    let names: BTreeSet<&String> = all.map(|(name, _)| name).collect();
    names.iter().map(|name| format!("the registry's setting {name:.40}, which is kept but has no effect")).collect()
}

/// Checks some schemas, from the arrival `from` on. Returns their faults, and the place at which to go on.
pub(super) fn of_schemas(cx: &Asking<'_>, from: u64) -> Result<(Vec<String>, Option<u64>), RegistryError> {
    let mut found = Vec::new();
    let mut bytes = 0;
    for stored in cx.catalog.arrivals.range(from..).map(|(_, stored)| stored) {
        if bytes > SLICE_BYTES {
            return Ok((found, Some(stored.arrival)));
        }
        bytes += stored.definition.size();
        let subject =
            cx.catalog.version_keys(&stored.key, DeletedFilter::With).next().map_or("", |(subject, _)| subject);
        found.extend(fault(cx, stored)?.map(|fault| format!("schema {} of {subject}: {fault}", stored.key.id)));
    }
    Ok((found, None))
}

fn fault(cx: &Asking<'_>, stored: &StoredSchema) -> Result<Option<String>, RegistryError> {
    let encrypts = |rule: &serde_json::Value| rule["type"].as_str().is_some_and(|kind| kind.starts_with("ENCRYPT"));
    if contract::is_encrypted(&stored.definition) {
        return Ok(Some("its sensitive metadata is encrypted, so it is refused".to_owned()));
    }
    if contract::rules(stored.definition.rule_set.as_ref()).any(encrypts) {
        return Ok(Some("its rules need the keys of /dek-registry, which is not served".to_owned()));
    }
    Ok(match cx.parser()?.get(cx.catalog, stored) {
        Err(error) => Some(format!("only its text is served, and no version can follow it. {error}")),
        Ok(schema) => schema.lacks_descriptor().then(|| "it has flaws, and no descriptor is served".to_owned()),
    })
}
