//! The resolved form of a schema, which has each named type at the place of its first use. Generated classes carry
//! this form, wherever their types were defined.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::{Map, Value};

use super::model::{Model, Type, qualify, split};
use crate::format::error::SchemaError;
use crate::format::identity::Fingerprint;
use crate::format::json_text;
use crate::format::limits::JSON_DEPTH;

/// Avro for Java drops these keys from a type that has no use for them.
const RESERVED: [&str; 10] =
    ["type", "items", "values", "name", "namespace", "fields", "doc", "aliases", "symbols", "size"];

/// Returns the fingerprint of all in the canonical `object` that the table of types does not have.
pub(super) fn mark(own: &Type, object: &Map<String, Value>, is_normal: bool) -> u128 {
    let skipped = match own {
        Type::Referenced(..) => return 0,
        Type::Record(..) | Type::Enum(..) | Type::Fixed(..) => &RESERVED[1..6],
        _ if is_normal => &RESERVED,
        _ => &RESERVED[..3],
    };
    if own.label().1.is_empty() && object.keys().all(|key| skipped.contains(&key.as_str())) {
        return 0;
    }
    let fields = object.get("fields").and_then(Value::as_array).filter(|_| matches!(own, Type::Record(..)));
    let fields = fields.into_iter().flatten().filter_map(Value::as_object).map(|field| (field, &RESERVED[..1]));
    let mut hash = Fingerprint::default();
    for (object, skipped) in [(object, skipped)].into_iter().chain(fields) {
        let counts =
            |(key, value): &(&String, &Value)| !skipped.contains(&key.as_str()) && (*key != "doc" || !value.is_null());
        hash.add(serde_json::to_vec(&object.iter().filter(counts).collect::<Vec<_>>()).unwrap_or_default());
    }
    hash.finish()
}

/// Returns the fingerprint of the resolved form, without building it. With `is_normal`, it is as Java prints it.
pub(in crate::format) fn fingerprint(model: &Model, is_normal: bool) -> u128 {
    let mut hash = Fingerprint::default();
    let mut open = vec![model.at(model.root)];
    let mut seen = BTreeSet::new();
    while let Some(typed) = open.pop() {
        let (kind, name) = typed.get().label();
        hash.add(name);
        if !name.is_empty() && !seen.insert(name) {
            continue;
        }
        let before = open.len();
        match typed.get() {
            Type::Array(item) | Type::Map(item) => open.push(typed.part(*item)),
            Type::Union(branches) => open.extend(branches.iter().rev().map(|id| typed.part(*id))),
            Type::Record(_, fields) => open.extend(fields.iter().rev().map(|field| typed.part(field.type_id))),
            _ => {}
        }
        hash.add(
            [
                kind.as_bytes(),
                &typed.marks()[usize::from(is_normal)].to_le_bytes(),
                &(open.len() - before).to_le_bytes(),
            ]
            .concat(),
        );
    }
    hash.finish()
}

/// Returns the resolved form as text.
pub(in crate::format) fn inlined(model: &Model, references: &[&Arc<Model>]) -> Result<String, SchemaError> {
    let mut inliner = Inliner::default();
    for reference in references {
        inliner.collect(&mut json_text::parse(&reference.canonical)?, "");
    }
    let mut json = json_text::parse(&model.canonical)?;
    inliner.expand(&mut json, "", 0)?;
    Ok(json.to_string())
}

#[derive(Default)]
struct Inliner {
    /// The referenced definitions, in which other named types are only names.
    known: BTreeMap<String, Value>,
    defined: BTreeSet<String>,
}

/// The full name of the type that `json` defines, if it does.
fn defines(json: &Value, namespace: &str) -> Option<String> {
    let is_named = ["record", "error", "enum", "fixed"].contains(&json.get("type")?.as_str()?);
    is_named
        .then(|| qualify(json["name"].as_str().unwrap_or_default(), json["namespace"].as_str().unwrap_or(namespace)))
}

/// The types that `json` contains.
fn parts(json: &mut Value) -> Vec<&mut Value> {
    let key = match json.get("type").and_then(Value::as_str) {
        None => return json.as_array_mut().into_iter().flatten().collect(),
        Some("array") => "items",
        Some("map") => "values",
        Some("record" | "error") => {
            return json["fields"].as_array_mut().into_iter().flatten().map(|field| &mut field["type"]).collect();
        }
        Some(_) => return Vec::new(),
    };
    vec![&mut json[key]]
}

impl Inliner {
    fn collect(&mut self, json: &mut Value, namespace: &str) {
        let full = defines(json, namespace);
        let inner = full.as_deref().map_or(namespace, |full| split(full).0);
        parts(json).into_iter().for_each(|part| self.collect(part, inner));
        if let Some(full) = &full {
            json["namespace"] = inner.into();
            self.known.insert(full.clone(), std::mem::replace(json, full.as_str().into()));
        }
    }

    fn expand(&mut self, json: &mut Value, namespace: &str, depth: usize) -> Result<(), SchemaError> {
        JSON_DEPTH.check(depth)?;
        if let (Some(name), None) = (json.as_str().or_else(|| json["type"].as_str()), defines(json, namespace)) {
            let names = [qualify(name, namespace), name.to_owned()];
            let full = names.iter().find(|full| self.defined.contains(*full) || self.known.contains_key(*full));
            if let Some(definition) = full.and_then(|full| self.known.remove(full)) {
                *json = definition;
            }
        }
        let full = defines(json, namespace);
        if let Some(full) = full.as_ref().filter(|full| !self.defined.insert((*full).clone())) {
            *json = full.as_str().into();
        }
        let inner = full.as_deref().map_or(namespace, |full| split(full).0);
        parts(json).into_iter().try_for_each(|part| self.expand(part, inner, depth + 1))
    }
}
